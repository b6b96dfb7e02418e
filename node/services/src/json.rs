//! An Hjson parser that records the line of every value.
//!
//! Apereo CAS reads service definitions as Hjson, which extends JSON with comments, optional
//! commas, unquoted keys and values, single quotes, multiline strings and optional root braces.
//! This parser accepts the same syntax, and limits the size, the nesting and the number of values.
//!
//! As in Apereo CAS, the last of duplicate keys wins. An unquoted string that ends in a comma is
//! rejected, because Hjson would include the comma in the value.

use std::fmt;

/// The maximum size of a definition.
pub const MAX_DEFINITION_BYTES: usize = 256 * 1024;
const MAX_DEPTH: usize = 32;
const MAX_VALUES: usize = 20_000;
const MAX_NUMBER_CHARS: usize = 64;

/// A syntax error and its line.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("line {line}: {message}")]
pub struct JsonError {
    /// 1-based line.
    pub line: u32,
    /// What is wrong and what to do.
    pub message: String,
}

/// A value and the line on which it begins.
#[derive(Debug, Clone, PartialEq)]
pub struct JsonNode {
    /// 1-based line.
    pub line: u32,
    /// The value.
    pub value: JsonValue,
}

/// One JSON value; numbers stay text so that nothing is rounded.
#[derive(Debug, Clone, PartialEq)]
pub enum JsonValue {
    /// `null`
    Null,
    /// `true` or `false`
    Bool(bool),
    /// A number as written.
    Number(String),
    /// A string, unescaped.
    String(String),
    /// A list.
    Array(Vec<JsonNode>),
    /// Keys with their values, in the order of the text.
    Object(Vec<JsonMember>),
}

/// One member of an object.
#[derive(Debug, Clone, PartialEq)]
pub struct JsonMember {
    /// The key.
    pub key: String,
    /// 1-based line of the key.
    pub line: u32,
    /// Its value.
    pub node: JsonNode,
    /// Whether this member replaced an earlier one with the same key.
    pub is_duplicate: bool,
    /// Whether nothing follows the key. YAML allows that, and reads it as `null`.
    pub is_blank: bool,
    /// Whether the value is a YAML list with a dash that is indented too far. YAML joins such an item
    /// to the previous one, and neither matches anything.
    pub has_joined_items: bool,
}

impl JsonValue {
    /// Describes the type of the value, for error messages.
    pub fn kind(&self) -> &'static str {
        match self {
            Self::Null => "null",
            Self::Bool(_) => "a boolean",
            Self::Number(_) => "a number",
            Self::String(_) => "a string",
            Self::Array(_) => "a list",
            Self::Object(_) => "an object",
        }
    }
}

impl fmt::Display for JsonValue {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.kind())
    }
}

/// Parses a document.
///
/// # Errors
/// Fails on a syntax error or an exceeded limit. The message quotes at most a key or one character
/// of the input.
pub fn parse(text: &str) -> Result<JsonNode, JsonError> {
    if text.len() > MAX_DEFINITION_BYTES {
        return Err(JsonError {
            line: 1,
            message: format!("the file is larger than {MAX_DEFINITION_BYTES} bytes"),
        });
    }
    let text = text.strip_prefix('\u{feff}').unwrap_or(text);
    let mut parser = HjsonParser {
        rest: text,
        line: 1,
        value_count: 0,
        column: 0,
    };
    parser.skip_trivia()?;
    let node = parser.parse_document()?;
    parser.skip_trivia()?;
    match parser.peek() {
        None => Ok(node),
        Some(c) => Err(parser.error(format!("{c:?} after the end of the definition"))),
    }
}

struct HjsonParser<'a> {
    rest: &'a str,
    line: u32,
    value_count: usize,
    /// Characters since the line began.
    column: usize,
}

impl<'a> HjsonParser<'a> {
    fn peek(&self) -> Option<char> {
        self.rest.chars().next()
    }

    fn bump(&mut self) -> Option<char> {
        let c = self.rest.chars().next()?;
        self.rest = self.rest.get(c.len_utf8()..).unwrap_or("");
        if c == '\n' {
            self.line = self.line.saturating_add(1);
            self.column = 0;
        } else {
            self.column += 1;
        }
        Some(c)
    }

