//! The character classes and escaping rules of XML 1.0.

pub(super) const WHITESPACE: [char; 4] = [' ', '\t', '\n', '\r'];

/// XML 1.0, production 2.
pub(super) fn is_xml_char(c: char) -> bool {
    matches!(c, '\t' | '\n' | '\r' | ' '..='\u{FFFD}' | '\u{10000}'..)
}

pub(super) fn is_xml_text(text: &str) -> bool {
    text.chars().all(is_xml_char)
}

/// Returns whether this is a name without a colon, as prefixes and local names must be.
pub(super) fn is_ncname(name: &str) -> bool {
    let mut chars = name.chars();
    chars.next().is_some_and(is_name_start)
        && chars.all(|c| is_name_start(c) || is_name_continuation(c))
}

/// Returns whether this consists of name characters. IDs should be names, but some products begin
/// them with a digit.
pub(crate) fn is_name_token(id: &str) -> bool {
    !id.is_empty()
        && id
            .chars()
            .all(|c| is_name_start(c) || is_name_continuation(c))
}

/// XML 1.0, production 4 without the colon.
fn is_name_start(c: char) -> bool {
    matches!(c,
        'A'..='Z' | '_' | 'a'..='z' | '\u{C0}'..='\u{D6}' | '\u{D8}'..='\u{F6}' | '\u{F8}'..='\u{2FF}'
        | '\u{370}'..='\u{37D}' | '\u{37F}'..='\u{1FFF}' | '\u{200C}'..='\u{200D}'
        | '\u{2070}'..='\u{218F}' | '\u{2C00}'..='\u{2FEF}' | '\u{3001}'..='\u{D7FF}'
        | '\u{F900}'..='\u{FDCF}' | '\u{FDF0}'..='\u{FFFD}' | '\u{10000}'..='\u{EFFFF}')
}

/// The characters that production 4a adds to production 4.
fn is_name_continuation(c: char) -> bool {
    matches!(c, '-' | '.' | '0'..='9' | '\u{B7}' | '\u{300}'..='\u{36F}' | '\u{203F}'..='\u{2040}')
}

/// Parses an XML boolean. Case is ignored, because Python and .NET capitalize it.
pub(crate) fn parse_bool(text: &str) -> Option<bool> {
    let equals = |literal: &str| text.trim_matches(WHITESPACE).eq_ignore_ascii_case(literal);
    match (
        equals("true") || equals("1"),
        equals("false") || equals("0"),
    ) {
        (true, _) => Some(true),
        (_, true) => Some(false),
        _ => None,
    }
}

/// Canonical XML escapes different characters in attribute values and in text.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum EscapeContext {
    Text,
    Attribute,
}

/// Appends the canonical form of a text. A character that XML cannot contain becomes U+FFFD.
pub(super) fn escape(text: &str, context: EscapeContext, output: &mut String) {
    // Most text needs no escaping, and this check is several times faster than the search below.
    if text.bytes().all(is_plain) {
        output.push_str(text);
        return;
    }
    let in_attribute = context == EscapeContext::Attribute;
    let mut rest = text;
    while let Some(at) = rest.find(|c| needs_escape(c, in_attribute)) {
        let (plain, special) = rest.split_at(at);
        output.push_str(plain);
        let mut special = special.chars();
        output.push_str(match special.next() {
            Some('&') => "&amp;",
            Some('<') => "&lt;",
            Some('>') => "&gt;",
            Some('"') => "&quot;",
            Some('\t') => "&#x9;",
            Some('\n') => "&#xA;",
            Some('\r') => "&#xD;",
            _ => "\u{FFFD}",
        });
        rest = special.as_str();
    }
    output.push_str(rest);
}

fn is_plain(byte: u8) -> bool {
    matches!(byte, b' '..=b'~') && !matches!(byte, b'&' | b'<' | b'>' | b'"')
}

fn needs_escape(c: char, in_attribute: bool) -> bool {
    match c {
        '&' | '<' | '\r' => true,
        '>' => !in_attribute,
        '"' | '\t' | '\n' => in_attribute,
        _ => !is_xml_char(c),
    }
}

/// Collapses white space and truncates a text for display.
pub(crate) fn to_single_line(text: &str, max_chars: usize) -> String {
    let words: Vec<&str> = text.split_whitespace().collect();
    let mut line = words.join(" ");
    if let Some((end, _)) = line.char_indices().nth(max_chars) {
        line.replace_range(end.., "…");
    }
    line
}
