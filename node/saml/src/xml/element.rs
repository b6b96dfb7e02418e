//! The elements of a parsed document.
//!
//! Lookups always use the namespace and consider only direct children. A search by local name or at
//! any depth could find an element that an attacker has moved.

use std::sync::Arc;

use super::XmlError;
use super::characters::WHITESPACE;
use super::scope::NamespaceScope;

/// A namespace, and the prefix that the writer uses for it. Lookups ignore the prefix.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Namespace {
    pub prefix: &'static str,
    pub uri: &'static str,
}

impl Namespace {
    pub const fn new(prefix: &'static str, uri: &'static str) -> Self {
        Self { prefix, uri }
    }
}

/// A qualified name. Equal namespaces in a document share their memory.
#[derive(Clone, Debug)]
pub(super) struct QName {
    pub(super) prefix: Arc<str>,
    pub(super) uri: Arc<str>,
    pub(super) local: Box<str>,
}

impl QName {
    fn is(&self, uri: &str, local: &str) -> bool {
        &*self.local == local && &*self.uri == uri
    }

    /// The canonical order of attributes. Two attributes with the same key are duplicates.
    pub(super) fn sort_key(&self) -> (&str, &str) {
        (&self.uri, &self.local)
    }
}

#[derive(Debug)]
pub(super) struct XmlAttribute {
    pub(super) name: QName,
    pub(super) value: Box<str>,
}

#[derive(Debug)]
pub(super) enum XmlNode {
    Element(Element),
    /// Everything between two tags: comments never split a text.
    Text(String),
}

/// Comments are stored apart from the nodes, so that they cannot affect lookups.
#[derive(Debug)]
pub(super) struct Comment {
    /// The node that contains or follows the comment.
    pub(super) node_index: usize,
    /// The byte offset within that node, if it is text.
    pub(super) offset: usize,
    pub(super) text: Box<str>,
}

/// An element with its attributes and contents.
#[derive(Debug)]
pub struct Element {
    pub(super) name: QName,
    pub(super) scope: Arc<NamespaceScope>,
    pub(super) declares_namespaces: bool,
    /// In canonical order.
    pub(super) attributes: Vec<XmlAttribute>,
    pub(super) nodes: Vec<XmlNode>,
    /// In document order.
    pub(super) comments: Vec<Comment>,
    /// The canonical form of the processing instructions before the root. `None` for other
    /// elements.
    pub(super) prolog: Option<Box<str>>,
}

impl Element {
    /// Returns whether the element has this name.
    pub fn is(&self, namespace: Namespace, name: &str) -> bool {
        self.name.is(namespace.uri, name)
    }

    /// Returns the name without its prefix. To identify an element, use [`is`](Self::is).
    pub fn local_name(&self) -> &str {
        &self.name.local
    }

    /// Returns the namespace URI, which is empty if there is none.
    pub fn namespace(&self) -> &str {
        &self.name.uri
    }

    /// Returns an unprefixed attribute. Nearly all SAML attributes are unprefixed.
    pub fn attribute(&self, name: &str) -> Option<&str> {
        self.find_attribute("", name)
    }

    /// Returns an attribute without surrounding white space. An empty value is treated as absent,
    /// because many products write it that way.
    pub fn trimmed_attribute(&self, name: &str) -> Option<&str> {
        let value = self.attribute(name)?.trim_matches(WHITESPACE);
        (!value.is_empty()).then_some(value)
    }

    /// Returns the text before the root that a document signature covers, or `None` if this is not
    /// the root.
    pub(crate) fn prolog(&self) -> Option<&str> {
        self.prolog.as_deref()
    }

    /// Returns a namespaced attribute, such as `xml:lang`.
    pub fn attribute_ns(&self, namespace: Namespace, name: &str) -> Option<&str> {
        self.find_attribute(namespace.uri, name)
    }

    fn find_attribute(&self, uri: &str, name: &str) -> Option<&str> {
        let found = self.attributes.iter().find(|a| a.name.is(uri, name));
        found.map(|attribute| &*attribute.value)
    }

    /// Returns all child elements.
    pub fn elements(&self) -> impl Iterator<Item = &Element> {
        self.nodes.iter().filter_map(|node| match node {
            XmlNode::Element(element) => Some(element),
            XmlNode::Text(_) => None,
        })
    }

    /// Returns this element and its descendants, in no particular order. Use it to count elements,
    /// never to find one.
    pub(crate) fn subtree(&self) -> impl Iterator<Item = &Element> {
        let mut stack = vec![self];
        std::iter::from_fn(move || {
            let element = stack.pop()?;
            stack.extend(element.elements());
            Some(element)
        })
    }

    /// Returns the children with this name.
    pub fn children<'a>(
        &'a self,
        namespace: Namespace,
        name: &'a str,
    ) -> impl Iterator<Item = &'a Element> {
        self.elements().filter(move |e| e.is(namespace, name))
    }

    /// Returns the child with this name, if there is one.
    ///
    /// # Errors
    ///
    /// [`XmlError::Duplicate`] if there is more than one.
    pub fn child(&self, namespace: Namespace, name: &str) -> Result<Option<&Element>, XmlError> {
        let mut matches = self.elements().filter(|e| e.is(namespace, name));
        let first = matches.next();
        if matches.next().is_some() {
            return Err(XmlError::Duplicate {
                parent: self.local_name().to_owned(),
                name: name.to_owned(),
            });
        }
        Ok(first)
    }

    /// Returns the only child with this name.
    ///
    /// # Errors
    ///
    /// [`XmlError::Missing`] or [`XmlError::Duplicate`].
    pub fn required_child(&self, namespace: Namespace, name: &str) -> Result<&Element, XmlError> {
        self.child(namespace, name)?
            .ok_or_else(|| self.missing_error(name))
    }

    /// Returns an unprefixed attribute that must be present.
    ///
    /// # Errors
    ///
    /// [`XmlError::Missing`].
    pub fn required_attribute(&self, name: &str) -> Result<&str, XmlError> {
        self.attribute(name).ok_or_else(|| self.missing_error(name))
    }

    /// Builds the error for a missing child or attribute.
    pub(crate) fn missing_error(&self, name: &str) -> XmlError {
        XmlError::Missing {
            parent: self.local_name().to_owned(),
            name: name.to_owned(),
        }
    }

    /// Removes matching descendants and all comments.
    pub(crate) fn prune(&mut self, is_unneeded: &impl Fn(&Self) -> bool) {
        self.comments.clear();
        self.nodes.retain_mut(|node| match node {
            XmlNode::Text(_) => true,
            XmlNode::Element(element) if is_unneeded(element) => false,
            XmlNode::Element(element) => {
                element.prune(is_unneeded);
                true
            }
        });
    }

    /// Returns the text content, without surrounding white space.
    ///
    /// # Errors
    ///
    /// [`XmlError::NotText`] if there is a child element.
    pub fn text(&self) -> Result<&str, XmlError> {
        match self.nodes.as_slice() {
            [] => Ok(""),
            [XmlNode::Text(text)] => Ok(text.trim_matches(WHITESPACE)),
            _ => Err(XmlError::NotText(self.local_name().to_owned())),
        }
    }
}
