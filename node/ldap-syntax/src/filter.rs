//! Search filters with placeholders, parsed once with the configuration (RFC 4515).
//!
//! A name is inserted as a value and never as text, so no character in it has a special meaning, and nothing has to
//! be escaped.

use crate::ber::{OCTETS, SEQUENCE, Writer};

/// Deepest nesting of filters.
const DEPTH_MAX: usize = 16;

/// The values for the placeholders of a filter.
#[derive(Debug, Clone, Copy, Default)]
pub struct Values<'a> {
    /// For `{user}`.
    pub user: &'a str,
    /// For `{dn}`.
    pub dn: &'a str,
}

/// A filter with placeholders.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Template(Node);

#[derive(Debug, Clone, PartialEq, Eq)]
enum Node {
    /// Tag and parts: and, or, not.
    Set(u8, Vec<Self>),
    /// Tag, attribute and value.
    Compare(u8, String, Text),
    Present(String),
    /// Attribute, and the texts before, between and after the asterisks.
    Parts(String, Vec<Text>),
    Rule {
        rule: Option<String>,
        attribute: Option<String>,
        value: Text,
        with_dn: bool,
    },
}

type Text = Vec<Piece>;

#[derive(Debug, Clone, PartialEq, Eq)]
enum Piece {
    Bytes(Vec<u8>),
    User,
    Dn,
}

impl Template {
    /// Parses a filter. `{user}` (also `{0}` and `%u`) stands for the name that a person typed, `{dn}` for an
    /// entry.
    ///
    /// # Errors
    /// What is wrong with the filter.
    pub fn parse(text: &str) -> Result<Self, String> {
        let text = text.trim();
        // A single comparison may lack its parentheses.
        let whole = if text.starts_with('(') {
            text.to_owned()
        } else {
            format!("({text})")
        };
        let mut parser = Parser(&whole);
        let node = parser.node(0)?;
        match parser.0.trim() {
            "" => Ok(Self(node)),
            rest => Err(format!("unexpected {rest:?} after the end of the filter")),
        }
    }

    /// Matches every entry.
    pub fn everything() -> Self {
        Self::present("objectClass")
    }

    /// Matches every entry with this attribute.
    pub fn present(attribute: &str) -> Self {
        Self(Node::Present(attribute.to_owned()))
    }

    /// Matches when `attribute` has one of these values.
    pub fn any_of(attribute: &str, values: impl Iterator<Item = Vec<u8>>) -> Self {
        let equal = |value| Node::Compare(0xa3, attribute.to_owned(), vec![Piece::Bytes(value)]);
        Self(Node::Set(0xa1, values.map(equal).collect()))
    }

    /// Whether the filter contains a user name.
    pub fn has_user(&self) -> bool {
        self.0.has(&Piece::User)
    }

    /// The attributes of which one must be the typed name; `None` when the filter finds names in another way.
    pub fn named_by(&self) -> Option<Vec<&str>> {
        let mut names = Vec::new();
        self.0.named_by(&mut names).then_some(names)
    }

    /// Whether the filter contains the DN of an entry.
    pub fn has_dn(&self) -> bool {
        self.0.has(&Piece::Dn)
    }

    pub fn write(&self, out: &mut Writer, values: &Values<'_>) {
        self.0.write(out, values);
    }
}

impl Node {
    fn has(&self, piece: &Piece) -> bool {
        match self {
            Self::Set(_, nodes) => nodes.iter().any(|node| node.has(piece)),
            Self::Compare(_, _, value) | Self::Rule { value, .. } => value.contains(piece),
            Self::Parts(_, parts) => parts.iter().any(|part| part.contains(piece)),
            Self::Present(_) => false,
        }
    }

