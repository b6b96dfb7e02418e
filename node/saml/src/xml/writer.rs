//! Writes XML directly in canonical form, so that it can be signed as it is.
//!
//! Writing cannot fail: every value is escaped, every tag is closed, and a character that XML
//! cannot contain becomes U+FFFD.

use super::Namespace;
use super::characters::{EscapeContext, escape};

/// A serialized element in canonical form.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CanonicalXml {
    text: String,
    id: Option<String>,
    signature_offset: usize,
}

impl CanonicalXml {
    /// Writes an element. `content` writes its children.
    pub fn write<'a>(
        namespace: Namespace,
        name: &str,
        attributes: impl Into<XmlAttributes<'a>>,
        content: impl FnOnce(&mut XmlWriter),
    ) -> Self {
        let attributes = attributes.into();
        let id = attributes.id().map(str::to_owned);
        let mut writer = XmlWriter {
            text: String::new(),
            rendered: Vec::new(),
            signature_offset: None,
        };
        let mut start = 0;
        writer.element(namespace, name, attributes, |writer| {
            start = writer.text.len();
            content(writer);
        });
        Self {
            signature_offset: writer.signature_offset.unwrap_or(start),
            text: writer.text,
            id,
        }
    }

    pub fn text(&self) -> &str {
        &self.text
    }

    pub fn into_text(self) -> String {
        self.text
    }

    /// Returns the `ID` attribute, which a signature refers to.
    pub fn id(&self) -> Option<&str> {
        self.id.as_deref()
    }

    /// Returns the text before and after the position of the signature.
    pub(crate) fn split_at_signature(&self) -> (&str, &str) {
        self.text
            .split_at_checked(self.signature_offset)
            .unwrap_or((&self.text, ""))
    }

    /// Inserts the signature.
    pub(crate) fn with_signature(mut self, signature: &Self) -> Self {
        let (before, after) = self.split_at_signature();
        self.text = [before, &signature.text, after].concat();
        self
    }
}

#[cfg(test)]
impl CanonicalXml {
    /// Wraps arbitrary text. A signature is inserted in front of it.
    pub(crate) fn from_canonical(text: String, id: &str) -> Self {
        Self {
            text,
            id: Some(id.to_owned()),
            signature_offset: 0,
        }
    }
}

/// The attributes of one element, in any order. If none is optional, an array such as `[("ID",
/// "_1")]` can be passed instead.
#[derive(Clone, Debug, Default)]
pub struct XmlAttributes<'a>(Vec<(Option<Namespace>, &'a str, &'a str)>);

impl<'a> XmlAttributes<'a> {
    pub fn new() -> Self {
        Self::default()
    }

    #[must_use]
    pub fn with(mut self, name: &'a str, value: &'a str) -> Self {
        self.0.push((None, name, value));
        self
    }

    /// Adds the attribute if it has a value.
    #[must_use]
    pub fn with_optional(self, name: &'a str, value: Option<&'a str>) -> Self {
        match value {
            Some(value) => self.with(name, value),
            None => self,
        }
    }

    /// Adds a namespaced attribute, such as `xml:lang`.
    #[must_use]
    pub fn with_ns(mut self, namespace: Namespace, name: &'a str, value: &'a str) -> Self {
        self.0.push((Some(namespace), name, value));
        self
    }

    fn id(&self) -> Option<&'a str> {
        let entry = self
            .0
            .iter()
            .find(|(ns, name, _)| ns.is_none() && *name == "ID");
        entry.map(|(_, _, value)| *value)
    }
}

impl<'a, const N: usize> From<[(&'a str, &'a str); N]> for XmlAttributes<'a> {
    fn from(attributes: [(&'a str, &'a str); N]) -> Self {
        Self(attributes.map(|(name, value)| (None, name, value)).into())
    }
}

/// Writes the content of an element.
#[derive(Debug)]
pub struct XmlWriter {
    text: String,
    /// The namespaces that the open elements declare.
    rendered: Vec<Namespace>,
    signature_offset: Option<usize>,
}

impl XmlWriter {
    /// Writes an element. `content` writes its children.
    pub fn element<'a>(
        &mut self,
        namespace: Namespace,
        name: &str,
        attributes: impl Into<XmlAttributes<'a>>,
        content: impl FnOnce(&mut Self),
    ) {
        let outer_len = self.rendered.len();
        self.text.push('<');
        self.write_name(namespace, name);
        self.write_attributes(namespace, attributes.into());
        self.text.push('>');
        content(self);
        self.text.push_str("</");
        self.write_name(namespace, name);
        self.text.push('>');
        self.rendered.truncate(outer_len);
    }

    /// Writes an element that contains only text.
    pub fn leaf<'a>(
        &mut self,
        namespace: Namespace,
        name: &str,
        attributes: impl Into<XmlAttributes<'a>>,
        text: &str,
    ) {
        self.element(namespace, name, attributes, |writer| writer.text(text));
    }

    pub fn text(&mut self, text: &str) {
        escape(text, EscapeContext::Text, &mut self.text);
    }

    /// Inserts a finished element, such as a signed assertion.
    ///
    /// The enclosing elements must not use any of its prefixes. Otherwise a declaration would be
    /// repeated, and the result would not be canonical.
    pub fn embed(&mut self, element: &CanonicalXml) {
        self.text.push_str(&element.text);
    }

    /// Marks where the root element's signature goes. By default it is the first child.
    pub fn mark_signature_position(&mut self) {
        self.signature_offset = Some(self.text.len());
    }

    fn write_attributes(&mut self, element: Namespace, attributes: XmlAttributes<'_>) {
        let mut attributes = attributes.0;
        let used = attributes.iter().filter_map(|(namespace, _, _)| *namespace);
        let mut needed: Vec<Namespace> = std::iter::once(element).chain(used).collect();
        needed.retain(|namespace| namespace.prefix != "xml" && !self.is_rendered(*namespace));
        needed.sort_unstable_by_key(|namespace| namespace.prefix);
        needed.dedup();
        for namespace in needed {
            self.text.push_str(" xmlns");
            if !namespace.prefix.is_empty() {
                self.text.push(':');
                self.text.push_str(namespace.prefix);
            }
            self.write_value(namespace.uri);
            self.rendered.push(namespace);
        }
        attributes
            .sort_unstable_by_key(|(namespace, name, _)| (namespace.map_or("", |n| n.uri), *name));
        for (namespace, name, value) in attributes {
            self.text.push(' ');
            self.write_name(namespace.unwrap_or(Namespace::new("", "")), name);
            self.write_value(value);
        }
    }

    fn is_rendered(&self, namespace: Namespace) -> bool {
        let entry = self
            .rendered
            .iter()
            .rev()
            .find(|n| n.prefix == namespace.prefix);
        entry.map_or("", |n| n.uri) == namespace.uri
    }

    fn write_name(&mut self, namespace: Namespace, name: &str) {
        if !namespace.prefix.is_empty() {
            self.text.push_str(namespace.prefix);
            self.text.push(':');
        }
        self.text.push_str(name);
    }

    fn write_value(&mut self, value: &str) {
        self.text.push_str("=\"");
        escape(value, EscapeContext::Attribute, &mut self.text);
        self.text.push('"');
    }
}
