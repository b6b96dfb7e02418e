//! Errors from parsing a document or looking up its content.

/// An XML error. The messages name elements and attributes, but never quote their content.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum XmlError {
    #[error("the XML is longer than {0} bytes")]
    TooLong(usize),
    #[error("elements are nested more than {0} deep")]
    TooDeep(usize),
    #[error("the XML has more than {0} elements and text nodes")]
    TooManyNodes(usize),
    #[error("an element has more than {0} attributes")]
    TooManyAttributes(usize),
    #[error("more than {0} namespace declarations apply to one element")]
    TooManyNamespaces(usize),
    #[error(
        "the XML is not of version 1.0, or not in the encoding that it declares; save it again as UTF-8"
    )]
    Encoding,
    #[error("the XML contains a character that XML does not allow")]
    InvalidCharacter,
    #[error("the XML has a DOCTYPE, which is never accepted; remove it")]
    Doctype,
    #[error("the XML has a processing instruction inside its root element")]
    ProcessingInstruction,
    #[error("the XML uses an entity that XML does not define itself")]
    UnknownEntity,
    #[error("the XML is malformed near byte {0}")]
    Malformed(usize),
    #[error("a prefix has no namespace, or one that XML does not allow")]
    InvalidPrefix,
    #[error("an element has the same attribute twice")]
    RepeatedAttribute,
    #[error("the XML has no element")]
    NoRoot,
    #[error("something precedes the XML declaration or the root element; remove it")]
    LeadingContent,
    #[error("something follows the root element")]
    TrailingContent,
    #[error("{parent} has no {name}")]
    Missing { parent: String, name: String },
    #[error("{parent} has more than one {name}")]
    Duplicate { parent: String, name: String },
    #[error("{0} must contain only text, not elements")]
    NotText(String),
}
