//! The identifier by which an IdP and an SP refer to a user.

use super::SamlMessageError;
use crate::decryption::{CbcPolicy, Decrypter};
use crate::namespace::ASSERTION;
use crate::xml::{Element, XmlAttributes, XmlWriter};

/// A `NameID`. A logout request must repeat all its fields as they were issued.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NameId {
    pub value: String,
    /// A URN such as `urn:oasis:names:tc:SAML:2.0:nameid-format:persistent`.
    pub format: Option<String>,
    /// The entity id of the IdP, if the identifier is specific to it.
    pub name_qualifier: Option<String>,
    /// The entity id of the SP, if the identifier is specific to it.
    pub sp_name_qualifier: Option<String>,
}

impl NameId {
    /// Reads the `NameID` or the `EncryptedID` inside `parent`, if there is one.
    pub(super) fn parse_child(
        parent: &Element,
        decrypter: &mut Decrypter<'_>,
        cbc: CbcPolicy,
    ) -> Result<Option<Self>, SamlMessageError> {
        let plain = parent.child(ASSERTION, "NameID")?;
        match (parent.child(ASSERTION, "EncryptedID")?, plain) {
            (None, plain) => plain.map(Self::parse).transpose(),
            (Some(_), Some(_)) => Err(SamlMessageError::InvalidValue("NameID")),
            (Some(encrypted), None) => {
                let name = decrypter.decrypt(encrypted, "NameID", cbc);
                let name = name.and_then(|name| Self::parse(&name).ok());
                name.map(Some).ok_or(SamlMessageError::Decryption)
            }
        }
    }

    pub(super) fn parse(element: &Element) -> Result<Self, SamlMessageError> {
        let attribute = |key| element.attribute(key).map(str::to_owned);
        Ok(Self {
            value: element.text()?.to_owned(),
            format: attribute("Format"),
            name_qualifier: attribute("NameQualifier"),
            sp_name_qualifier: attribute("SPNameQualifier"),
        })
    }

    pub(super) fn write(&self, writer: &mut XmlWriter) {
        let attributes = XmlAttributes::new()
            .with_optional("Format", self.format.as_deref())
            .with_optional("NameQualifier", self.name_qualifier.as_deref())
            .with_optional("SPNameQualifier", self.sp_name_qualifier.as_deref());
        writer.leaf(ASSERTION, "NameID", attributes, &self.value);
    }
}
