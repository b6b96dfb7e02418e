//! Parses Apereo CAS's YAML definitions and configuration into the same tree as the JSON parser.
//!
//! A tag such as `!<org.apereo.cas...>` becomes `@class`. Other tags are rejected, and so are
//! aliases, which can expand a small file enormously.

use saphyr_parser::{Event, Parser, ScalarStyle, Span, StrInput, Tag};

use super::json::{self, JsonError, JsonMember, JsonNode, JsonValue, MAX_DEFINITION_BYTES};

const MAX_DEPTH: usize = 32;

/// Returns whether YAML text looks like a service definition.
pub(super) fn is_definition(text: &str) -> bool {
    let has_class = ["!<org.apereo.cas", "!<org.jasig.cas", "@class"]
        .iter()
        .any(|marker| text.contains(marker));

    // A definition with a misspelled `@class` must be refused, or a broader one would take its URLs.
    has_class || (text.contains("RegisteredService") && text.contains("serviceId"))
}

/// Parses exactly one document.
///
/// # Errors
/// Returns the first error and its line.
pub fn parse(text: &str) -> Result<JsonNode, JsonError> {
    if text.len() > MAX_DEFINITION_BYTES {
        let message = format!("the file is larger than {MAX_DEFINITION_BYTES} bytes");
        return Err(syntax_error(1, &message));
    }
    let mut documents = parse_documents(text)?.into_iter();
    let first = documents.next();
    let first = first.ok_or_else(|| syntax_error(1, "the file is empty"))?;
    match documents.next() {
        Some(second) => Err(syntax_error(second.line, "begins a second document")),
        None => Ok(first),
    }
}

/// Parses all documents, without a size limit.
///
/// # Errors
/// Returns the first error and its line.
pub fn parse_documents(text: &str) -> Result<Vec<JsonNode>, JsonError> {
    read_stream(text).map_err(|error| {
        // The parser may report tab indentation as an unrelated error on the previous line.
        let tab = text
            .lines()
            .position(|line| line.trim_start_matches(' ').starts_with('\t'));
        match tab.and_then(|index| u32::try_from(index + 1).ok()) {
            Some(line) if line == error.line || line == error.line + 1 => {
                syntax_error(line, "begins with a tab; YAML allows only spaces")
            }
            _ => error,
        }
    })
}

fn read_stream(text: &str) -> Result<Vec<JsonNode>, JsonError> {
    let lines = u32::try_from(text.lines().count()).unwrap_or(u32::MAX);
    let mut reader = YamlReader {
        parser: Parser::new_from_str(text),
        line_count: lines.max(1),
        is_multiline: false,
        has_joined_items: false,
    };
    let mut documents = Vec::new();
    loop {
        let (event, line) = reader.next_event()?;
        match event {
            Event::StreamEnd => return Ok(documents),
            Event::StreamStart | Event::DocumentStart(_) | Event::DocumentEnd => {}
            event => documents.push(reader.read_node(event, line, 0)?),
        }
    }
}

struct YamlReader<'a> {
    parser: Parser<'a, StrInput<'a>>,
    /// Used to clamp errors that are reported past the end of the input.
    line_count: u32,
    /// Whether the last event extends over several lines.
    is_multiline: bool,
    /// Whether the value of the current member has list items that YAML has joined.
    has_joined_items: bool,
}

fn syntax_error(line: u32, message: &str) -> JsonError {
    JsonError {
        line,
        message: message.to_owned(),
    }
}

fn start_line(span: Span) -> u32 {
    u32::try_from(span.start.line()).unwrap_or(u32::MAX)
}

impl<'a> YamlReader<'a> {
    fn next_event(&mut self) -> Result<(Event<'a>, u32), JsonError> {
        match self.parser.next() {
            Some(Ok((event, span))) => {
                self.is_multiline = span.end.line() > span.start.line();
                Ok((event, start_line(span)))
            }
            Some(Err(error)) => {
                let line = u32::try_from(error.marker().line()).unwrap_or(u32::MAX);
                let message = format!("{}; put text in double quotes", error.info());
                Err(syntax_error(line.clamp(1, self.line_count), &message))
            }
            None => Ok((Event::StreamEnd, self.line_count)),
        }
    }

    /// Reads the value that starts with `event`.
    fn read_node(
        &mut self,
        event: Event<'a>,
        line: u32,
        depth: usize,
    ) -> Result<JsonNode, JsonError> {
        if depth > MAX_DEPTH {
            return Err(syntax_error(line, "is nested too deep"));
        }
        let value = match event {
            Event::Scalar(text, style, _, tag) => {
                let class = class_from_tag(tag.as_deref(), line)?;
                match parse_scalar(&text, style, line)? {
                    // A class tag on its own is an empty object.
                    JsonValue::Null if class.is_some() => build_object(Vec::new(), class, line),
                    value => value,
                }
            }
            Event::SequenceStart(_, tag) => {
                // The class of a list is irrelevant.
                class_from_tag(tag.as_deref(), line)?;
                let mut items = Vec::new();
                loop {
                    match self.next_event()? {
                        (Event::SequenceEnd, _) => break JsonValue::Array(items),
                        (event, line) => {
                            self.has_joined_items |= self.is_multiline
                                && matches!(&event, Event::Scalar(text, ScalarStyle::Plain, ..) if text.contains(" - "));
                            items.push(self.read_node(event, line, depth + 1)?);
                        }
                    }
                }
            }
            Event::MappingStart(_, tag) => {
                let class = class_from_tag(tag.as_deref(), line)?;
                build_object(self.read_members(depth)?, class, line)
            }
            Event::Alias(_) => {
                return Err(syntax_error(
                    line,
                    "uses a YAML alias, which is not supported: repeat the value",
                ));
            }
            _ => return Err(syntax_error(line, "ends too early")),
        };
        Ok(JsonNode { line, value })
    }