    fn error(&self, message: impl Into<String>) -> JsonError {
        JsonError {
            line: self.line,
            message: message.into(),
        }
    }

    fn skip_trivia(&mut self) -> Result<(), JsonError> {
        loop {
            if self.rest.starts_with("/*") {
                self.skip_block_comment()?;
            } else if self.rest.starts_with("//") || self.rest.starts_with('#') {
                while self.peek().is_some_and(|c| c != '\n') {
                    self.bump();
                }
            } else if self.peek().is_some_and(char::is_whitespace) {
                self.bump();
            } else {
                return Ok(());
            }
        }
    }

    fn skip_block_comment(&mut self) -> Result<(), JsonError> {
        let open_line = self.line;
        while !self.rest.starts_with("*/") {
            if self.bump().is_none() {
                return Err(JsonError {
                    line: open_line,
                    message: "a comment /* is never closed".into(),
                });
            }
        }
        self.bump();
        self.bump();
        Ok(())
    }

    /// Parses one value, or the members of a root object without braces.
    fn parse_document(&mut self) -> Result<JsonNode, JsonError> {
        let line = self.line;
        let checkpoint = (self.rest, self.line, self.column);
        let is_braceless = !matches!(self.peek(), None | Some('{' | '['))
            && self.parse_key().is_ok()
            && self.skip_trivia().is_ok()
            && self.peek() == Some(':');
        (self.rest, self.line, self.column) = checkpoint;
        if is_braceless {
            self.value_count += 1;
            let value = self.parse_members(None, 0)?;
            return Ok(JsonNode { line, value });
        }
        self.parse_value(0)
    }

    fn parse_value(&mut self, depth: usize) -> Result<JsonNode, JsonError> {
        if depth > MAX_DEPTH {
            return Err(self.error(format!("nested more than {MAX_DEPTH} levels deep")));
        }
        self.value_count += 1;
        if self.value_count > MAX_VALUES {
            return Err(self.error(format!("more than {MAX_VALUES} values")));
        }
        let line = self.line;
        let value = match self.peek() {
            Some('{') => self.parse_object(depth)?,
            Some('[') => self.parse_array(depth)?,
            Some('\'') if self.rest.starts_with("'''") => {
                JsonValue::String(self.parse_multiline()?)
            }
            Some('"' | '\'') => JsonValue::String(self.parse_string()?),
            Some(_) => self.parse_unquoted()?,
            None => return Err(self.error("the text ends where a value is expected")),
        };
        Ok(JsonNode { line, value })
    }

    fn parse_object(&mut self, depth: usize) -> Result<JsonValue, JsonError> {
        let open_line = self.line;
        self.bump();
        self.parse_members(Some(open_line), depth)
    }

    /// Parses members up to the closing brace, or to the end of the input if `open_line` is `None`.
    fn parse_members(
        &mut self,
        open_line: Option<u32>,
        depth: usize,
    ) -> Result<JsonValue, JsonError> {
        let mut members: Vec<JsonMember> = Vec::new();
        loop {
            self.skip_trivia()?;
            match (self.peek(), open_line) {
                (Some('}'), Some(_)) => {
                    self.bump();
                    return Ok(JsonValue::Object(members));
                }
                (None, Some(open_line)) => return Err(self.unclosed_error('{', open_line)),
                (None, None) => return Ok(JsonValue::Object(members)),
                (Some(_), _) => {}
            }
            let line = self.line;
            let key = self.parse_key()?;
            let previous = members.iter().position(|member| member.key == key);
            self.skip_trivia()?;
            if self.peek() != Some(':') {
                return Err(self.error(format!("`:` is missing after the key `{key}`")));
            }
            self.bump();
            self.skip_trivia()?;
            let node = self.parse_value(depth + 1)?;
            let is_duplicate = previous.map(|index| members.remove(index)).is_some();
            members.push(JsonMember {
                key,
                line,
                node,
                is_duplicate,
                is_blank: false,
                has_joined_items: false,
            });
            self.parse_separator('}', '{', open_line)?;
        }
    }

