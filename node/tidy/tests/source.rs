//! Reads the text files of the repository, and blanks out comments and strings in Rust source.
//!
//! Blanking preserves line numbers. This is not a full lexer: it recognizes only the tokens that
//! can contain a brace.

use std::fs;
use std::ops::Range;
use std::path::{Path, PathBuf};

/// One text file of the repository.
pub(crate) struct SourceFile {
    /// Path from the root, with forward slashes.
    pub(crate) path: String,
    pub(crate) text: String,
}

impl SourceFile {
    /// Returns whether the file is production code, rather than a test, benchmark or example.
    pub(crate) fn is_production(&self) -> bool {
        let test_file = self.path.ends_with("/tests.rs");
        self.path.contains("/src/") && !self.path.contains("/tests/") && !test_file
    }

    /// Returns the text before the unit tests.
    pub(crate) fn production_text(&self) -> &str {
        let tests = ["\n#[cfg(test)]", "\n#[cfg(all(test,"];
        let end = tests
            .iter()
            .filter_map(|marker| self.text.find(marker))
            .min();
        end.map_or(&self.text, |end| &self.text[..=end])
    }
}

/// All text files of the working tree, without build output.
pub(crate) struct Repository {
    root: PathBuf,
    files: Vec<SourceFile>,
}

const SKIPPED_DIRECTORIES: [&str; 4] = ["target", ".git", "castor-demo", "node_modules"];
const TEXT_EXTENSIONS: [&str; 14] = [
    "rs", "md", "toml", "yml", "yaml", "html", "css", "conf", "cfg", "py", "json", "txt", "svg",
    "j2",
];

impl Repository {
    /// Reads the tree this test was compiled in.
    pub(crate) fn open() -> Self {
        let root = Path::new(env!("CARGO_MANIFEST_DIR"))
            .ancestors()
            .nth(2)
            .expect("the crate is in the workspace")
            .to_path_buf();
        let mut files = Vec::new();
        walk(&root, &root, &mut files);
        files.sort_by(|a, b| a.path.cmp(&b.path));
        assert!(
            files.iter().any(|f| f.path == "node/tidy/tests/source.rs"),
            "the directory walk must find this file"
        );
        Self { root, files }
    }

    /// Returns the files that match `predicate`. Panics if there are none.
    pub(crate) fn files(&self, predicate: impl Fn(&SourceFile) -> bool) -> Vec<&SourceFile> {
        let matching: Vec<&SourceFile> = self.files.iter().filter(|f| predicate(f)).collect();
        assert!(!matching.is_empty(), "no file matches this check");
        matching
    }

    pub(crate) fn rust_files(&self) -> Vec<&SourceFile> {
        self.files(|f| f.path.ends_with(".rs"))
    }

    pub(crate) fn get(&self, path: &str) -> Option<&SourceFile> {
        self.files.iter().find(|f| f.path == path)
    }

    pub(crate) fn write(&self, path: &str, text: &str) {
        fs::write(self.root.join(path), text).expect("a writable file");
    }

    /// Returns whether any file or directory exists at `path`.
    pub(crate) fn exists(&self, path: &str) -> bool {
        self.root.join(path).exists()
    }
}

fn walk(root: &Path, directory: &Path, files: &mut Vec<SourceFile>) {
    let entries = fs::read_dir(directory).expect("a readable directory");
    for entry in entries {
        let path = entry.expect("a readable directory entry").path();
        let name = path
            .file_name()
            .unwrap_or_default()
            .to_string_lossy()
            .into_owned();
        if path.is_dir() {
            if !SKIPPED_DIRECTORIES.contains(&name.as_str()) {
                walk(root, &path, files);
            }
            continue;
        }
        let extension = path
            .extension()
            .unwrap_or_default()
            .to_string_lossy()
            .into_owned();
        let folder = directory.file_name().unwrap_or_default();
        let script = [".ci", "scripts", "package"]
            .iter()
            .any(|scripts| folder == *scripts)
            || name == "Makefile";
        if !script && !TEXT_EXTENSIONS.contains(&extension.as_str()) {
            continue;
        }
        let relative = path.strip_prefix(root).expect("a path below the root");
        let path_text = relative.to_string_lossy().replace('\\', "/");
        match fs::read_to_string(&path) {
            Ok(text) => files.push(SourceFile {
                path: path_text,
                text,
            }),
            Err(error) => panic!("{path_text}: not readable as UTF-8 text: {error}"),
        }
    }
}

/// What `blank` replaces.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum BlankMode {
    Comments,
    CommentsAndStrings,
}

/// Replaces comments, and optionally strings, with spaces. Newlines are kept.
pub(crate) fn blank(source: &str, mode: BlankMode) -> String {
    let bytes = source.as_bytes();
    let mut out = bytes.to_vec();
    let mut offset = 0;
    while offset < bytes.len() {
        let (end, hidden) = scan_token(bytes, offset, mode);
        if hidden {
            for byte in &mut out[offset..end] {
                if *byte != b'\n' {
                    *byte = b' ';
                }
            }
        }
        offset = end;
    }
    String::from_utf8(out).expect("whole characters are blanked or kept")
}

