//! XML as SAML needs it: a bounded reader, canonical XML, and a writer.
//!
//! ```
//! use castor_saml::xml::{Draft, Limits, Namespace, canonical, read};
//!
//! const ASSERTION: Namespace = Namespace::new("saml2", "urn:oasis:names:tc:SAML:2.0:assertion");
//!
//! let draft = Draft::write(ASSERTION, "Subject", [("ID", "_1")], |subject| {
//!     subject.leaf(ASSERTION, "NameID", [], "alice");
//! });
//! let subject = read(draft.text().as_bytes(), &Limits::MESSAGE)?;
//! assert_eq!(subject.attribute("ID"), Some("_1"));
//! assert_eq!(subject.required(ASSERTION, "NameID")?.text()?, "alice");
//! assert_eq!(canonical(&subject, &[], None), draft.text());
//! # Ok::<(), castor_saml::xml::Error>(())
//! ```

mod canonical;
mod characters;
mod element;
mod encoding;
mod error;
mod limits;
mod read;
mod scope;
mod write;

#[cfg(test)]
mod tests;

pub use canonical::canonical;
pub use element::{Element, Namespace};
pub use encoding::{decode, decoded};
pub use error::Error;
pub use limits::Limits;
pub use read::read;
pub use write::{Attributes, Draft, Writer};

pub(crate) use canonical::{ALL_PREFIXES, canonical_with_comments};
pub(crate) use characters::{is_name_token, one_line, truth};
pub(crate) use read::read_inside;
