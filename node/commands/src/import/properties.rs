//! Parses Java's `.properties` format, with Spring's placeholders and relaxed names.
//!
//! Any text is accepted, within size limits. As in Java, the last value of a repeated name wins.
//! Placeholders are resolved only within the file.

use std::collections::BTreeMap;

use super::values::ValueError;
use castor_util::text::{TextDecodeError, decode};

const MAX_PLACEHOLDER_DEPTH: usize = 8;
/// The limit on placeholder expansions for one value.
const MAX_EXPANSIONS: usize = 1000;
/// The size limit after placeholders are resolved.
const MAX_VALUE_BYTES: usize = 64 * 1024;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Property {
    /// 1-based line on which it begins.
    pub(super) line: usize,
    /// The name as written.
    pub(super) name: String,
    /// The value as written, escapes resolved.
    pub(super) value: String,
}

/// A property that appears again later in the file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct OverriddenProperty {
    pub(super) property: Property,
    /// The line that replaces it.
    pub(super) by_line: usize,
}

impl Property {
    /// Returns the name as Spring compares it, so that `maxTimeToLive` equals `max-time-to-live`.
    pub(super) fn canonical(&self) -> String {
        canonical(&self.name)
    }
}

/// Lowercases a name and removes hyphens and underscores.
pub(super) fn canonical(name: &str) -> String {
    let kept = name.chars().filter(|c| !matches!(c, '-' | '_'));
    kept.flat_map(char::to_lowercase).collect()
}

/// Decodes a file. If it has no BOM and is not UTF-8, it is read as Latin-1, the format's original
/// encoding.
///
/// # Errors
///
/// Fails like [`decode`] if a byte is not a Latin-1 character, or if other lines are UTF-8.
pub(super) fn decode_text(bytes: &[u8]) -> Result<String, TextDecodeError> {
    let mut lines = bytes.split(|byte| *byte == b'\n');
    match decode(bytes) {
        Err(TextDecodeError::NotUtf8 { .. })
            if !bytes.iter().any(|byte| (0x80..0xa0).contains(byte))
                && !lines.any(|line| !line.is_ascii() && std::str::from_utf8(line).is_ok()) =>
        {
            Ok(bytes.iter().map(|b| char::from(*b)).collect())
        }
        result => result,
    }
}

/// Returns the properties in file order.
pub(super) fn parse(text: &str) -> Vec<Property> {
    let properties = logical_lines(text).into_iter().map(|(line, logical)| {
        let (name, value) = parse_line(&logical);
        Property { line, name, value }
    });
    properties
        .filter(|property| !property.name.is_empty())
        .collect()
}

/// Returns the effective properties in order of first appearance, and those that a later line
/// overrides.
pub(super) fn deduplicate(properties: Vec<Property>) -> (Vec<Property>, Vec<OverriddenProperty>) {
    let mut effective: Vec<Property> = Vec::new();
    let mut overridden = Vec::new();
    let mut indexes: BTreeMap<String, usize> = BTreeMap::new();
    for property in properties {
        match indexes
            .get(&property.canonical())
            .and_then(|index| effective.get_mut(*index))
        {
            Some(existing) => {
                let by_line = property.line;
                let property = std::mem::replace(existing, property);
                overridden.push(OverriddenProperty { property, by_line });
            }
            None => {
                indexes.insert(property.canonical(), effective.len());
                effective.push(property);
            }
        }
    }
    (effective, overridden)
}