    fn parse_array(&mut self, depth: usize) -> Result<JsonValue, JsonError> {
        let open_line = self.line;
        self.bump();
        let mut items = Vec::new();
        loop {
            self.skip_trivia()?;
            match self.peek() {
                Some(']') => {
                    self.bump();
                    return Ok(JsonValue::Array(items));
                }
                None => return Err(self.unclosed_error('[', open_line)),
                Some(_) => items.push(self.parse_value(depth + 1)?),
            }
            self.parse_separator(']', '[', Some(open_line))?;
        }
    }

    /// Expects a comma, a line break, or the end of the list or object.
    fn parse_separator(
        &mut self,
        close: char,
        open: char,
        open_line: Option<u32>,
    ) -> Result<(), JsonError> {
        let line = self.line;
        self.skip_trivia()?;
        match (self.peek(), open_line) {
            (Some(','), _) => {
                self.bump();
                Ok(())
            }
            (Some(c), Some(_)) if c == close => Ok(()),
            (Some(_), _) if self.line > line => Ok(()),
            (Some(c), _) => Err(self.error(format!("`,` or `{close}` is expected, not {c:?}"))),
            (None, Some(open_line)) => Err(self.unclosed_error(open, open_line)),
            (None, None) => Ok(()),
        }
    }

    fn unclosed_error(&self, open: char, open_line: u32) -> JsonError {
        self.error(format!(
            "the text ends, but `{open}` of line {open_line} is not closed"
        ))
    }

    fn parse_key(&mut self) -> Result<String, JsonError> {
        if matches!(self.peek(), Some('"' | '\'')) {
            return self.parse_string();
        }
        let word = self.take_while(|c| {
            !c.is_whitespace() && !matches!(c, ',' | ':' | '[' | ']' | '{' | '}' | '"' | '\'')
        });
        if word.is_empty() {
            return Err(self.error("a key is expected, in double quotes"));
        }
        Ok(word.to_owned())
    }

    /// Parses a number, `true`, `false` or `null` if it stands alone, and otherwise a string up to
    /// the end of the line.
    fn parse_unquoted(&mut self) -> Result<JsonValue, JsonError> {
        if self
            .peek()
            .is_some_and(|c| matches!(c, ',' | ':' | ']' | '}'))
        {
            return Err(self.error("a value is expected: text goes in double quotes"));
        }
        // Limit the lookahead, or a long line would be rescanned for every value.
        let lookahead: String = self.rest.chars().take(MAX_NUMBER_CHARS).collect();
        let terminators = [",", "]", "}", "#", "//", "/*", "\n"];
        let end = terminators
            .iter()
            .filter_map(|end| lookahead.find(end))
            .min();
        let word = lookahead
            .get(..end.unwrap_or(lookahead.len()))
            .unwrap_or("")
            .trim();
        let after = self.rest.get(word.len()..).unwrap_or("");
        let after = after.trim_start_matches([' ', '\t', '\r']);
        let is_terminated =
            after.is_empty() || terminators.iter().any(|end| after.starts_with(end));
        let scalar = match word {
            "null" => Some(JsonValue::Null),
            "true" => Some(JsonValue::Bool(true)),
            "false" => Some(JsonValue::Bool(false)),
            _ if is_number(word) => Some(JsonValue::Number(word.to_owned())),
            _ => None,
        };
        if let Some(scalar) = scalar.filter(|_| is_terminated) {
            self.advance(word.len());
            return Ok(scalar);
        }
        let text = self.rest.split('\n').next().unwrap_or("").trim();
        if text.ends_with(',') {
            return Err(self.error(
                "text without quotes ends in a comma, which would be part of it: put the text in \
                 double quotes",
            ));
        }
        if text.ends_with(['}', ']']) && !text.contains(['{', '[']) {
            return Err(self.error(
                "text without quotes runs to the end of its line, with the bracket: put the text \
                 in double quotes",
            ));
        }
        self.advance(text.len());
        Ok(JsonValue::String(text.to_owned()))
    }

    fn advance(&mut self, bytes: usize) {
        let (taken, rest) = self.rest.split_at_checked(bytes).unwrap_or((self.rest, ""));
        self.column += taken.chars().count();
        self.rest = rest;
    }

