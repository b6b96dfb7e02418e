//! Limits the length of files and functions.

use crate::source::{BlankMode, Repository, blank, line_of, words};

/// A file with more production lines than this gets a hint, but still passes.
const WARN_FILE_LINES: usize = 400;
const MAX_FILE_LINES: usize = 700;
const MAX_TEST_FILE_LINES: usize = 1_000;
/// Counts the lines between the braces.
const MAX_FUNCTION_LINES: usize = 70;
const MAX_TEST_FUNCTION_LINES: usize = 120;

pub(crate) fn check(repository: &Repository) -> Vec<String> {
    let mut findings = Vec::new();
    let mut functions_seen = 0;
    for file in repository.rust_files() {
        let production = file.is_production();
        let lines = file.production_text().lines().count();
        let limit = if production {
            MAX_FILE_LINES
        } else {
            MAX_TEST_FILE_LINES
        };
        if lines > limit {
            findings.push(format!("{}: {lines} lines, at most {limit}", file.path));
        } else if production && lines > WARN_FILE_LINES {
            eprintln!("{}: {lines} lines; consider splitting it", file.path);
        }
        let last_production_line = if production { lines } else { 0 };
        for (name, line, length) in measure_functions(&file.text) {
            functions_seen += 1;
            let limit = if line <= last_production_line {
                MAX_FUNCTION_LINES
            } else {
                MAX_TEST_FUNCTION_LINES
            };
            if length > limit {
                findings.push(format!(
                    "{}:{line}: fn {name} has {length} lines, at most {limit}",
                    file.path
                ));
            }
        }
    }
    assert!(functions_seen > 0, "no function found");
    findings
}

/// Returns the name, first line and body length of each function with a body.
fn measure_functions(source: &str) -> Vec<(String, usize, usize)> {
    let code = blank(source, BlankMode::CommentsAndStrings);
    let mut functions = Vec::new();
    let mut after_fn = false;
    for (offset, word) in words(&code) {
        if after_fn
            && !word.starts_with(|c: char| c.is_ascii_digit())
            && let Some((open, close)) = find_body(&code, offset + word.len())
        {
            let length = code[open..close].matches('\n').count().saturating_sub(1);
            functions.push((word.to_owned(), line_of(&code, offset), length));
        }
        // A function pointer type, `fn(u8)`, has no name after it.
        let has_name = code[offset + word.len()..].starts_with(char::is_whitespace);
        after_fn = word == "fn" && has_name;
    }
    functions
}

/// Returns the offsets of a function's opening and closing braces.
fn find_body(code: &str, name_end: usize) -> Option<(usize, usize)> {
    let mut nesting = 0i32;
    let mut open = None;
    for (offset, byte) in code.bytes().enumerate().skip(name_end) {
        match (byte, open) {
            (b'(' | b'[', None) => nesting += 1,
            (b')' | b']', None) => nesting -= 1,
            (b';', None) if nesting == 0 => return None,
            (b'{', None) if nesting == 0 => {
                open = Some(offset);
                nesting = 1;
            }
            (b'{', Some(_)) => nesting += 1,
            (b'}', Some(start)) => {
                nesting -= 1;
                if nesting == 0 {
                    return Some((start, offset));
                }
            }
            _ => {}
        }
    }
    None
}

#[test]
fn function_bodies_are_measured_between_their_braces() {
    let source = "trait T { fn none(&self) -> [u8; 3]; }\nfn one(f: fn(u8)) -> u8 {\n    {1}\n}\n";
    assert_eq!(measure_functions(source), [("one".to_owned(), 2, 1)]);
    let long = format!("fn long() {{\n{}}}\n", "    call();\n".repeat(71));
    assert_eq!(measure_functions(&long), [("long".to_owned(), 1, 71)]);
}