    fn named_by<'a>(&'a self, names: &mut Vec<&'a str>) -> bool {
        match self {
            Self::Set(0xa0 | 0xa1, nodes) => nodes.iter().all(|node| node.named_by(names)),
            Self::Compare(0xa3, attribute, value) if *value == [Piece::User] => {
                names.push(attribute);
                true
            }
            other => !other.has(&Piece::User),
        }
    }

    fn write(&self, out: &mut Writer, values: &Values<'_>) {
        let text = |text: &Text| {
            let pieces = text.iter().map(|piece| match piece {
                Piece::Bytes(bytes) => bytes.as_slice(),
                Piece::User => values.user.as_bytes(),
                Piece::Dn => values.dn.as_bytes(),
            });
            pieces.collect::<Vec<_>>().concat()
        };
        match self {
            Self::Set(tag, nodes) => out.nested(*tag, |out| {
                nodes.iter().for_each(|node| node.write(out, values));
            }),
            Self::Compare(tag, attribute, value) => out.nested(*tag, |out| {
                out.put(OCTETS, attribute.as_bytes());
                out.put(OCTETS, &text(value));
            }),
            Self::Present(attribute) => out.put(0x87, attribute.as_bytes()),
            Self::Parts(attribute, parts) => out.nested(0xa4, |out| {
                out.put(OCTETS, attribute.as_bytes());
                out.nested(SEQUENCE, |out| {
                    let last = parts.len().saturating_sub(1);
                    for (place, part) in parts.iter().enumerate().filter(|(_, p)| !p.is_empty()) {
                        let tag = match place {
                            0 => 0x80,
                            _ if place == last => 0x82,
                            _ => 0x81,
                        };
                        out.put(tag, &text(part));
                    }
                });
            }),
            Self::Rule {
                rule,
                attribute,
                value,
                with_dn,
            } => out.nested(0xa9, |out| {
                if let Some(rule) = rule {
                    out.put(0x81, rule.as_bytes());
                }
                if let Some(attribute) = attribute {
                    out.put(0x82, attribute.as_bytes());
                }
                out.put(0x83, &text(value));
                if *with_dn {
                    out.put(0x84, &[0xff]);
                }
            }),
        }
    }
}

struct Parser<'a>(&'a str);

impl Parser<'_> {
    fn node(&mut self, depth: usize) -> Result<Node, String> {
        if depth > DEPTH_MAX {
            return Err(format!("filters are nested more than {DEPTH_MAX} deep"));
        }
        let rest = self.0.trim_start();
        let Some(rest) = rest.strip_prefix('(') else {
            return Err("a `(` is missing".to_owned());
        };
        let rest = rest.trim_start();
        let tag = match rest.bytes().next() {
            Some(b'&') => 0xa0,
            Some(b'|') => 0xa1,
            Some(b'!') => 0xa2,
            _ => {
                let end = rest.find(')').ok_or("a `)` is missing")?;
                let (inside, after) = rest.split_at(end);
                self.0 = after.get(1..).unwrap_or_default();
                return item(inside);
            }
        };
        self.0 = rest.get(1..).unwrap_or_default();
        let mut nodes = Vec::new();
        loop {
            self.0 = self.0.trim_start();
            if let Some(after) = self.0.strip_prefix(')') {
                self.0 = after;
                break;
            }
            nodes.push(self.node(depth + 1)?);
        }
        if nodes.is_empty() || (tag == 0xa2 && nodes.len() != 1) {
            return Err("`&` and `|` need at least one filter, and `!` exactly one".to_owned());
        }
        Ok(Node::Set(tag, nodes))
    }
}

fn item(text: &str) -> Result<Node, String> {
    let wrong = || format!("{text:?} is not a comparison such as uid={{user}}");
    let (left, value) = text.split_once('=').ok_or_else(wrong)?;
    let is_name = |name: &str| {
        let symbol = |c: char| c.is_ascii_alphanumeric() || "-.;_".contains(c);
        !name.is_empty() && name.chars().all(symbol)
    };
    if let Some(left) = left.strip_suffix(':') {
        let mut parts = left.split(':');
        let attribute = parts.next().filter(|name| !name.is_empty());
        let (mut rule, mut with_dn) = (None, false);
        for part in parts {
            if part.eq_ignore_ascii_case("dn") {
                with_dn = true;
            } else {
                rule = Some(part);
            }
        }
        if !attribute.into_iter().chain(rule).all(is_name) {
            return Err(wrong());
        }
        return Ok(Node::Rule {
            rule: rule.map(str::to_owned),
            attribute: attribute.map(str::to_owned),
            value: value_of(value)?,
            with_dn,
        });
    }
    let (tag, name) = match left.as_bytes().last() {
        Some(b'>') => (0xa5, left.trim_end_matches('>')),
        Some(b'<') => (0xa6, left.trim_end_matches('<')),
        Some(b'~') => (0xa8, left.trim_end_matches('~')),
        _ => (0xa3, left),
    };
    let name = name.trim();
    if !is_name(name) {
        return Err(wrong());
    }
    if tag == 0xa3 && value == "*" {
        return Ok(Node::Present(name.to_owned()));
    }
    if tag == 0xa3 && value.contains('*') {
        let parts = value.split('*').map(value_of).collect::<Result<_, _>>()?;
        return Ok(Node::Parts(name.to_owned(), parts));
    }
    Ok(Node::Compare(tag, name.to_owned(), value_of(value)?))
}