    fn read_members(&mut self, depth: usize) -> Result<Vec<JsonMember>, JsonError> {
        let mut members: Vec<JsonMember> = Vec::new();
        loop {
            let (key, line) = match self.next_event()? {
                (Event::MappingEnd, _) => return Ok(members),
                (Event::Scalar(key, _, _, None), line) if key != "<<" => (key.into_owned(), line),
                (_, line) => return Err(syntax_error(line, "is not a plain key")),
            };
            let (event, value_line) = self.next_event()?;
            let is_blank = matches!(&event, Event::Scalar(text, ScalarStyle::Plain, _, None) if text.is_empty());

            let in_outer_member = std::mem::take(&mut self.has_joined_items);
            let node = self.read_node(event, value_line, depth + 1)?;
            let has_joined_items = std::mem::replace(&mut self.has_joined_items, in_outer_member);

            let previous = members.iter().position(|member| member.key == key);
            let is_duplicate = previous.map(|index| members.remove(index)).is_some();
            members.push(JsonMember {
                key,
                line,
                node,
                is_duplicate,
                is_blank,
                has_joined_items,
            });
        }
    }
}

fn class_from_tag(tag: Option<&Tag>, line: u32) -> Result<Option<String>, JsonError> {
    match tag {
        None => Ok(None),
        Some(tag) if tag.handle.is_empty() => Ok(Some(tag.suffix.clone())),
        Some(_) => Err(syntax_error(
            line,
            "has a tag that is not a class such as `!<java.util.HashSet>`",
        )),
    }
}

fn build_object(mut members: Vec<JsonMember>, class: Option<String>, line: u32) -> JsonValue {
    if let Some(class) = class {
        let line = members.first().map_or(line, |member| member.line);
        let value = JsonValue::String(class);
        let class = JsonMember {
            key: "@class".to_owned(),
            line,
            node: JsonNode { line, value },
            is_duplicate: false,
            is_blank: false,
            has_joined_items: false,
        };
        members.insert(0, class);
    }
    JsonValue::Object(members)
}

fn parse_scalar(text: &str, style: ScalarStyle, line: u32) -> Result<JsonValue, JsonError> {
    if style != ScalarStyle::Plain {
        return Ok(JsonValue::String(text.to_owned()));
    }
    let is_octal =
        text.len() > 1 && text.starts_with('0') && text.bytes().all(|b| b.is_ascii_digit());
    if is_octal {
        let message = "has a number with a leading zero, which YAML reads as octal: remove the zero, \
                    or put the number in quotes";
        return Err(syntax_error(line, message));
    }
    Ok(match text {
        "" | "~" | "null" | "Null" | "NULL" => JsonValue::Null,
        "true" | "True" | "TRUE" => JsonValue::Bool(true),
        "false" | "False" | "FALSE" => JsonValue::Bool(false),
        _ if json::is_number(text) => JsonValue::Number(text.to_owned()),
        _ => JsonValue::String(text.to_owned()),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::definition::{DefinitionReport, RegisteredService};

    #[test]
    fn yaml_and_json_definitions_are_equivalent() {
        let yaml = r#"
# Written by Apereo CAS.
--- !<org.apereo.cas.services.CasRegisteredService>
serviceId: "^https://a\\.edu/.*"
name: 'Zoe''s app' # of the library
id: 7
description: No
  quotes
accessStrategy: !<org.apereo.cas.services.DefaultRegisteredServiceAccessStrategy>
  enabled: true
  requiredAttributes: !<java.util.HashMap>
    role: !<java.util.HashSet>
    - "staff"
    - 'lab'
attributeReleasePolicy: !<org.apereo.cas.services.ReturnAllAttributeReleasePolicy> {}
contacts: []
"#;
        let json = r#"{"@class": "org.apereo.cas.services.CasRegisteredService",
            "serviceId": "^https://a\\.edu/.*", "name": "Zoe's app", "id": 7, "description": "No quotes",
            "accessStrategy": {"@class": "org.apereo.cas.services.DefaultRegisteredServiceAccessStrategy",
                "enabled": true, "requiredAttributes": {"@class": "java.util.HashMap",
                    "role": ["staff", "lab"]}},
            "attributeReleasePolicy":
                {"@class": "org.apereo.cas.services.ReturnAllAttributeReleasePolicy"},
            "contacts": []}"#;
        let read = |node: &JsonNode| {
            let mut report = DefinitionReport::default();
            let service = RegisteredService::from_document(node, &mut report);
            let service = service.unwrap_or_else(|| panic!("{report:?}"));
            assert_eq!(report, DefinitionReport::default());
            service.document
        };
        assert_eq!(
            read(&parse(yaml).unwrap()),
            read(&json::parse(json).unwrap())
        );
    }

    #[test]
    fn errors_name_the_line() {
        for (text, line) in [
            ("id: &a 1\nname: *a", 2),
            ("id: 1\n   name: x", 2),
            ("id: 1\nname x", 2),
            ("id: 1\nname: 'x", 2),
            ("id: 1\nname: \"x", 2),
            ("id: 1\n\tname: x", 2),
            ("id: 1\n---\nid: 2", 3),
            ("a: b: c", 1),
            ("a: !b c", 1),
            ("", 1),
        ] {
            let error = parse(text).unwrap_err();
            assert_eq!(error.line, line, "{text}: {error}");
        }
    }

    proptest::proptest! {
        #[test]
        fn never_panics(text in ".{0,200}", noise in "[-:!<>\\[\\]{}\"' #a\n]{0,200}") {
            let _ = parse(&text);
            let _ = parse(&noise);
        }
    }
}
