//! From text to a tree of elements, within limits.
//!
//! The library splits the text into tags and texts. What it tolerates and XML does not is refused here, so that no other
//! reader can see another document in the same text.

use std::borrow::Cow;
use std::sync::Arc;

use quick_xml::events::attributes::Attribute as RawAttribute;
use quick_xml::events::{BytesDecl, BytesRef, BytesStart, Event};
use quick_xml::name::QName as RawName;
use quick_xml::{Reader, XmlVersion, escape};

use super::characters::{SPACE, is_char, is_ncname, is_text};
use super::element::{Attribute, Comment, Node, QName};
use super::scope::{Binding, Scope};
use super::{Element, Error, Limits, decode};

/// Reads a document in any encoding and returns its root element. Comments never split a text.
///
/// # Errors
///
/// Text that is not well-formed or exceeds a limit, and what messages never need: a DOCTYPE, entities, and processing
/// instructions inside the root.
pub fn read(text: &[u8], limits: &Limits) -> Result<Element, Error> {
    read_in(text, Scope::outermost(), limits)
}

/// Reads a decrypted element, which may use the prefixes of the element that it stood in.
pub(crate) fn read_inside(
    text: &[u8],
    parent: &Element,
    limits: &Limits,
) -> Result<Element, Error> {
    read_in(text, Arc::clone(&parent.scope), limits)
}

fn read_in(text: &[u8], outermost: Arc<Scope>, limits: &Limits) -> Result<Element, Error> {
    if text.len() > limits.bytes {
        return Err(Error::TooLong(limits.bytes));
    }
    let text = &*decode(text)?;
    if !is_text(text) {
        return Err(Error::Character);
    }
    let mut reader = Reader::from_str(text);
    reader.config_mut().check_comments = true;
    let mut tree = Tree::new(outermost, limits);
    loop {
        let start = reader.buffer_position();
        let event = reader
            .read_event()
            .map_err(|_| malformed(reader.error_position()))?;
        if matches!(event, Event::Eof) {
            return tree.finish();
        }
        tree.add(event, start)?;
    }
}

fn malformed(position: u64) -> Error {
    Error::Malformed(usize::try_from(position).unwrap_or(usize::MAX))
}

/// The part of the document that was read so far.
struct Tree<'a> {
    limits: &'a Limits,
    nodes: usize,
    outermost: Arc<Scope>,
    /// The elements whose end is still to come, the root first.
    open: Vec<Element>,
    root: Option<Element>,
    prolog: String,
}

impl<'a> Tree<'a> {
    fn new(outermost: Arc<Scope>, limits: &'a Limits) -> Self {
        Self {
            limits,
            nodes: 0,
            outermost,
            open: Vec::new(),
            root: None,
            prolog: String::new(),
        }
    }

    fn add(&mut self, event: Event<'_>, at: u64) -> Result<(), Error> {
        match event {
            Event::Start(tag) => {
                let element = self.element(&tag, at)?;
                self.open.push(element);
                Ok(())
            }
            Event::Empty(tag) => {
                let element = self.element(&tag, at)?;
                self.close(element);
                Ok(())
            }
            Event::End(_) => {
                let element = self.open.pop().ok_or_else(|| malformed(at))?;
                self.close(element);
                Ok(())
            }
            Event::Text(text) if text.contains("]]>") => Err(malformed(at)),
            Event::Text(text) => self.text(&text.xml10_content()),
            Event::CData(text) if self.open.is_empty() => {
                drop(text);
                Err(self.outside())
            }
            Event::CData(text) => self.text(&text.xml10_content()),
            Event::GeneralRef(entity) if self.open.is_empty() => {
                drop(entity);
                Err(self.outside())
            }
            Event::GeneralRef(entity) => self.text(&resolve(&entity)?),
            Event::Comment(text) => self.comment(&text.xml10_content()),
            Event::Decl(declaration) if at == 0 => check_declaration(&declaration),
            Event::Decl(_) if self.open.is_empty() => Err(self.outside()),
            Event::Decl(_) => Err(malformed(at)),
            Event::PI(text) if self.open.is_empty() && self.root.is_none() => {
                self.instruction(&text);
                Ok(())
            }
            Event::PI(_) => Err(Error::Instruction),
            Event::DocType(_) => Err(Error::Doctype),
            Event::Eof => Ok(()),
        }
    }