fn value_of(text: &str) -> Result<Text, String> {
    const PLACES: [(&str, Piece); 5] = [
        ("{user}", Piece::User),
        ("{0}", Piece::User),
        ("%u", Piece::User),
        ("%s", Piece::User),
        ("{dn}", Piece::Dn),
    ];
    let mut pieces = Vec::new();
    let mut bytes = Vec::new();
    let mut rest = text;
    while let Some(next) = rest.chars().next() {
        let place = PLACES.iter().find(|(mark, _)| rest.starts_with(mark));
        if let Some((mark, piece)) = place {
            if !bytes.is_empty() {
                pieces.push(Piece::Bytes(std::mem::take(&mut bytes)));
            }
            pieces.push(piece.clone());
            rest = rest.get(mark.len()..).unwrap_or_default();
        } else if next == '\\' {
            let digits = rest
                .get(1..3)
                .and_then(|two| u8::from_str_radix(two, 16).ok());
            bytes.push(digits.ok_or("`\\` must be followed by two hexadecimal digits")?);
            rest = rest.get(3..).unwrap_or_default();
        } else if next == '{' {
            return Err(format!(
                "{rest:?}: the only placeholders are {{user}} and {{dn}}"
            ));
        } else {
            let (letter, after) = rest.split_at(next.len_utf8());
            bytes.extend_from_slice(letter.as_bytes());
            rest = after;
        }
    }
    if !bytes.is_empty() {
        pieces.push(Piece::Bytes(bytes));
    }
    Ok(pieces)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn written(filter: &str, user: &str) -> Vec<u8> {
        let mut out = Writer::with_room(64);
        let values = Values { user, dn: "cn=x" };
        Template::parse(filter).unwrap().write(&mut out, &values);
        out.finish().to_vec()
    }

    #[test]
    fn a_name_is_a_value_whatever_is_in_it() {
        let equal = |value: &[u8]| {
            let mut out = Writer::with_room(64);
            out.nested(0xa3, |out| {
                out.put(OCTETS, b"uid");
                out.put(OCTETS, value);
            });
            out.finish().to_vec()
        };
        for name in ["ada", "*", "ada)(uid=*", "a\\2a", "{dn}", "\0"] {
            assert_eq!(
                written("(uid={user})", name),
                equal(name.as_bytes()),
                "{name}"
            );
            assert_eq!(written("uid=%u", name), equal(name.as_bytes()), "{name}");
        }
        assert_eq!(written(r"(uid=a\2a\29)", ""), equal(b"a*)"));
    }

    #[test]
    fn every_kind_of_filter_is_read() {
        for (filter, tag) in [
            ("(&(objectClass=person)(|(uid={user})(mail={user})))", 0xa0),
            ("(!(uid=a))", 0xa2),
            ("(cn=*)", 0x87),
            ("(cn=a*b*c)", 0xa4),
            ("(cn=*{user}*)", 0xa4),
            ("(age>=7)", 0xa5),
            ("(age<=7)", 0xa6),
            ("(cn~=a)", 0xa8),
            ("(member:1.2.840.113556.1.4.1941:={dn})", 0xa9),
            ("(:dn:2.4.6.8.10:=x)", 0xa9),
        ] {
            assert_eq!(written(filter, "x").first(), Some(&tag), "{filter}");
        }
        for bad in [
            "",
            "(uid=a",
            "(uid)",
            "(&)",
            "(!(a=b)(c=d))",
            "(a=b))",
            "(a={x})",
            r"(a=\2)",
            "((a=b))",
            "(ä=b)",
        ] {
            assert!(Template::parse(bad).is_err(), "{bad}");
        }
        assert!(Template::parse(&format!("{}(a=b){}", "(!".repeat(99), ")".repeat(99))).is_err());
    }

    proptest::proptest! {
        #[test]
        fn no_filter_panics(text in "[(&|!)a=*{}\\\\:<>~ü0-9]{0,40}") {
            let _ = Template::parse(&text);
        }
    }
}
