//! A bounded XML parser that builds a tree of elements.
//!
//! `quick_xml` tokenizes the text. This module rejects the malformed input that the library
//! tolerates, so that no other parser can see a different document in the same text.

use std::borrow::Cow;
use std::sync::Arc;

use quick_xml::events::attributes::Attribute as RawAttribute;
use quick_xml::events::{BytesDecl, BytesRef, BytesStart, Event};
use quick_xml::name::QName as RawName;
use quick_xml::{Reader, XmlVersion, escape};

use super::characters::{WHITESPACE, is_ncname, is_xml_char, is_xml_text};
use super::element::{Comment, QName, XmlAttribute, XmlNode};
use super::scope::{NamespaceBinding, NamespaceScope};
use super::{Element, XmlError, XmlLimits, decode};

/// Parses a document in any encoding and returns its root element. Comments never split a text
/// node.
///
/// # Errors
///
/// Fails if the document is malformed or exceeds a limit. Also rejects features that SAML does not
/// need: a DOCTYPE, custom entities, and processing instructions inside the root.
pub fn parse(text: &[u8], limits: &XmlLimits) -> Result<Element, XmlError> {
    parse_in_scope(text, NamespaceScope::root(), limits)
}

/// Parses a decrypted element, which may use the namespace prefixes of `parent`.
pub(crate) fn parse_fragment(
    text: &[u8],
    parent: &Element,
    limits: &XmlLimits,
) -> Result<Element, XmlError> {
    parse_in_scope(text, Arc::clone(&parent.scope), limits)
}

fn parse_in_scope(
    text: &[u8],
    root_scope: Arc<NamespaceScope>,
    limits: &XmlLimits,
) -> Result<Element, XmlError> {
    if text.len() > limits.max_bytes {
        return Err(XmlError::TooLong(limits.max_bytes));
    }
    let text = &*decode(text)?;
    if !is_xml_text(text) {
        return Err(XmlError::InvalidCharacter);
    }
    let mut reader = Reader::from_str(text);
    reader.config_mut().check_comments = true;
    let mut builder = TreeBuilder::new(root_scope, limits);
    loop {
        let start = reader.buffer_position();
        let event = reader
            .read_event()
            .map_err(|_| malformed(reader.error_position()))?;
        if matches!(event, Event::Eof) {
            return builder.finish();
        }
        builder.handle_event(event, start)?;
    }
}

fn malformed(position: u64) -> XmlError {
    XmlError::Malformed(usize::try_from(position).unwrap_or(usize::MAX))
}

struct TreeBuilder<'a> {
    limits: &'a XmlLimits,
    node_count: usize,
    root_scope: Arc<NamespaceScope>,
    /// The open elements, starting with the root.
    stack: Vec<Element>,
    root: Option<Element>,
    prolog: String,
}

impl<'a> TreeBuilder<'a> {
    fn new(root_scope: Arc<NamespaceScope>, limits: &'a XmlLimits) -> Self {
        Self {
            limits,
            node_count: 0,
            root_scope,
            stack: Vec::new(),
            root: None,
            prolog: String::new(),
        }
    }

    fn handle_event(&mut self, event: Event<'_>, offset: u64) -> Result<(), XmlError> {
        match event {
            Event::Start(tag) => {
                let element = self.parse_start_tag(&tag, offset)?;
                self.stack.push(element);
                Ok(())
            }
            Event::Empty(tag) => {
                let element = self.parse_start_tag(&tag, offset)?;
                self.close_element(element);
                Ok(())
            }
            Event::End(_) => {
                let element = self.stack.pop().ok_or_else(|| malformed(offset))?;
                self.close_element(element);
                Ok(())
            }
            Event::Text(text) if text.contains("]]>") => Err(malformed(offset)),
            Event::Text(text) => self.push_text(&text.xml10_content()),
            Event::CData(text) if self.stack.is_empty() => {
                drop(text);
                Err(self.outside_root_error())
            }
            Event::CData(text) => self.push_text(&text.xml10_content()),
            Event::GeneralRef(entity) if self.stack.is_empty() => {
                drop(entity);
                Err(self.outside_root_error())
            }
            Event::GeneralRef(entity) => self.push_text(&resolve_entity(&entity)?),
            Event::Comment(text) => self.push_comment(&text.xml10_content()),
            Event::Decl(declaration) if offset == 0 => check_declaration(&declaration),
            Event::Decl(_) if self.stack.is_empty() => Err(self.outside_root_error()),
            Event::Decl(_) => Err(malformed(offset)),
            Event::PI(text) if self.stack.is_empty() && self.root.is_none() => {
                self.push_instruction(&text);
                Ok(())
            }
            Event::PI(_) => Err(XmlError::ProcessingInstruction),
            Event::DocType(_) => Err(XmlError::Doctype),
            Event::Eof => Ok(()),
        }
    }

