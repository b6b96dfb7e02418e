//! One element of a document that was read, and how callers find what is in it.
//!
//! Names are always looked up with their namespace, and only one level down. A search by local name or at any depth
//! would find what an attacker has moved to another place.

use std::sync::Arc;

use super::XmlError;
use super::characters::WHITESPACE;
use super::scope::NamespaceScope;

/// A namespace, and the prefix that the writer gives it. The prefix does not matter to the reader.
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

/// Equal namespaces of one document share their memory.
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

    /// Canonical XML sorts attributes by this. Two with the same are one attribute written twice.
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

/// A comment does not count for readers, so it stands beside the nodes.
#[derive(Debug)]
pub(super) struct Comment {
    /// The number of the node that it is in or before.
    pub(super) node_index: usize,
    /// How many bytes of that node, a text, stand before it.
    pub(super) offset: usize,
    pub(super) text: Box<str>,
}

/// An element with its attributes and contents.
#[derive(Debug)]
pub struct Element {
    pub(super) name: QName,
    pub(super) scope: Arc<NamespaceScope>,
    /// Whether the element declares namespaces itself.
    pub(super) declares_namespaces: bool,
    /// In canonical order.
    pub(super) attributes: Vec<XmlAttribute>,
    pub(super) nodes: Vec<XmlNode>,
    /// In their order.
    pub(super) comments: Vec<Comment>,
    /// Only a root has it: the canonical text of the processing instructions before it.
    pub(super) prolog: Option<Box<str>>,
}

impl Element {
    /// Whether the element has this name.
    pub fn is(&self, namespace: Namespace, name: &str) -> bool {
        self.name.is(namespace.uri, name)
    }

    /// The name without its prefix. Use [`is`](Self::is) for decisions.
    pub fn local_name(&self) -> &str {
        &self.name.local
    }

    /// The URI of the element's namespace, empty if it has none.
    pub fn namespace(&self) -> &str {
        &self.name.uri
    }

    /// The value of an attribute without a prefix, as nearly all attributes of SAML are.
    pub fn attribute(&self, name: &str) -> Option<&str> {
        self.find_attribute("", name)
    }

    /// The value of an optional attribute without the white space around it. Many products write an empty value for none.
    pub fn trimmed_attribute(&self, name: &str) -> Option<&str> {
        let value = self.attribute(name)?.trim_matches(WHITESPACE);
        (!value.is_empty()).then_some(value)
    }

    /// What a signature over the whole document covers before this element; `None` if it is not the root.
    pub(crate) fn prolog(&self) -> Option<&str> {
        self.prolog.as_deref()
    }

    /// The value of an attribute of a namespace, such as `xml:lang`.
    pub fn attribute_ns(&self, namespace: Namespace, name: &str) -> Option<&str> {
        self.find_attribute(namespace.uri, name)
    }

    fn find_attribute(&self, uri: &str, name: &str) -> Option<&str> {
        let found = self.attributes.iter().find(|a| a.name.is(uri, name));
        found.map(|attribute| &*attribute.value)
    }

    /// All elements directly inside this one.
    pub fn elements(&self) -> impl Iterator<Item = &Element> {
        self.nodes.iter().filter_map(|node| match node {
            XmlNode::Element(element) => Some(element),
            XmlNode::Text(_) => None,
        })
    }

    /// This element and all in it, in any order. It serves to count them, never to find one.
    pub(crate) fn subtree(&self) -> impl Iterator<Item = &Element> {
        let mut stack = vec![self];
        std::iter::from_fn(move || {
            let element = stack.pop()?;
            stack.extend(element.elements());
            Some(element)
        })
    }

    /// The elements of this name directly inside this one.
    pub fn children<'a>(
        &'a self,
        namespace: Namespace,
        name: &'a str,
    ) -> impl Iterator<Item = &'a Element> {
        self.elements().filter(move |e| e.is(namespace, name))
    }

    /// The element of this name directly inside this one, if there is one.
    ///
    /// # Errors
    ///
    /// [`XmlError::Duplicate`] if there are more.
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

    /// The only element of this name directly inside this one.
    ///
    /// # Errors
    ///
    /// [`XmlError::Missing`] or [`XmlError::Duplicate`].
    pub fn required_child(&self, namespace: Namespace, name: &str) -> Result<&Element, XmlError> {
        self.child(namespace, name)?
            .ok_or_else(|| self.missing_error(name))
    }

    /// The value of an attribute without a prefix that must be there.
    ///
    /// # Errors
    ///
    /// [`XmlError::Missing`].
    pub fn required_attribute(&self, name: &str) -> Result<&str, XmlError> {
        self.attribute(name).ok_or_else(|| self.missing_error(name))
    }

    /// The error for a part that this element lacks.
    pub(crate) fn missing_error(&self, name: &str) -> XmlError {
        XmlError::Missing {
            parent: self.local_name().to_owned(),
            name: name.to_owned(),
        }
    }

    /// Removes elements in this one, at any depth, and all comments.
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

    /// The whole text of an element that contains nothing else, without the white space around it.
    ///
    /// # Errors
    ///
    /// [`XmlError::NotText`] if there is an element inside.
    pub fn text(&self) -> Result<&str, XmlError> {
        match self.nodes.as_slice() {
            [] => Ok(""),
            [XmlNode::Text(text)] => Ok(text.trim_matches(WHITESPACE)),
            _ => Err(XmlError::NotText(self.local_name().to_owned())),
        }
    }
}
