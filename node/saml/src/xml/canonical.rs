//! Canonical XML, exclusive and inclusive: the bytes that a signature covers.
//!
//! The inclusive form does not inherit attributes such as `xml:lang` from outside the element. A signature that covers such
//! an attribute does not verify.

use super::Element;
use super::characters::{EscapeContext, escape};
use super::element::{Comment, XmlNode};

/// As an inclusive prefix, this selects inclusive canonicalization. It contains a space, so it
/// cannot occur in a `PrefixList`.
pub(crate) const ALL_PREFIXES: &str = "all prefixes";

/// Returns the canonical form of an element, without comments. This cannot fail, so an error can
/// never result in signing an empty string.
///
/// `inclusive` has the prefixes of an `InclusiveNamespaces` list, with `#default` for the default
/// namespace. `excluded` is a direct child to omit, namely the enveloped signature.
pub fn canonicalize(element: &Element, inclusive: &[&str], excluded: Option<&Element>) -> String {
    write(element, inclusive, excluded, false)
}

pub(crate) fn canonicalize_with_comments(
    element: &Element,
    inclusive: &[&str],
    excluded: Option<&Element>,
) -> String {
    write(element, inclusive, excluded, true)
}

fn write(
    element: &Element,
    inclusive: &[&str],
    excluded: Option<&Element>,
    with_comments: bool,
) -> String {
    let mut output = Canonicalizer {
        with_comments,
        text: String::new(),
        rendered: Vec::new(),
        inclusive: inclusive
            .iter()
            .map(|p| if *p == "#default" { "" } else { p })
            .collect(),
        excluded,
    };
    output.write_element(element, true);
    output.text
}

struct Canonicalizer<'a> {
    with_comments: bool,
    text: String,
    /// The prefix and URI of each namespace declaration written on the open elements.
    rendered: Vec<(&'a str, &'a str)>,
    inclusive: Vec<&'a str>,
    excluded: Option<&'a Element>,
}

impl<'a> Canonicalizer<'a> {
    fn write_element(&mut self, element: &'a Element, is_root: bool) {
        let outer_len = self.rendered.len();
        self.write_start_tag(element, is_root);
        let comments = if self.with_comments {
            &element.comments[..]
        } else {
            &[]
        };
        let mut comments = comments.iter().peekable();
        for (index, node) in element.nodes.iter().enumerate() {
            let mut written = 0;
            while let Some(comment) = comments.next_if(|comment| comment.node_index == index) {
                if let XmlNode::Text(text) = node {
                    let before = text.get(written..comment.offset).unwrap_or_default();
                    escape(before, EscapeContext::Text, &mut self.text);
                    written = comment.offset;
                }
                self.write_comment(comment);
            }
            match node {
                XmlNode::Text(text) => {
                    let rest = text.get(written..).unwrap_or_default();
                    escape(rest, EscapeContext::Text, &mut self.text);
                }
                XmlNode::Element(child) => {
                    let skip = is_root && self.excluded.is_some_and(|e| std::ptr::eq(e, child));
                    if !skip {
                        self.write_element(child, false);
                    }
                }
            }
        }
        comments.for_each(|comment| self.write_comment(comment));
        self.text.push_str("</");
        self.write_name(&element.name.prefix, &element.name.local);
        self.text.push('>');
        self.rendered.truncate(outer_len);
    }

    fn write_comment(&mut self, comment: &Comment) {
        self.text.push_str("<!--");
        self.text.push_str(&comment.text);
        self.text.push_str("-->");
    }

    fn write_start_tag(&mut self, element: &'a Element, is_root: bool) {
        self.text.push('<');
        self.write_name(&element.name.prefix, &element.name.local);
        let declarations = self.declarations(element, is_root);
        for (prefix, uri) in &declarations {
            self.text.push_str(" xmlns");
            if !prefix.is_empty() {
                self.text.push(':');
                self.text.push_str(prefix);
            }
            self.write_value(uri);
        }
        self.rendered.extend(declarations);
        for attribute in &element.attributes {
            self.text.push(' ');
            self.write_name(&attribute.name.prefix, &attribute.name.local);
            self.write_value(&attribute.value);
        }
        self.text.push('>');
    }

    /// Returns the namespaces to declare on this element: those that its tag uses, and the
    /// inclusive ones.
    fn declarations(&self, element: &'a Element, is_root: bool) -> Vec<(&'a str, &'a str)> {
        let mut needed: Vec<(&str, &str)> = vec![(&element.name.prefix, &element.name.uri)];
        for attribute in &element.attributes {
            if !attribute.name.prefix.is_empty() {
                needed.push((&attribute.name.prefix, &attribute.name.uri));
            }
        }
        let is_inclusive = self.inclusive.contains(&ALL_PREFIXES);
        if is_root && is_inclusive {
            needed.extend(element.scope.visible().map(|b| (&*b.prefix, &*b.uri)));
        } else if is_root {
            let listed = self.inclusive.iter().filter_map(|p| element.scope.find(p));
            needed.extend(listed.map(|b| (&*b.prefix, &*b.uri)));
        } else if element.declares_namespaces {
            let listed = element.scope.declarations().iter();
            let listed = listed.filter(|b| is_inclusive || self.inclusive.contains(&&*b.prefix));
            needed.extend(listed.map(|b| (&*b.prefix, &*b.uri)));
        }
        needed.retain(|(prefix, uri)| *prefix != "xml" && self.rendered_uri(prefix) != *uri);
        needed.sort_unstable();
        needed.dedup();
        needed
    }

    /// Returns the URI to which the output currently binds the prefix.
    fn rendered_uri(&self, prefix: &str) -> &str {
        let declaration = self.rendered.iter().rev().find(|(p, _)| *p == prefix);
        declaration.map_or("", |(_, uri)| uri)
    }

    fn write_name(&mut self, prefix: &str, local: &str) {
        if !prefix.is_empty() {
            self.text.push_str(prefix);
            self.text.push(':');
        }
        self.text.push_str(local);
    }

    fn write_value(&mut self, value: &str) {
        self.text.push_str("=\"");
        escape(value, EscapeContext::Attribute, &mut self.text);
        self.text.push('"');
    }
}
