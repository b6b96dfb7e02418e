//! The attributes of a user as SAML writes them.

use castor_config::Config;
use castor_saml::message::{Attribute, NameId, Value};

use crate::application::Application;
use crate::issuer::Issuer;
use crate::name_id::{Names, PERSISTENT_FORMAT, qualifier};
use castor_services::official::{self, TARGETED_ID};
use castor_services::saml::ValueType;
use castor_user::attributes::Attributes;

const URI: &str = "urn:oasis:names:tc:SAML:2.0:attrname-format:uri";

/// The name that an attribute gets in place of its usual one.
pub(crate) type Renaming = fn(&str) -> Option<&'static str>;

impl Application {
    /// Which attributes get their official name: all for a federation, and otherwise as `saml.oid_names` says.
    pub(crate) fn renaming(&self, config: &Config) -> Renaming {
        match self.registered.release.federations().next() {
            Some(_) => official::official,
            None if config.saml.oid_names => official::well_known,
            None => |_| None,
        }
    }

    /// Writes attributes under the names that this service expects. A persistent name that another identity provider has
    /// given out also stands in attributes that are such names.
    pub(crate) fn attributes(
        &self,
        issuer: &Issuer,
        subject: &NameId,
        names: &Names<'_>,
        released: Attributes,
        renaming: Renaming,
    ) -> Vec<Attribute> {
        let write = |(usual, values): (String, Vec<String>)| {
            let name = renaming(&usual).unwrap_or(&usual).to_owned();
            let form = self.terms.attributes.of(&usual);
            let friendly = form.friendly_name.or_else(|| official::usual(&name));
            let is_pseudonym = form.value_type == Some(ValueType::PersistentName)
                || official::usual(&name) == Some(TARGETED_ID);
            let pseudonym = |value| Value::NameId(self.persistent(issuer, value));
            let values = values.into_iter();
            let values = match form.value_type {
                Some(ValueType::SubjectName) => vec![Value::NameId(subject.clone())],
                _ if is_pseudonym => match names.known() {
                    Some(known) => vec![pseudonym(known.to_owned())],
                    None => values.map(pseudonym).collect(),
                },
                _ => match names
                    .known()
                    .filter(|_| usual.eq_ignore_ascii_case(TARGETED_ID))
                {
                    Some(known) => vec![Value::Text(known.to_owned())],
                    None => values.map(Value::Text).collect(),
                },
            };
            Attribute {
                friendly_name: Some(friendly.unwrap_or(&usual).to_owned()),
                name_format: Some(form.name_format.unwrap_or(URI).to_owned()),
                values,
                name,
            }
        };
        // In a chain, one policy may release an attribute under its usual name and another one under its official name.
        let mut all: Vec<Attribute> = Vec::new();
        for attribute in released.into_iter().map(write) {
            match all.iter_mut().find(|other| other.name == attribute.name) {
                Some(other) => {
                    let more = attribute.values.into_iter();
                    let more: Vec<Value> = more.filter(|one| !other.values.contains(one)).collect();
                    other.values.extend(more);
                }
                None => all.push(attribute),
            }
        }
        all
    }

    /// The value of an attribute that is a name itself. Services put its three parts together, so it always has them.
    fn persistent(&self, issuer: &Issuer, value: String) -> NameId {
        let (terms, own) = (&self.terms.name_id, self.issuer(issuer));
        NameId {
            value,
            format: Some(PERSISTENT_FORMAT.to_owned()),
            name_qualifier: qualifier(&terms.qualifier, &own).or(Some(own)),
            sp_name_qualifier: Some(self.provider.entity_id.clone()),
        }
    }
}
