//! Canonical XML, exclusive and inclusive: the bytes that a signature covers.
//!
//! The inclusive form does not inherit attributes such as `xml:lang` from outside the element. A signature that covers such
//! an attribute does not verify.

use super::Element;
use super::characters::{Escape, escape};
use super::element::{Comment, Node};

/// Among the inclusive prefixes, this selects the inclusive form. It has a blank, so no `PrefixList` can contain it.
pub(crate) const ALL_PREFIXES: &str = "all prefixes";

/// The canonical text of an element and everything in it but comments. It cannot fail, so there is never an empty text to
/// sign.
///
/// `inclusive` has the prefixes of an `InclusiveNamespaces` list, `#default` for the default namespace. `left_out` is
/// a direct child that does not count: the signature over this element.
pub fn canonical(element: &Element, inclusive: &[&str], left_out: Option<&Element>) -> String {
    write(element, inclusive, left_out, false)
}

/// The same with comments.
pub(crate) fn canonical_with_comments(
    element: &Element,
    inclusive: &[&str],
    left_out: Option<&Element>,
) -> String {
    write(element, inclusive, left_out, true)
}

fn write(
    element: &Element,
    inclusive: &[&str],
    left_out: Option<&Element>,
    comments: bool,
) -> String {
    let mut output = Output {
        comments,
        text: String::new(),
        rendered: Vec::new(),
        inclusive: inclusive
            .iter()
            .map(|p| if *p == "#default" { "" } else { p })
            .collect(),
        left_out,
    };
    output.element(element, true);
    output.text
}

struct Output<'a> {
    comments: bool,
    text: String,
    /// Prefixes and URIs of the declarations that are written around the current place.
    rendered: Vec<(&'a str, &'a str)>,
    inclusive: Vec<&'a str>,
    left_out: Option<&'a Element>,
}

impl<'a> Output<'a> {
    fn element(&mut self, element: &'a Element, outermost: bool) {
        let around = self.rendered.len();
        self.open_tag(element, outermost);
        let comments = if self.comments {
            &element.comments[..]
        } else {
            &[]
        };
        let mut comments = comments.iter().peekable();
        for (number, node) in element.nodes.iter().enumerate() {
            let mut written = 0;
            while let Some(comment) = comments.next_if(|comment| comment.node == number) {
                if let Node::Text(text) = node {
                    let before = text.get(written..comment.at).unwrap_or_default();
                    escape(before, Escape::Text, &mut self.text);
                    written = comment.at;
                }
                self.comment(comment);
            }
            match node {
                Node::Text(text) => {
                    let rest = text.get(written..).unwrap_or_default();
                    escape(rest, Escape::Text, &mut self.text);
                }
                Node::Element(child) => {
                    let skip = outermost && self.left_out.is_some_and(|e| std::ptr::eq(e, child));
                    if !skip {
                        self.element(child, false);
                    }
                }
            }
        }
        comments.for_each(|comment| self.comment(comment));
        self.text.push_str("</");
        self.name(&element.name.prefix, &element.name.local);
        self.text.push('>');
        self.rendered.truncate(around);
    }

    fn comment(&mut self, comment: &Comment) {
        self.text.push_str("<!--");
        self.text.push_str(&comment.text);
        self.text.push_str("-->");
    }

    fn open_tag(&mut self, element: &'a Element, outermost: bool) {
        self.text.push('<');
        self.name(&element.name.prefix, &element.name.local);
        let declarations = self.declarations(element, outermost);
        for (prefix, uri) in &declarations {
            self.text.push_str(" xmlns");
            if !prefix.is_empty() {
                self.text.push(':');
                self.text.push_str(prefix);
            }
            self.value(uri);
        }
        self.rendered.extend(declarations);
        for attribute in &element.attributes {
            self.text.push(' ');
            self.name(&attribute.name.prefix, &attribute.name.local);
            self.value(&attribute.value);
        }
        self.text.push('>');
    }

    /// What must be declared here: the namespaces that the tag itself uses, and those of the list.
    fn declarations(&self, element: &'a Element, outermost: bool) -> Vec<(&'a str, &'a str)> {
        let mut needed: Vec<(&str, &str)> = vec![(&element.name.prefix, &element.name.uri)];
        for attribute in &element.attributes {
            if !attribute.name.prefix.is_empty() {
                needed.push((&attribute.name.prefix, &attribute.name.uri));
            }
        }
        let is_inclusive = self.inclusive.contains(&ALL_PREFIXES);
        if outermost && is_inclusive {
            needed.extend(element.scope.visible().map(|b| (&*b.prefix, &*b.uri)));
        } else if outermost {
            let listed = self.inclusive.iter().filter_map(|p| element.scope.find(p));
            needed.extend(listed.map(|b| (&*b.prefix, &*b.uri)));
        } else if element.declares {
            let listed = element.scope.own().iter();
            let listed = listed.filter(|b| is_inclusive || self.inclusive.contains(&&*b.prefix));
            needed.extend(listed.map(|b| (&*b.prefix, &*b.uri)));
        }
        needed.retain(|(prefix, uri)| *prefix != "xml" && self.current(prefix) != *uri);
        needed.sort_unstable();
        needed.dedup();
        needed
    }

    /// What a reader of the text takes the prefix for at the current place.
    fn current(&self, prefix: &str) -> &str {
        let found = self.rendered.iter().rev().find(|(p, _)| *p == prefix);
        found.map_or("", |(_, uri)| uri)
    }

    fn name(&mut self, prefix: &str, local: &str) {
        if !prefix.is_empty() {
            self.text.push_str(prefix);
            self.text.push(':');
        }
        self.text.push_str(local);
    }

    fn value(&mut self, value: &str) {
        self.text.push_str("=\"");
        escape(value, Escape::Value, &mut self.text);
        self.text.push('"');
    }
}
