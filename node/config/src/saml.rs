//! `[saml]`: the SAML 2 identity provider, and fields of SAML 1.1 responses.

use std::path::Path;

use super::schema::section;
use super::source::parse_toml_value;
use super::value::{ListItem, SettingValue, ValueError, from_string};

section! {
    /// The [SAML 2 IdP](../operating/saml.md), and the responses of `/samlValidate`.
    pub struct SamlConfig("saml") {
        /// Entity ID of the SAML 2 IdP. Defaults to `http.public_url` followed by `/idp`. One of
        /// these two settings is required, because SPs check the URLs in SAML messages.
        entity_id: Option<String> = "", Shared;
        /// Scopes to publish in the metadata: the domains allowed after the `@` in scoped
        /// attributes. Castor appends the first one to the attributes that it [computes for
        /// federations](../operating/federation.md#computed-attributes).
        scopes: Vec<String> = "", Shared;
        /// Whether well-known attributes are released under their OID names, such as
        /// `urn:oid:0.9.2342.19200300.100.1.3` for `mail`. SPs migrated from a Shibboleth IdP
        /// expect these names.
        oid_names: bool = "false", Shared;
        /// Whether users are [shown once which attributes an SP
        /// receives](../operating/saml.md#attribute-release-notice). `consentPolicy`
        /// in a service definition takes precedence.
        attribute_notice: bool = "false", Shared;
        /// Attribute values for federations, added to those from the directory: `NAME=VALUE` for
        /// all users, or `NAME=VALUE if ATTRIBUTE=VALUE`. Use it for assurance, entitlements and
        /// the name of your institution.
        attribute_values: AttributeValueRules = "", Shared;
        /// The part of `subject-id` before the scope: the SHA-256 hash of an attribute and the salt
        /// (`hashed`), or the attribute value itself (`plain`). After a change, SPs that identify
        /// users by `subject-id` treat them all as new users.
        subject_id: SubjectIdFormat = "hashed", Shared;
        /// Source attribute of `subject-id`. Its value must never be reassigned to another user.
        /// Defaults to the attribute from which the service definition derives pseudonymous
        /// identifiers.
        subject_id_attribute: Option<String> = "", Shared;
        /// `Issuer` of the assertions that `/samlValidate` returns.
        issuer: String = "localhost", Shared;
        /// `AttributeNamespace` of the attributes that `/samlValidate` returns.
        attribute_namespace: String = "http://www.ja-sig.org/products/cas/", Shared;
    }
}

/// How `subject-id` is derived from an attribute.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SubjectIdFormat {
    /// The SHA-256 hash of the value and the salt.
    Hashed,
    /// The value itself.
    Plain,
}

impl SettingValue for SubjectIdFormat {
    const EXPECTED: &'static str = "one of \"hashed\", \"plain\"";

    fn from_toml(value: &toml::Value, _base: &Path) -> Result<Self, ValueError> {
        from_string(value, |text| match text {
            "hashed" => Ok(Self::Hashed),
            "plain" => Ok(Self::Plain),
            _ => Err(ValueError::default()),
        })
    }
}

/// The entries of `saml.attribute_values`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AttributeValueRules(pub Vec<AttributeValueRule>);

impl SettingValue for AttributeValueRules {
    const EXPECTED: &'static str = AttributeValueRule::EXPECTED_LIST;
    const EMPTY_IS_A_VALUE: bool = true;

    fn from_toml(value: &toml::Value, base: &Path) -> Result<Self, ValueError> {
        Vec::from_toml(value, base).map(Self)
    }

    /// Accepts one entry or a TOML array. Commas do not separate entries, because the rest of a
    /// group DN would then become a rule for all users.
    fn text_to_toml(text: &str) -> toml::Value {
        let single_entry = || toml::Value::String(text.to_owned());
        match text.trim() {
            "" => toml::Value::Array(Vec::new()),
            list if list.starts_with('[') => parse_toml_value(list).unwrap_or_else(single_entry),
            _ => toml::Value::Array(vec![single_entry()]),
        }
    }
}

/// A rule that adds an attribute value to those from the directory.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AttributeValueRule {
    /// The attribute to add the value to.
    pub attribute: String,
    /// The value to add.
    pub value: String,
    /// The attribute and value that a user must have. `None` matches all users.
    pub condition: Option<(String, String)>,
}

impl SettingValue for AttributeValueRule {
    const EXPECTED: &'static str =
        "a string such as \"NAME=VALUE\" or \"NAME=VALUE if ATTRIBUTE=VALUE\"";

    fn from_toml(value: &toml::Value, _base: &Path) -> Result<Self, ValueError> {
        let pair = |text: &str| {
            let (name, value) = text.split_once('=').ok_or_else(ValueError::default)?;
            let (name, value) = (name.trim(), value.trim());
            let is_complete = !name.is_empty() && !name.contains(' ') && !value.is_empty();
            let pair = (name.to_owned(), value.to_owned());
            is_complete.then_some(pair).ok_or_else(ValueError::default)
        };
        from_string(value, |text| {
            let (assignment, condition) = match text.split_once(" if ") {
                Some((assignment, condition)) => (assignment, Some(pair(condition)?)),
                None => (text, None),
            };
            let (attribute, value) = pair(assignment)?;
            Ok(Self {
                attribute,
                value,
                condition,
            })
        })
    }
}

impl ListItem for AttributeValueRule {
    const EXPECTED_LIST: &'static str = "a list such as [\"o=Example University\", \"eduPersonAffiliation=staff if memberOf=staff\"]";
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn commas_in_group_dn_survive_command_line() {
        let parse = |text: &str| {
            AttributeValueRules::from_toml(&AttributeValueRules::text_to_toml(text), Path::new(""))
        };
        let entry = "eduPersonAffiliation=staff if memberOf=cn=staff,dc=example";
        let expected = AttributeValueRules(vec![AttributeValueRule {
            attribute: "eduPersonAffiliation".to_owned(),
            value: "staff".to_owned(),
            condition: Some(("memberOf".to_owned(), "cn=staff,dc=example".to_owned())),
        }]);
        assert_eq!(parse(entry).ok().as_ref(), Some(&expected));
        assert_eq!(parse(&format!("[\"{entry}\"]")).ok(), Some(expected));
        for invalid in ["o", "o=", "o=U if staff", "[o=U, c=SE]"] {
            assert!(parse(invalid).is_err(), "{invalid}");
        }
    }
}
