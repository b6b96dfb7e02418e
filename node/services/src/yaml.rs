//! Reads YAML, with the same result as the JSON reader: definitions as Apereo CAS writes them, and its configuration.
//!
//! Classes are tags: `!<org.apereo.cas...>` is `@class`. Other tags, and aliases, which can make a small file huge, are refused
//! with their line.

use saphyr_parser::{Event, Parser, ScalarStyle, Span, StrInput, Tag};

use super::json::{self, JsonError, Member, Node, TEXT_MAX, Value};

const DEPTH_MAX: usize = 32;

/// Whether a text is a definition and not some other YAML file.
pub(super) fn is_definition(text: &str) -> bool {
    ["!<org.apereo.cas", "!<org.jasig.cas", "@class"]
        .iter()
        .any(|mark| text.contains(mark))
}

/// Reads a text with one document.
///
/// # Errors
/// Names the line and the mistake.
pub fn parse(text: &str) -> Result<Node, JsonError> {
    if text.len() > TEXT_MAX {
        let says = format!("the file is larger than {TEXT_MAX} bytes");
        return Err(wrong(1, &says));
    }
    let mut documents = documents(text)?.into_iter();
    let first = documents.next();
    let first = first.ok_or_else(|| wrong(1, "the file is empty"))?;
    match documents.next() {
        Some(second) => Err(wrong(second.line, "begins a second document")),
        None => Ok(first),
    }
}

/// Reads all documents of a text, however long it is.
///
/// # Errors
/// Names the line and the mistake.
pub fn documents(text: &str) -> Result<Vec<Node>, JsonError> {
    read(text).map_err(|error| {
        // The parser notices a tab only at what it makes of the line before.
        let tab = text
            .lines()
            .position(|line| line.trim_start_matches(' ').starts_with('\t'));
        match tab.and_then(|at| u32::try_from(at + 1).ok()) {
            Some(line) if line == error.line || line == error.line + 1 => {
                wrong(line, "begins with a tab; YAML allows only spaces")
            }
            _ => error,
        }
    })
}

fn read(text: &str) -> Result<Vec<Node>, JsonError> {
    let lines = u32::try_from(text.lines().count()).unwrap_or(u32::MAX);
    let mut reader = Reader {
        parser: Parser::new_from_str(text),
        lines: lines.max(1),
    };
    let mut documents = Vec::new();
    loop {
        let (event, line) = reader.next()?;
        match event {
            Event::StreamEnd => return Ok(documents),
            Event::StreamStart | Event::DocumentStart(_) | Event::DocumentEnd => {}
            event => documents.push(reader.node((event, line), 0)?),
        }
    }
}

struct Reader<'a> {
    parser: Parser<'a, StrInput<'a>>,
    /// An error may be found only behind the last one.
    lines: u32,
}

fn wrong(line: u32, says: &str) -> JsonError {
    JsonError {
        line,
        says: says.to_owned(),
    }
}

fn line_of(span: Span) -> u32 {
    u32::try_from(span.start.line()).unwrap_or(u32::MAX)
}

impl<'a> Reader<'a> {
    fn next(&mut self) -> Result<(Event<'a>, u32), JsonError> {
        match self.parser.next() {
            Some(Ok((event, span))) => Ok((event, line_of(span))),
            Some(Err(error)) => {
                let line = u32::try_from(error.marker().line()).unwrap_or(u32::MAX);
                let says = format!("{}; put text in double quotes", error.info());
                Err(wrong(line.clamp(1, self.lines), &says))
            }
            None => Ok((Event::StreamEnd, self.lines)),
        }
    }

