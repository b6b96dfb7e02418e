//! The XML support that SAML needs: a bounded parser, canonicalization and a writer.
//!
//! ```
//! use castor_saml::xml::{CanonicalXml, Namespace, XmlLimits, canonicalize, parse};
//!
//! const ASSERTION: Namespace = Namespace::new("saml2", "urn:oasis:names:tc:SAML:2.0:assertion");
//!
//! let xml = CanonicalXml::write(ASSERTION, "Subject", [("ID", "_1")], |subject| {
//! subject.leaf(ASSERTION, "NameID", [], "alice");
//! });
//! let subject = parse(xml.text().as_bytes(), &XmlLimits::MESSAGE)?;
//! assert_eq!(subject.attribute("ID"), Some("_1"));
//! assert_eq!(subject.required_child(ASSERTION, "NameID")?.text()?, "alice");
//! assert_eq!(canonicalize(&subject, &[], None), xml.text());
//! # Ok::<(), castor_saml::xml::XmlError>(())
//! ```

mod canonical;
mod characters;
mod element;
mod encoding;
mod error;
mod limits;
mod parser;
mod scope;
mod writer;

#[cfg(test)]
mod tests;

pub use canonical::canonicalize;
pub use element::{Element, Namespace};
pub use encoding::{decode, normalize_declaration};
pub use error::XmlError;
pub use limits::XmlLimits;
pub use parser::parse;
pub use writer::{CanonicalXml, XmlAttributes, XmlWriter};

pub(crate) use canonical::{ALL_PREFIXES, canonicalize_with_comments};
pub(crate) use characters::{is_name_token, parse_bool, to_single_line};
pub(crate) use parser::parse_fragment;
