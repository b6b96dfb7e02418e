//! Encodes a user's attributes for a SAML assertion.

use castor_config::Config;
use castor_saml::message::{NameId, SamlAttribute, SamlAttributeValue};

use crate::issuer::SamlIssuer;
use crate::name_id::{NameIdCandidates, PERSISTENT_FORMAT, resolve_qualifier};
use crate::sp::SamlSp;
use castor_services::attribute_names::{self, TARGETED_ID};
use castor_services::saml::AttributeValueType;
use castor_user::attributes::Attributes;

const URI_NAME_FORMAT: &str = "urn:oasis:names:tc:SAML:2.0:attrname-format:uri";

/// Maps an attribute's friendly name to the standard name to send instead.
pub(crate) type AttributeNameMapper = fn(&str) -> Option<&'static str>;

impl SamlSp {
    /// A federation's SP gets standard names for all attributes. For other SPs, `saml.oid_names`
    /// decides.
    pub(crate) fn attribute_name_mapper(&self, config: &Config) -> AttributeNameMapper {
        match self.service.release.federations().next() {
            Some(_) => attribute_names::attribute_urn,
            None if config.saml.oid_names => attribute_names::core_attribute_urn,
            None => |_| None,
        }
    }

    /// Encodes attributes under the names that this SP expects. A persistent id that was imported
    /// from another IdP also replaces the value of attributes that hold a persistent id.
    pub(crate) fn encode_attributes(
        &self,
        issuer: &SamlIssuer,
        subject: &NameId,
        names: &NameIdCandidates<'_>,
        released: Attributes,
        map_name: AttributeNameMapper,
    ) -> Vec<SamlAttribute> {
        let encode = |(local_name, values): (String, Vec<String>)| {
            let name = map_name(&local_name).unwrap_or(&local_name).to_owned();
            let encoding = self.settings.attributes.for_attribute(&local_name);
            let friendly = encoding
                .friendly_name
                .or_else(|| attribute_names::friendly_name_for_urn(&name));
            let is_pseudonym = encoding.value_type == Some(AttributeValueType::PersistentName)
                || attribute_names::friendly_name_for_urn(&name) == Some(TARGETED_ID);
            let pseudonym =
                |value| SamlAttributeValue::NameId(self.persistent_name_id(issuer, value));
            let values = values.into_iter();
            let values = match encoding.value_type {
                Some(AttributeValueType::SubjectName) => {
                    vec![SamlAttributeValue::NameId(subject.clone())]
                }
                _ if is_pseudonym => match names.imported_id() {
                    Some(imported) => vec![pseudonym(imported.to_owned())],
                    None => values.map(pseudonym).collect(),
                },
                _ => match names
                    .imported_id()
                    .filter(|_| local_name.eq_ignore_ascii_case(TARGETED_ID))
                {
                    Some(imported) => vec![SamlAttributeValue::Text(imported.to_owned())],
                    None => values.map(SamlAttributeValue::Text).collect(),
                },
            };
            SamlAttribute {
                friendly_name: Some(friendly.unwrap_or(&local_name).to_owned()),
                name_format: Some(encoding.name_format.unwrap_or(URI_NAME_FORMAT).to_owned()),
                values,
                name,
            }
        };
        // Merge duplicates. In a chain, one policy may release an attribute under its friendly name
        // and another under its standard name.
        let mut merged: Vec<SamlAttribute> = Vec::new();
        for attribute in released.into_iter().map(encode) {
            match merged
                .iter_mut()
                .find(|existing| existing.name == attribute.name)
            {
                Some(existing) => {
                    let added = attribute.values.into_iter();
                    let added: Vec<SamlAttributeValue> = added
                        .filter(|value| !existing.values.contains(value))
                        .collect();
                    existing.values.extend(added);
                }
                None => merged.push(attribute),
            }
        }
        merged
    }

    /// Builds a `NameID` attribute value. Both qualifiers are always set, because SPs concatenate
    /// them with the value.
    fn persistent_name_id(&self, issuer: &SamlIssuer, value: String) -> NameId {
        let (settings, idp_id) = (&self.settings.name_id, self.idp_entity_id(issuer));
        NameId {
            value,
            format: Some(PERSISTENT_FORMAT.to_owned()),
            name_qualifier: resolve_qualifier(&settings.qualifier, &idp_id).or(Some(idp_id)),
            sp_name_qualifier: Some(self.metadata.entity_id.clone()),
        }
    }
}