    /// Appends text to the innermost open element.
    fn push_text(&mut self, text: &str) -> Result<(), XmlError> {
        let Some(element) = self.stack.last_mut() else {
            let is_blank = text.chars().all(|c| WHITESPACE.contains(&c));
            return if is_blank {
                Ok(())
            } else {
                Err(self.outside_root_error())
            };
        };
        if text.is_empty() {
            return Ok(());
        }
        if let Some(XmlNode::Text(previous)) = element.nodes.last_mut() {
            previous.push_str(text);
            return Ok(());
        }
        element.nodes.push(XmlNode::Text(text.to_owned()));
        self.count_node()
    }

    /// Records a comment and its position, because a signature may cover it.
    fn push_comment(&mut self, text: &str) -> Result<(), XmlError> {
        let Some(element) = self.stack.last_mut() else {
            return Ok(());
        };
        let (node_index, offset) = match element.nodes.last() {
            Some(XmlNode::Text(previous)) => (element.nodes.len() - 1, previous.len()),
            _ => (element.nodes.len(), 0),
        };
        element.comments.push(Comment {
            node_index,
            offset,
            text: text.into(),
        });
        self.count_node()
    }

    /// Records a processing instruction before the root, such as a style sheet, because a signature
    /// may cover it.
    fn push_instruction(&mut self, text: &str) {
        let (target, data) = text.split_once(WHITESPACE).unwrap_or((text, ""));
        let data = data.trim_start_matches(WHITESPACE);
        let data = data.replace("\r\n", "\n").replace('\r', "\n");
        let space = if data.is_empty() { "" } else { " " };
        self.prolog.extend(["<?", target, space, &data, "?>\n"]);
    }

    fn outside_root_error(&self) -> XmlError {
        match self.root {
            Some(_) => XmlError::TrailingContent,
            None => XmlError::LeadingContent,
        }
    }

    fn count_node(&mut self) -> Result<(), XmlError> {
        self.node_count += 1;
        if self.node_count > self.limits.max_nodes {
            return Err(XmlError::TooManyNodes(self.limits.max_nodes));
        }
        Ok(())
    }

    fn close_element(&mut self, element: Element) {
        match self.stack.last_mut() {
            Some(parent) => parent.nodes.push(XmlNode::Element(element)),
            None => self.root = Some(element),
        }
    }

    fn finish(self) -> Result<Element, XmlError> {
        // The library does not report unclosed elements.
        if !self.stack.is_empty() {
            return Err(XmlError::NoRoot);
        }
        self.root.ok_or(XmlError::NoRoot)
    }

    fn parse_start_tag(&mut self, tag: &BytesStart<'_>, offset: u64) -> Result<Element, XmlError> {
        if self.root.is_some() {
            return Err(XmlError::TrailingContent);
        }
        if self.stack.len() >= self.limits.max_depth {
            return Err(XmlError::TooDeep(self.limits.max_depth));
        }
        self.count_node()?;
        let raw = self.raw_attributes(tag, offset)?;
        let mut declarations: Vec<NamespaceBinding> = Vec::new();
        for (name, value) in &raw {
            let prefix = match name.split_once(':') {
                Some(("xmlns", prefix)) if is_ncname(prefix) => prefix,
                None if *name == "xmlns" => "",
                _ => continue,
            };
            if declarations
                .iter()
                .any(|binding| &*binding.prefix == prefix)
            {
                return Err(XmlError::RepeatedAttribute);
            }
            declarations.push(NamespaceBinding::new(prefix, value).ok_or(XmlError::InvalidPrefix)?);
        }
        let declares_namespaces = !declarations.is_empty();
        let parent = self.stack.last().map_or(&self.root_scope, |e| &e.scope);
        let scope = NamespaceScope::nested(parent, declarations);
        if scope.count() > self.limits.max_namespaces {
            return Err(XmlError::TooManyNamespaces(self.limits.max_namespaces));
        }
        Ok(Element {
            name: resolve_name(tag.name().as_ref(), &scope, true, offset)?,
            attributes: resolve_attributes(raw, &scope, offset)?,
            scope,
            declares_namespaces,
            nodes: Vec::new(),
            comments: Vec::new(),
            prolog: self.stack.is_empty().then(|| self.prolog.as_str().into()),
        })
    }