    /// Adds text to what the innermost open element has.
    fn text(&mut self, text: &str) -> Result<(), Error> {
        let Some(element) = self.open.last_mut() else {
            let blank = text.chars().all(|c| SPACE.contains(&c));
            return if blank { Ok(()) } else { Err(self.outside()) };
        };
        if text.is_empty() {
            return Ok(());
        }
        if let Some(Node::Text(before)) = element.nodes.last_mut() {
            before.push_str(text);
            return Ok(());
        }
        element.nodes.push(Node::Text(text.to_owned()));
        self.count()
    }

    /// Remembers a comment and its place, for a signature that covers it.
    fn comment(&mut self, text: &str) -> Result<(), Error> {
        let Some(element) = self.open.last_mut() else {
            return Ok(());
        };
        let (node, at) = match element.nodes.last() {
            Some(Node::Text(before)) => (element.nodes.len() - 1, before.len()),
            _ => (element.nodes.len(), 0),
        };
        element.comments.push(Comment {
            node,
            at,
            text: text.into(),
        });
        self.count()
    }

    /// Remembers a processing instruction before the root, such as a style sheet, for a signature that covers it.
    fn instruction(&mut self, text: &str) {
        let (target, data) = text.split_once(SPACE).unwrap_or((text, ""));
        let data = data.trim_start_matches(SPACE);
        let data = data.replace("\r\n", "\n").replace('\r', "\n");
        let space = if data.is_empty() { "" } else { " " };
        self.prolog.extend(["<?", target, space, &data, "?>\n"]);
    }

    fn outside(&self) -> Error {
        match self.root {
            Some(_) => Error::Trailing,
            None => Error::Leading,
        }
    }

    fn count(&mut self) -> Result<(), Error> {
        self.nodes += 1;
        if self.nodes > self.limits.nodes {
            return Err(Error::TooManyNodes(self.limits.nodes));
        }
        Ok(())
    }

    fn close(&mut self, element: Element) {
        match self.open.last_mut() {
            Some(parent) => parent.nodes.push(Node::Element(element)),
            None => self.root = Some(element),
        }
    }

    fn finish(self) -> Result<Element, Error> {
        // The library does not mind an element without its end.
        if !self.open.is_empty() {
            return Err(Error::NoRoot);
        }
        self.root.ok_or(Error::NoRoot)
    }

    fn element(&mut self, tag: &BytesStart<'_>, at: u64) -> Result<Element, Error> {
        if self.root.is_some() {
            return Err(Error::Trailing);
        }
        if self.open.len() >= self.limits.depth {
            return Err(Error::TooDeep(self.limits.depth));
        }
        self.count()?;
        let written = self.attributes(tag, at)?;
        let mut own: Vec<Binding> = Vec::new();
        for (name, value) in &written {
            let prefix = match name.split_once(':') {
                Some(("xmlns", prefix)) if is_ncname(prefix) => prefix,
                None if *name == "xmlns" => "",
                _ => continue,
            };
            if own.iter().any(|binding| &*binding.prefix == prefix) {
                return Err(Error::RepeatedAttribute);
            }
            own.push(Binding::new(prefix, value).ok_or(Error::Prefix)?);
        }
        let declares = !own.is_empty();
        let parent = self.open.last().map_or(&self.outermost, |e| &e.scope);
        let scope = Scope::inner(parent, own);
        if scope.count() > self.limits.namespaces {
            return Err(Error::TooManyNamespaces(self.limits.namespaces));
        }
        Ok(Element {
            name: resolve_name(tag.name().as_ref(), &scope, true, at)?,
            attributes: attributes(written, &scope, at)?,
            scope,
            declares,
            nodes: Vec::new(),
            comments: Vec::new(),
            prolog: self.open.is_empty().then(|| self.prolog.as_str().into()),
        })
    }