    /// Parses a `'''` string, and strips the indentation of the opening quotes from each line.
    fn parse_multiline(&mut self) -> Result<String, JsonError> {
        let (open_line, indent) = (self.line, self.column);
        self.advance(3);
        let Some((content, rest)) = self.rest.split_once("'''") else {
            return Err(JsonError {
                line: open_line,
                message: "text in three single quotes is never closed".into(),
            });
        };
        let breaks = content.matches('\n').count();
        self.line = self
            .line
            .saturating_add(u32::try_from(breaks).unwrap_or(u32::MAX));
        let last = content.rsplit('\n').next().unwrap_or("");
        let start_column = if breaks == 0 { self.column } else { 0 };
        self.column = start_column + last.chars().count() + 3;
        self.rest = rest;
        let mut lines: Vec<&str> = content
            .split('\n')
            .map(|l| l.trim_end_matches('\r'))
            .collect();
        if lines.len() > 1 && lines.first().is_some_and(|line| line.trim().is_empty()) {
            lines.remove(0);
        }
        if lines.len() > 1 && lines.last().is_some_and(|line| line.trim().is_empty()) {
            lines.pop();
        }
        let dedented = lines.into_iter().enumerate().map(|(index, line)| {
            let blank = line.chars().take_while(|c| c.is_whitespace()).count();
            let cut = if index == 0 && breaks == 0 {
                0
            } else {
                blank.min(indent)
            };
            line.chars().skip(cut).collect::<String>()
        });
        Ok(dedented.collect::<Vec<String>>().join("\n"))
    }

    fn take_while(&mut self, accept: impl Fn(char) -> bool) -> &'a str {
        let end = self.rest.find(|c| !accept(c)).unwrap_or(self.rest.len());
        let word = self.rest.get(..end).unwrap_or("");
        self.advance(end);
        word
    }

    fn parse_string(&mut self) -> Result<String, JsonError> {
        let open_line = self.line;
        let quote = self.bump();
        let mut out = String::new();
        loop {
            match self.bump() {
                None | Some('\n') => {
                    return Err(JsonError {
                        line: open_line,
                        message: "a string is not closed before the end of its line".into(),
                    });
                }
                c if c == quote => return Ok(out),
                Some('\\') => out.push(self.parse_escape()?),
                Some(c) => out.push(c),
            }
        }
    }

    fn parse_escape(&mut self) -> Result<char, JsonError> {
        match self.bump() {
            Some(c @ ('"' | '\'' | '\\' | '/')) => Ok(c),
            Some('b') => Ok('\u{8}'),
            Some('f') => Ok('\u{c}'),
            Some('n') => Ok('\n'),
            Some('r') => Ok('\r'),
            Some('t') => Ok('\t'),
            Some('u') => self.parse_unicode_escape(),
            Some(c) => Err(self.error(format!(
                "`\\{c}` is not an escape of JSON: in a pattern write `\\\\{c}`"
            ))),
            None => Err(self.error("the text ends inside a string")),
        }
    }

    fn parse_unicode_escape(&mut self) -> Result<char, JsonError> {
        let first = self.parse_hex4()?;
        let code = if (0xd800..0xdc00).contains(&first) && self.rest.starts_with("\\u") {
            self.bump();
            self.bump();
            let second = self.parse_hex4()?;
            0x10000 + ((first - 0xd800) << 10) + (second.wrapping_sub(0xdc00) & 0x3ff)
        } else {
            first
        };
        char::from_u32(code).ok_or_else(|| self.error("half of a surrogate pair in a string"))
    }

    fn parse_hex4(&mut self) -> Result<u32, JsonError> {
        let digits = self.rest.get(..4).unwrap_or("");
        let code = u32::from_str_radix(digits, 16)
            .ok()
            .filter(|_| digits.bytes().all(|b| b.is_ascii_hexdigit()))
            .ok_or_else(|| self.error("`\\u` needs four hexadecimal digits"))?;
        self.advance(4);
        Ok(code)
    }
}

pub(super) fn is_number(word: &str) -> bool {
    word.starts_with(|c: char| c.is_ascii_digit() || matches!(c, '-' | '+' | '.'))
        && word.parse::<f64>().is_ok_and(f64::is_finite)
}

#[cfg(test)]
mod tests;