/// Returns the range and text of each non-raw string literal, with continued lines joined.
pub(crate) fn string_literals(source: &str) -> impl Iterator<Item = (Range<usize>, String)> {
    let mut offset = 0;
    std::iter::from_fn(move || {
        while offset < source.len() {
            let start = offset;
            offset = scan_token(source.as_bytes(), start, BlankMode::Comments).0;
            if source.as_bytes()[start] == b'"' {
                let lines = source[start + 1..offset - 1].split("\\\n");
                let text: String = lines.map(str::trim_start).collect();
                return Some((start..offset, text.replace("\\\"", "\"")));
            }
        }
        None
    })
}

/// Returns the end of the token at `offset`, and whether to blank it.
fn scan_token(bytes: &[u8], offset: usize, mode: BlankMode) -> (usize, bool) {
    let rest = &bytes[offset..];
    if rest.starts_with(b"//") {
        let end = rest.iter().position(|b| *b == b'\n').unwrap_or(rest.len());
        return (offset + end, true);
    }
    if rest.starts_with(b"/*") {
        return (block_comment_end(bytes, offset), true);
    }
    let strings = mode == BlankMode::CommentsAndStrings;
    let in_word = offset > 0 && is_word(bytes[offset - 1]);
    if !in_word && let Some(end) = raw_string_end(bytes, offset) {
        return (end, strings);
    }
    match rest[0] {
        b'"' => (string_end(bytes, offset), strings),
        b'\'' => match char_end(bytes, offset) {
            Some(end) => (end, strings),
            None => (offset + 1, false),
        },
        _ => (offset + 1, false),
    }
}

fn is_word(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || byte == b'_'
}

fn block_comment_end(bytes: &[u8], start: usize) -> usize {
    let mut depth = 0usize;
    let mut offset = start;
    while offset < bytes.len() {
        if bytes[offset..].starts_with(b"/*") {
            depth += 1;
            offset += 2;
        } else if bytes[offset..].starts_with(b"*/") {
            depth -= 1;
            offset += 2;
            if depth == 0 {
                return offset;
            }
        } else {
            offset += 1;
        }
    }
    bytes.len()
}

fn raw_string_end(bytes: &[u8], start: usize) -> Option<usize> {
    let mut offset = start;
    if matches!(bytes.get(offset), Some(b'b' | b'c')) {
        offset += 1;
    }
    if bytes.get(offset) != Some(&b'r') {
        return None;
    }
    offset += 1;
    let hashes = bytes[offset..].iter().take_while(|b| **b == b'#').count();
    offset += hashes;
    if bytes.get(offset) != Some(&b'"') {
        return None;
    }
    let mut closing = vec![b'"'];
    closing.resize(hashes + 1, b'#');
    let body = &bytes[offset + 1..];
    let length = body.windows(closing.len()).position(|w| w == closing)?;
    Some(offset + 1 + length + closing.len())
}

fn string_end(bytes: &[u8], start: usize) -> usize {
    let mut offset = start + 1;
    while offset < bytes.len() {
        match bytes[offset] {
            b'\\' => offset += 2,
            b'"' => return offset + 1,
            _ => offset += 1,
        }
    }
    bytes.len()
}

/// Returns the end of a character literal, or `None` if the quote starts a lifetime.
fn char_end(bytes: &[u8], start: usize) -> Option<usize> {
    if bytes.get(start + 1) == Some(&b'\\') {
        let close = bytes[start + 3..].iter().position(|b| *b == b'\'')?;
        return Some(start + 3 + close + 1);
    }
    let text = std::str::from_utf8(&bytes[start + 1..]).ok()?;
    let width = text.chars().next()?.len_utf8();
    (bytes.get(start + 1 + width) == Some(&b'\'')).then_some(start + width + 2)
}

/// Returns the 1-based line of a byte offset.
pub(crate) fn line_of(text: &str, offset: usize) -> usize {
    text[..offset].matches('\n').count() + 1
}

/// Returns the identifiers and keywords of blanked source, with their offsets.
pub(crate) fn words(code: &str) -> impl Iterator<Item = (usize, &str)> {
    let bytes = code.as_bytes();
    let mut offset = 0;
    std::iter::from_fn(move || {
        while offset < bytes.len() && !is_word(bytes[offset]) {
            offset += 1;
        }
        let start = offset;
        while offset < bytes.len() && is_word(bytes[offset]) {
            offset += 1;
        }
        (start < offset).then(|| (start, &code[start..offset]))
    })
}

#[test]
fn blanking_removes_braces_in_comments_and_literals() {
    let source = "a /* { /* { */ */ \"}\\\"{\" r#\"{\"# '{' b'\\'' 'x: &'a str // {\nfn b() {}";
    let code = blank(source, BlankMode::CommentsAndStrings);
    assert_eq!(code.matches('{').count(), 1, "{code}");
    assert_eq!(code.lines().count(), 2);
    assert!(blank(source, BlankMode::Comments).contains("r#\"{\"#"));
    assert_eq!(
        words("mod a;").map(|(_, w)| w).collect::<Vec<_>>(),
        ["mod", "a"]
    );
}