    /// The value that begins with this event.
    fn node(&mut self, (event, line): (Event<'a>, u32), depth: usize) -> Result<Node, JsonError> {
        if depth > DEPTH_MAX {
            return Err(wrong(line, "is nested too deep"));
        }
        let value = match event {
            Event::Scalar(text, style, _, tag) => {
                let class = class_of(tag.as_deref(), line)?;
                match scalar(&text, style, line)? {
                    // Nothing but a class is an object without members.
                    Value::Null if class.is_some() => object(Vec::new(), class, line),
                    value => value,
                }
            }
            Event::SequenceStart(_, tag) => {
                // The class of a list says nothing that matters.
                class_of(tag.as_deref(), line)?;
                let mut items = Vec::new();
                loop {
                    match self.next()? {
                        (Event::SequenceEnd, _) => break Value::Array(items),
                        item => items.push(self.node(item, depth + 1)?),
                    }
                }
            }
            Event::MappingStart(_, tag) => {
                let class = class_of(tag.as_deref(), line)?;
                object(self.members(depth)?, class, line)
            }
            Event::Alias(_) => {
                return Err(wrong(
                    line,
                    "uses a YAML alias, which is not supported: repeat the value",
                ));
            }
            _ => return Err(wrong(line, "ends too early")),
        };
        Ok(Node { line, value })
    }

    fn members(&mut self, depth: usize) -> Result<Vec<Member>, JsonError> {
        let mut members: Vec<Member> = Vec::new();
        loop {
            let (key, line) = match self.next()? {
                (Event::MappingEnd, _) => return Ok(members),
                (Event::Scalar(key, _, _, None), line) if key != "<<" => (key.into_owned(), line),
                (_, line) => return Err(wrong(line, "is not a plain key")),
            };
            let value = self.next()?;
            let node = self.node(value, depth + 1)?;
            let before = members.iter().position(|member| member.key == key);
            let again = before.map(|at| members.remove(at)).is_some();
            members.push(Member {
                key,
                line,
                node,
                again,
            });
        }
    }
}

/// The class that a tag names.
fn class_of(tag: Option<&Tag>, line: u32) -> Result<Option<String>, JsonError> {
    match tag {
        None => Ok(None),
        Some(tag) if tag.handle.is_empty() => Ok(Some(tag.suffix.clone())),
        Some(_) => Err(wrong(
            line,
            "has a tag that is not a class such as `!<java.util.HashSet>`",
        )),
    }
}

fn object(mut members: Vec<Member>, class: Option<String>, line: u32) -> Value {
    if let Some(class) = class {
        let line = members.first().map_or(line, |member| member.line);
        let value = Value::String(class);
        let class = Member {
            key: "@class".to_owned(),
            line,
            node: Node { line, value },
            again: false,
        };
        members.insert(0, class);
    }
    Value::Object(members)
}

fn scalar(text: &str, style: ScalarStyle, line: u32) -> Result<Value, JsonError> {
    if style != ScalarStyle::Plain {
        return Ok(Value::String(text.to_owned()));
    }
    let is_octal =
        text.len() > 1 && text.starts_with('0') && text.bytes().all(|b| b.is_ascii_digit());
    if is_octal {
        let says = "has a number with a leading zero, which YAML reads as octal: remove the zero, \
                    or put the number in quotes";
        return Err(wrong(line, says));
    }
    Ok(match text {
        "" | "~" | "null" | "Null" | "NULL" => Value::Null,
        "true" | "True" | "TRUE" => Value::Bool(true),
        "false" | "False" | "FALSE" => Value::Bool(false),
        _ if json::is_number(text) => Value::Number(text.to_owned()),
        _ => Value::String(text.to_owned()),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::definition::{RegisteredService, Report};

    #[test]
    fn a_definition_is_the_same_as_in_json() {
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
        let read = |node: &Node| {
            let mut report = Report::default();
            let service = RegisteredService::of_document(node, &mut report);
            let service = service.unwrap_or_else(|| panic!("{report:?}"));
            assert_eq!(report, Report::default());
            service.document
        };
        assert_eq!(
            read(&parse(yaml).unwrap()),
            read(&json::parse(json).unwrap())
        );
    }

    #[test]
    fn what_is_not_read_is_refused_with_its_line() {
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
