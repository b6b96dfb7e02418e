//! Makes the user name that an application gets.

use std::fmt;

use aws_lc_rs::digest;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use zeroize::Zeroizing;

use crate::key::ServicePublicKey;
use crate::pattern::Pattern;
use castor_user::attributes::{self, Attributes};
use castor_user::{AttributeOrigin, User};

/// How the user name is made.
#[derive(Debug, Clone, Default)]
pub struct UsernameProvider {
    /// The value that it starts from.
    pub source: UsernameSource,
    /// What is removed from the value.
    pub remove: Option<Pattern>,
    /// What is added after an `@`.
    pub scope: Option<String>,
    /// Upper or lower case.
    pub case: UsernameCase,
    /// Whether it is encrypted for the application.
    pub encrypt: bool,
}

/// Where a user name comes from.
#[derive(Debug, Clone, Default)]
pub enum UsernameSource {
    /// It is the principal's id.
    #[default]
    Principal,
    /// The first value of an attribute; the principal's id when there is none.
    Attribute(String),
    /// A pseudonym that differs from application to application.
    Anonymous(PersistentIdGenerator),
    /// The same name for everybody.
    Static(String),
}

/// A pseudonym as Apereo CAS and the Shibboleth identity provider compute it: the SHA-1 digest of
/// service, `!`, person, `!` and salt.
#[derive(Clone)]
pub struct PersistentIdGenerator {
    /// Known only to this definition: anybody who knows it can find out the person behind a
    /// pseudonym.
    pub salt: Zeroizing<String>,
    /// Attribute whose first value stands for the person, instead of the principal's id.
    pub attribute: Option<String>,
    /// How the digest is written.
    pub encoding: PseudonymEncoding,
}

/// How the digest of a pseudonym is written.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum PseudonymEncoding {
    /// Base64, as Apereo CAS writes it, and Shibboleth in its older settings.
    #[default]
    Base64,
    /// Base32, for applications that do not tell upper from lower case. Shibboleth can be set to it.
    Base32,
}

impl fmt::Debug for PersistentIdGenerator {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "PersistentIdGenerator({:?})", self.attribute)
    }
}

/// Upper or lower case of the user name.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum UsernameCase {
    /// As it is.
    #[default]
    AsIs,
    /// In upper case.
    Upper,
    /// In lower case.
    Lower,
}

impl PersistentIdGenerator {
    /// The pseudonym of a person at an application. `service` is its URL, or the entity id of a SAML 2 service provider.
    pub fn generate(&self, principal: &User, service: &str) -> String {
        // *Security*: the login hook must not choose whose pseudonym a user has.
        let account = principal.without_origin(AttributeOrigin::Hook);
        let source = self
            .attribute
            .as_ref()
            .and_then(|name| first_value(&account.attributes, name));
        self.generate_from_value(
            source.unwrap_or(principal.name.as_str()),
            service,
            self.encoding,
        )
    }

    /// The same for the value that stands for a person.
    pub(super) fn generate_from_value(
        &self,
        value: &str,
        service: &str,
        encoding: PseudonymEncoding,
    ) -> String {
        let mut context = digest::Context::new(&digest::SHA1_FOR_LEGACY_USE_ONLY);
        if !service.trim().is_empty() {
            context.update(service.as_bytes());
            context.update(b"!");
        }
        context.update(value.as_bytes());
        context.update(b"!");
        context.update(self.salt.replace('\n', " ").as_bytes());
        let digest = context.finish();
        match encoding {
            PseudonymEncoding::Base64 => STANDARD.encode(digest),
            PseudonymEncoding::Base32 => base32(digest.as_ref()),
        }
    }
}

/// Base32 in upper case (RFC 4648). Without padding: a SHA-1 digest needs none.
pub(super) fn base32(bytes: &[u8]) -> String {
    const ALPHABET: &[u8; 32] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZ234567";
    let quintets = bytes.chunks(5).flat_map(|chunk| {
        let number = chunk
            .iter()
            .fold(0_u64, |sum, byte| sum << 8 | u64::from(*byte));
        (0..8).rev().map(move |index| number >> (5 * index) & 31)
    });
    quintets
        .filter_map(|quintet| ALPHABET.get(usize::try_from(quintet).ok()?))
        .map(|symbol| char::from(*symbol))
        .collect()
}

fn first_value<'a>(attributes: &'a [(String, Vec<String>)], name: &str) -> Option<&'a str> {
    let values = attributes::get(attributes, name)?;
    values.first().map(String::as_str)
}

impl UsernameProvider {
    /// Salt and source of the pseudonyms, if it makes any.
    pub(super) fn generator(&self) -> Option<&PersistentIdGenerator> {
        match &self.source {
            UsernameSource::Anonymous(generator) => Some(generator),
            _ => None,
        }
    }

    /// Whether it makes pseudonyms of an attribute that this person does not have.
    pub fn lacks_source(&self, principal: &User) -> bool {
        let attribute = self
            .generator()
            .and_then(|generator| generator.attribute.as_ref());
        attribute.is_some_and(|name| {
            let account = principal.without_origin(AttributeOrigin::Hook);
            let value = first_value(&account.attributes, name).unwrap_or_default();
            value.trim().is_empty()
        })
    }

    /// The user name. An attribute is taken as it is released, or otherwise as the person has it.
    /// `None` when nothing is left of the name, or it cannot be encrypted: the application is then
    /// told nothing.
    pub(super) fn resolve(
        &self,
        principal: &User,
        released: &Attributes,
        service: &str,
        key: Option<&ServicePublicKey>,
    ) -> Option<String> {
        let name = match &self.source {
            UsernameSource::Principal => principal.name.to_string(),
            UsernameSource::Attribute(name) => first_value(released, name)
                .or_else(|| first_value(&principal.attributes, name))
                .unwrap_or(principal.name.as_str())
                .trim()
                .to_owned(),
            UsernameSource::Anonymous(generator) => generator.generate(principal, service),
            UsernameSource::Static(name) => name.clone(),
        };
        let name = match &self.remove {
            Some(pattern) => pattern.remove_from(&name).ok()?,
            None => name,
        };
        let name = match &self.scope {
            Some(scope) => format!("{name}@{scope}"),
            None => name,
        };
        let name = match self.case {
            UsernameCase::AsIs => name.trim().to_owned(),
            UsernameCase::Upper => name.trim().to_uppercase(),
            UsernameCase::Lower => name.trim().to_lowercase(),
        };
        if name.is_empty() {
            return None;
        }
        if self.encrypt {
            return key?.encrypt(&name);
        }
        Some(name)
    }
}