    /// The attributes as they are written, with normalised values.
    fn attributes<'t>(
        &self,
        tag: &'t BytesStart<'_>,
        at: u64,
    ) -> Result<Vec<(&'t str, Cow<'t, str>)>, Error> {
        let mut found = Vec::new();
        let mut rest = tag.attributes_raw();
        while let Some((name, value, after)) = split_attribute(rest).ok_or_else(|| malformed(at))? {
            if found.len() >= self.limits.attributes {
                return Err(Error::TooManyAttributes(self.limits.attributes));
            }
            let value = RawAttribute {
                key: RawName(name),
                value: Cow::Borrowed(value),
            };
            let value = value
                .normalized_value(XmlVersion::Explicit1_0)
                .map_err(|_| Error::Entity)?;
            if !is_text(&value) {
                return Err(Error::Character);
            }
            found.push((name, value));
            rest = after;
        }
        Ok(found)
    }
}

type Split<'a> = Option<(&'a str, &'a str, &'a str)>;

/// Takes the first attribute off: its name, its value and what follows. The outer `None` is a mistake, the inner one
/// the end.
fn split_attribute(text: &str) -> Option<Split<'_>> {
    let attribute = text.trim_start_matches(SPACE);
    if attribute.is_empty() {
        return Some(None);
    }
    if attribute.len() == text.len() {
        return None;
    }
    let (name, value) = attribute.split_once('=')?;
    let value = value.trim_start_matches(SPACE);
    let (value, rest) = match value.strip_prefix('"') {
        Some(value) => value.split_once('"')?,
        None => value.strip_prefix('\'')?.split_once('\'')?,
    };
    (!value.contains('<')).then_some(Some((name.trim_end_matches(SPACE), value, rest)))
}

/// Finds the namespaces of the attributes and puts them into canonical order.
fn attributes(
    written: Vec<(&str, Cow<'_, str>)>,
    scope: &Scope,
    at: u64,
) -> Result<Vec<Attribute>, Error> {
    let mut found = Vec::new();
    for (name, value) in written {
        if name == "xmlns" || name.starts_with("xmlns:") {
            continue;
        }
        found.push(Attribute {
            name: resolve_name(name, scope, false, at)?,
            value: value.into(),
        });
    }
    found.sort_unstable_by(|a, b| a.name.order().cmp(&b.name.order()));
    let repeated = found.windows(2).any(|pair| match pair {
        [a, b] => a.name.order() == b.name.order(),
        _ => false,
    });
    if repeated {
        return Err(Error::RepeatedAttribute);
    }
    Ok(found)
}

/// The default namespace applies to elements, and not to attributes.
fn resolve_name(name: &str, scope: &Scope, element: bool, at: u64) -> Result<QName, Error> {
    let (prefix, local) = match name.split_once(':') {
        Some(("", _)) => return Err(malformed(at)),
        Some(parts) => parts,
        None => ("", name),
    };
    if !is_ncname(local) || !(prefix.is_empty() || is_ncname(prefix)) {
        return Err(malformed(at));
    }
    let binding = if prefix.is_empty() && !element {
        scope.none()
    } else {
        scope.find(prefix).cloned().ok_or(Error::Prefix)?
    };
    Ok(QName {
        prefix: binding.prefix,
        uri: binding.uri,
        local: local.into(),
    })
}

/// The text of `&amp;`, `&#38;` and the like.
fn resolve(entity: &BytesRef<'_>) -> Result<Cow<'static, str>, Error> {
    if entity.is_char_ref() {
        let character = entity.resolve_char_ref().map_err(|_| Error::Character)?;
        return character
            .filter(|c| is_char(*c))
            .map(|c| Cow::Owned(c.to_string()))
            .ok_or(Error::Character);
    }
    escape::resolve_predefined_entity(entity)
        .map(Cow::Borrowed)
        .ok_or(Error::Entity)
}

fn check_declaration(declaration: &BytesDecl<'_>) -> Result<(), Error> {
    let version = declaration.version().is_ok_and(|version| version == "1.0");
    let encoding = match declaration.encoding() {
        None => true,
        Some(encoding) => encoding.is_ok_and(|name| name.eq_ignore_ascii_case("utf-8")),
    };
    if version && encoding {
        Ok(())
    } else {
        Err(Error::Encoding)
    }
}