    /// Returns the attributes in source order, with unresolved names and normalized values.
    fn raw_attributes<'t>(
        &self,
        tag: &'t BytesStart<'_>,
        offset: u64,
    ) -> Result<Vec<(&'t str, Cow<'t, str>)>, XmlError> {
        let mut attributes = Vec::new();
        let mut rest = tag.attributes_raw();
        while let Some((name, value, after)) =
            split_attribute(rest).ok_or_else(|| malformed(offset))?
        {
            if attributes.len() >= self.limits.max_attributes {
                return Err(XmlError::TooManyAttributes(self.limits.max_attributes));
            }
            let value = RawAttribute {
                key: RawName(name),
                value: Cow::Borrowed(value),
            };
            let value = value
                .normalized_value(XmlVersion::Explicit1_0)
                .map_err(|_| XmlError::UnknownEntity)?;
            if !is_xml_text(&value) {
                return Err(XmlError::InvalidCharacter);
            }
            attributes.push((name, value));
            rest = after;
        }
        Ok(attributes)
    }
}

type SplitAttribute<'a> = Option<(&'a str, &'a str, &'a str)>;

/// Splits off the first attribute, and returns its name, its value and the remaining text. Returns
/// `Some(None)` at the end, and `None` on a syntax error.
fn split_attribute(text: &str) -> Option<SplitAttribute<'_>> {
    let attribute = text.trim_start_matches(WHITESPACE);
    if attribute.is_empty() {
        return Some(None);
    }
    if attribute.len() == text.len() {
        return None;
    }
    let (name, value) = attribute.split_once('=')?;
    let value = value.trim_start_matches(WHITESPACE);
    let (value, rest) = match value.strip_prefix('"') {
        Some(value) => value.split_once('"')?,
        None => value.strip_prefix('\'')?.split_once('\'')?,
    };
    (!value.contains('<')).then_some(Some((name.trim_end_matches(WHITESPACE), value, rest)))
}

/// Resolves the namespaces of the attributes, and sorts them into canonical order.
fn resolve_attributes(
    raw: Vec<(&str, Cow<'_, str>)>,
    scope: &NamespaceScope,
    offset: u64,
) -> Result<Vec<XmlAttribute>, XmlError> {
    let mut attributes = Vec::new();
    for (name, value) in raw {
        if name == "xmlns" || name.starts_with("xmlns:") {
            continue;
        }
        attributes.push(XmlAttribute {
            name: resolve_name(name, scope, false, offset)?,
            value: value.into(),
        });
    }
    attributes.sort_unstable_by(|a, b| a.name.sort_key().cmp(&b.name.sort_key()));
    let has_duplicate = attributes.windows(2).any(|pair| match pair {
        [a, b] => a.name.sort_key() == b.name.sort_key(),
        _ => false,
    });
    if has_duplicate {
        return Err(XmlError::RepeatedAttribute);
    }
    Ok(attributes)
}

/// The default namespace applies to elements, and not to attributes.
fn resolve_name(
    name: &str,
    scope: &NamespaceScope,
    is_element: bool,
    offset: u64,
) -> Result<QName, XmlError> {
    let (prefix, local) = match name.split_once(':') {
        Some(("", _)) => return Err(malformed(offset)),
        Some(parts) => parts,
        None => ("", name),
    };
    if !is_ncname(local) || !(prefix.is_empty() || is_ncname(prefix)) {
        return Err(malformed(offset));
    }
    let binding = if prefix.is_empty() && !is_element {
        scope.no_namespace()
    } else {
        scope.find(prefix).cloned().ok_or(XmlError::InvalidPrefix)?
    };
    Ok(QName {
        prefix: binding.prefix,
        uri: binding.uri,
        local: local.into(),
    })
}

/// Resolves a predefined entity such as `&amp;`, or a character reference such as `&#38;`.
fn resolve_entity(entity: &BytesRef<'_>) -> Result<Cow<'static, str>, XmlError> {
    if entity.is_char_ref() {
        let character = entity
            .resolve_char_ref()
            .map_err(|_| XmlError::InvalidCharacter)?;
        return character
            .filter(|c| is_xml_char(*c))
            .map(|c| Cow::Owned(c.to_string()))
            .ok_or(XmlError::InvalidCharacter);
    }
    escape::resolve_predefined_entity(entity)
        .map(Cow::Borrowed)
        .ok_or(XmlError::UnknownEntity)
}

fn check_declaration(declaration: &BytesDecl<'_>) -> Result<(), XmlError> {
    let version = declaration.version().is_ok_and(|version| version == "1.0");
    let encoding = match declaration.encoding() {
        None => true,
        Some(encoding) => encoding.is_ok_and(|name| name.eq_ignore_ascii_case("utf-8")),
    };
    if version && encoding {
        Ok(())
    } else {
        Err(XmlError::Encoding)
    }
}
