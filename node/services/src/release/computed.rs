//! The attributes that federations expect and that few directories have: identifiers, scoped values, assurance.
//!
//! What the person has counts, and only what is missing is computed. The formulas are those of a Shibboleth identity provider,
//! so that services know people after a move.

use aws_lc_rs::digest;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use castor_api::decisions::{Decision, Rule};
use castor_config::{self as config, SubjectId};

use super::provider::Provider;
use super::username::{Encoding, PersistentId, base32};
use crate::official::{PAIRWISE_ID, SUBJECT_ID, TARGETED_ID};
use castor_user::attributes::{self, Attributes};
use castor_user::{AttributeOrigin, User};

const AFFILIATION: &str = "eduPersonAffiliation";
/// The values that eduPerson allows. Services drop others.
const AFFILIATIONS: [&str; 8] = [
    "faculty",
    "student",
    "staff",
    "alum",
    "member",
    "affiliate",
    "employee",
    "library-walk-in",
];
const ASSURANCE: &str = "eduPersonAssurance";
/// Whoever sends a value of the REFEDS Assurance Framework sends this one, too.
const REFEDS_ASSURANCE: &str = "https://refeds.org/assurance";
/// Most characters on each side of the `@` of an identifier.
const PART_MAX: usize = 127;

/// Why an attribute cannot be made, and what that is about.
type Lack = (Rule, String);

/// A person at a service.
struct Subject<'a> {
    principal: &'a User,
    provider: &'a Provider<'a>,
    /// Salt and source of the definition's pseudonyms.
    generator: Option<&'a PersistentId>,
}

/// The attributes of a person with those that are computed, and the reason for each that cannot be.
pub(super) fn complete(
    principal: &User,
    provider: &Provider<'_>,
    generator: Option<&PersistentId>,
) -> (Attributes, Vec<Decision>) {
    // *Security*: the login hook must not give the source of an identifier.
    let account = principal.without(AttributeOrigin::Hook);
    let subject = Subject {
        principal: &account,
        provider,
        generator,
    };
    let mut all = principal.releasable_attributes().into_owned();
    add_values(&mut all, provider.settings);
    let one = |value: Result<String, Lack>| value.map(|value| vec![value]);
    let computed = [
        ("eduPersonPrincipalName", one(subject.principal_name())),
        ("eduPersonScopedAffiliation", subject.affiliations(&all)),
        (
            "schacHomeOrganization",
            one(subject.scope().map(str::to_owned)),
        ),
        (SUBJECT_ID, one(subject.subject_id())),
        (PAIRWISE_ID, one(subject.pairwise_id())),
        (TARGETED_ID, one(subject.targeted_id())),
    ];
    let mut lacks = Vec::new();
    for (name, computed) in computed {
        let own = attributes::get(&all, name).filter(|values| !values.is_empty());
        let mut values = own.map_or(computed, |own| Ok(own.to_vec()));
        let is_malformed = |values: &Vec<String>| !matches!(&**values, [one] if is_identifier(one));
        if [SUBJECT_ID, PAIRWISE_ID].contains(&name) && values.as_ref().is_ok_and(is_malformed) {
            values = Err((Rule::Malformed, String::new()));
        }
        match values {
            Ok(values) => attributes::set(&mut all, name.to_owned(), values),
            Err((rule, detail)) => {
                all.retain(|(other, _)| !other.eq_ignore_ascii_case(name));
                lacks.push(Decision::held_back(name, rule, &detail));
            }
        }
    }
    (all, lacks)
}

/// Adds `saml.attribute_values`. Each entry sees those before it.
fn add_values(all: &mut Attributes, settings: &config::Saml) {
    let has = |all: &Attributes, name: &str, value: &str| {
        let mut values = attributes::get(all, name).unwrap_or_default().iter();
        values.any(|one| one.eq_ignore_ascii_case(value))
    };
    let add = |all: &mut Attributes, name: &str, value: &str| {
        if !has(all, name, value) {
            let mut values = attributes::get(all, name).unwrap_or_default().to_vec();
            values.push(value.to_owned());
            attributes::set(all, name.to_owned(), values);
        }
    };
    for entry in &settings.attribute_values.0 {
        let mut condition = entry.condition.iter();
        if condition.all(|(name, value)| has(all, name, value)) {
            add(all, &entry.attribute, &entry.value);
        }
    }
    let mut assurance = attributes::get(all, ASSURANCE).unwrap_or_default().iter();
    if assurance.any(|value| value.starts_with(REFEDS_ASSURANCE)) {
        add(all, ASSURANCE, REFEDS_ASSURANCE);
    }
}