/// Joins continued lines, and drops comments and empty lines.
fn logical_lines(text: &str) -> Vec<(usize, String)> {
    let mut lines = Vec::new();
    let mut pending: Option<(usize, String)> = None;
    let text = text.replace("\r\n", "\n");
    for (index, natural) in text.split(['\n', '\r']).enumerate() {
        let natural = natural.trim_start_matches([' ', '\t', '\u{c}']);
        let (number, mut logical) = match pending.take() {
            Some(partial) => partial,
            None if natural.is_empty() || natural.starts_with(['#', '!']) => continue,
            None => (index + 1, String::new()),
        };
        let backslashes = natural.bytes().rev().take_while(|b| *b == b'\\').count();
        if backslashes % 2 == 1 {
            logical.push_str(natural.strip_suffix('\\').unwrap_or(natural));
            pending = Some((number, logical));
        } else {
            logical.push_str(natural);
            lines.push((number, logical));
        }
    }
    lines.extend(pending);
    lines
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum DetectedFormat {
    Properties,
    Yaml,
    /// No name has a value.
    Unrecognized,
}

/// Guesses the format. Parsing cannot detect it, because any text is a valid properties file.
pub(super) fn detect_format(text: &str) -> DetectedFormat {
    let (mut has_yaml_parent, mut has_pair) = (false, false);
    for (_, line) in logical_lines(text) {
        let (name, separator, value) = split_raw_line(&line);
        match separator {
            Some('=') if !name.is_empty() => return DetectedFormat::Properties,
            // In YAML, this is the key of a nested block.
            Some(':') if value.is_empty() => has_yaml_parent = true,
            _ => {}
        }
        has_pair |= !name.is_empty() && (separator.is_some() || !value.is_empty());
    }
    match (has_yaml_parent, has_pair) {
        (true, _) => DetectedFormat::Yaml,
        (false, true) => DetectedFormat::Properties,
        (false, false) => DetectedFormat::Unrecognized,
    }
}

/// Returns the unescaped name and value.
fn parse_line(line: &str) -> (String, String) {
    let (name, _, value) = split_raw_line(line);
    (unescape(name), unescape(value))
}

/// Splits a line into name, separator and value, without unescaping. Whitespace alone also
/// separates.
fn split_raw_line(line: &str) -> (&str, Option<char>, &str) {
    let mut escaped = false;
    let end = line.find(|c: char| {
        let is_end = !escaped && matches!(c, '=' | ':' | ' ' | '\t' | '\u{c}');
        escaped = c == '\\' && !escaped;
        is_end
    });
    let (name, rest) = line
        .split_at_checked(end.unwrap_or(line.len()))
        .unwrap_or((line, ""));
    let blanks = [' ', '\t', '\u{c}'];
    let rest = rest.trim_start_matches(blanks);
    let separator = rest.chars().next().filter(|c| matches!(c, '=' | ':'));
    let rest = rest.strip_prefix(['=', ':']).unwrap_or(rest);
    (name, separator, rest.trim_start_matches(blanks))
}

fn unescape(text: &str) -> String {
    let mut out = String::with_capacity(text.len());
    let mut units: Vec<u16> = Vec::new();
    let mut chars = text.chars();
    while let Some(c) = chars.next() {
        if c != '\\' {
            flush_utf16(&mut units, &mut out);
            out.push(c);
            continue;
        }
        let escape = chars.next();
        if escape == Some('u') {
            let hex: String = chars.as_str().chars().take(4).collect();
            let is_hex = hex.len() == 4 && hex.bytes().all(|b| b.is_ascii_hexdigit());
            if let (true, Ok(unit)) = (is_hex, u16::from_str_radix(&hex, 16)) {
                // Buffer the unit, because it may be half of a surrogate pair.
                units.push(unit);
                chars = chars.as_str().get(4..).unwrap_or_default().chars();
                continue;
            }
        }
        flush_utf16(&mut units, &mut out);
        match escape {
            Some('t') => out.push('\t'),
            Some('n') => out.push('\n'),
            Some('r') => out.push('\r'),
            Some('f') => out.push('\u{c}'),
            Some(other) => out.push(other),
            None => {}
        }
    }
    flush_utf16(&mut units, &mut out);
    out
}

fn flush_utf16(units: &mut Vec<u16>, out: &mut String) {
    let decoded = char::decode_utf16(units.drain(..));
    out.extend(decoded.map(|c| c.unwrap_or(char::REPLACEMENT_CHARACTER)));
}

/// The values that placeholders can use.
pub(super) struct Placeholders<'a>(BTreeMap<String, &'a str>);

impl<'a> Placeholders<'a> {
    pub(super) fn new(properties: &'a [Property]) -> Self {
        let pairs = properties.iter().map(|p| (p.canonical(), p.value.as_str()));
        Self(pairs.collect())
    }

    /// Expands `${name}` and `${name:default}` in a value.
    ///
    /// # Errors
    ///
    /// Fails if a placeholder is unclosed or not defined in the file, or if a limit is exceeded.
    pub(super) fn resolve(&self, value: &str) -> Result<String, ValueError> {
        let mut budget = MAX_EXPANSIONS;
        let text = self.expand(value, MAX_PLACEHOLDER_DEPTH, &mut budget)?;
        Ok(text.trim().to_owned())
    }

    fn expand(&self, value: &str, depth: usize, budget: &mut usize) -> Result<String, ValueError> {
        let mut out = String::new();
        let mut rest = value;
        while let Some((before, after)) = rest.split_once("${") {
            let (Some(depth), Some(remaining)) = (depth.checked_sub(1), budget.checked_sub(1))
            else {
                return Err(ValueError::PlaceholderLimit);
            };
            *budget = remaining;
            out.push_str(before);
            let end = find_closing_brace(after).ok_or(ValueError::UnclosedPlaceholder)?;
            let inner = after.get(..end).unwrap_or_default();
            rest = after.get(end + 1..).unwrap_or_default();
            let (name, default) = match inner.split_once(':') {
                Some((name, default)) => (name, Some(default)),
                None => (inner, None),
            };
            let replacement = self.0.get(&canonical(name)).copied().or(default);
            let replacement =
                replacement.ok_or_else(|| ValueError::UndefinedPlaceholder(name.to_owned()))?;
            out.push_str(&self.expand(replacement, depth, budget)?);
            if out.len() > MAX_VALUE_BYTES {
                return Err(ValueError::TooLong);
            }
        }
        out.push_str(rest);
        Ok(out)
    }
}

fn find_closing_brace(text: &str) -> Option<usize> {
    let mut depth = 0_usize;
    for (index, c) in text.char_indices() {
        match c {
            '{' => depth += 1,
            '}' if depth == 0 => return Some(index),
            '}' => depth -= 1,
            _ => {}
        }
    }
    None
}