impl Subject<'_> {
    fn scope(&self) -> Result<&str, Lack> {
        let first = self.provider.settings.scopes.first();
        Ok(first.ok_or((Rule::NoScope, String::new()))?)
    }

    fn scoped(&self, value: &str) -> Result<String, Lack> {
        Ok(format!("{value}@{}", self.scope()?))
    }

    fn generator(&self) -> Result<&PersistentId, Lack> {
        self.generator.ok_or((Rule::NoSalt, String::new()))
    }

    /// What stands for the person in an identifier.
    ///
    /// *Security*: the user name does not replace a missing attribute, because it may be somebody else's value of it.
    fn source(&self, attribute: Option<&String>) -> Result<&str, Lack> {
        let Some(name) = attribute else {
            return Ok(self.principal.name.as_str());
        };
        let first = attributes::get(&self.principal.attributes, name).and_then(<[String]>::first);
        let first = first.filter(|value| !value.trim().is_empty());
        Ok(first.ok_or_else(|| (Rule::NoSource, name.clone()))?)
    }

    fn principal_name(&self) -> Result<String, Lack> {
        match self.principal.name.as_str().contains('@') {
            true => Ok(self.principal.name.to_string()),
            false => self.scoped(self.principal.name.as_str()),
        }
    }

    fn affiliations(&self, all: &Attributes) -> Result<Vec<String>, Lack> {
        let own = attributes::get(all, AFFILIATION).unwrap_or_default();
        let has = |value: &&str| own.iter().any(|one| one.eq_ignore_ascii_case(value));
        let known: Vec<&str> = AFFILIATIONS.into_iter().filter(has).collect();
        if known.is_empty() {
            return Err((Rule::NoSource, AFFILIATION.to_owned()));
        }
        known.into_iter().map(|one| self.scoped(one)).collect()
    }

    fn subject_id(&self) -> Result<String, Lack> {
        let settings = self.provider.settings;
        let attribute = settings.subject_id_attribute.as_ref();
        let source = self.source(attribute.or_else(|| self.generator?.attribute.as_ref()))?;
        match settings.subject_id {
            SubjectId::Plain if source.contains('@') => Ok(source.to_owned()),
            SubjectId::Plain => self.scoped(source),
            SubjectId::Hashed => {
                let mut context = digest::Context::new(&digest::SHA256);
                context.update(source.as_bytes());
                context.update(self.generator()?.salt.as_bytes());
                let digest = context.finish();
                let digits = digest.as_ref().iter().map(|byte| format!("{byte:02x}"));
                self.scoped(&digits.collect::<String>())
            }
        }
    }

    /// Services ignore case in it, so a stored name in Base64 is written in Base32: the same digest, as federations demand.
    fn pairwise_id(&self) -> Result<String, Lack> {
        let stored = self.provider.stored_name.and_then(|name| {
            let is_mixed = name != name.to_lowercase() && name != name.to_uppercase();
            match STANDARD.decode(name) {
                Ok(digest) if digest.len() == digest::SHA1_OUTPUT_LEN => Some(base32(&digest)),
                _ => (is_part(name, '=') && !is_mixed).then(|| name.to_owned()),
            }
        });
        match stored {
            Some(stored) => self.scoped(&stored),
            None => self.scoped(&self.pseudonym(Encoding::Base32)?),
        }
    }

    fn targeted_id(&self) -> Result<String, Lack> {
        match self.provider.stored_name {
            Some(stored) => Ok(stored.to_owned()),
            None => self.pseudonym(self.generator()?.encoding),
        }
    }

    fn pseudonym(&self, encoding: Encoding) -> Result<String, Lack> {
        let generator = self.generator()?;
        let source = self.source(generator.attribute.as_ref())?;
        Ok(generator.of_value(source, &self.provider.metadata.entity_id, encoding))
    }
}

/// Whether a value has the form of `subject-id` and `pairwise-id`.
fn is_identifier(value: &str) -> bool {
    let parts = value.split_once('@');
    parts.is_some_and(|(id, scope)| is_part(id, '=') && is_part(scope, '.'))
}

fn is_part(text: &str, sign: char) -> bool {
    let is_allowed = |c: char| c.is_ascii_alphanumeric() || c == '-' || c == sign;
    text.starts_with(|c: char| c.is_ascii_alphanumeric())
        && text.len() <= PART_MAX
        && text.chars().all(is_allowed)
}
