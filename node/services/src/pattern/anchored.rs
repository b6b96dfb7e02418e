//! Patterns that begin with literal text, as those of service URLs do, and must cover a whole text.
//!
//! The literal beginning is compared directly; only the rest needs a regular expression. This keeps
//! each of a thousand patterns cheap: an automaton has a state for every character of a host name, and
//! those of a thousand patterns do not fit into the processor's caches.

use std::collections::HashMap;
use std::sync::{LazyLock, Mutex, PoisonError};

use regex::Regex;
use regex_syntax::hir::{Hir, HirKind, Look};

/// Most tails that are kept.
const MAX_CACHED_TAILS: usize = 64;

/// Compiled tails. Most patterns have one of a few, such as `.*`, and compiling takes far longer than copying.
static TAIL_CACHE: LazyLock<Mutex<HashMap<String, Regex>>> = LazyLock::new(Mutex::default);

/// A pattern that must cover the whole text, in upper or lower case.
#[derive(Debug, Clone)]
pub(super) struct AnchoredRegex {
    /// ASCII, in small letters.
    head: String,
    /// Covers the rest.
    tail: Regex,
}

impl AnchoredRegex {
    /// Compiles a pattern in the syntax of the linear engine.
    pub(super) fn compile(pattern: &str, size_limit: usize) -> Result<Self, regex::Error> {
        if let Some((head, rest)) = split_head(pattern)
            && let Ok(tail) = compile_tail(&rest, size_limit)
        {
            return Ok(Self { head, tail });
        }
        Ok(Self {
            head: String::new(),
            tail: compile_full(pattern, true, size_limit)?,
        })
    }

    /// Whether it covers a text.
    pub(super) fn is_match(&self, text: &str) -> bool {
        self.strip_head(text)
            .is_some_and(|rest| self.tail.is_match(rest))
    }

    /// The text of the whole match and of each group, when the pattern covers the text. There are
    /// no groups in the literal beginning.
    pub(super) fn groups(&self, text: &str) -> Option<Vec<Option<String>>> {
        let captures = self.tail.captures(self.strip_head(text)?)?;
        let groups = captures.iter().skip(1);
        let texts = groups.map(|group| group.map(|group| group.as_str().to_owned()));
        Some(
            std::iter::once(Some(text.to_owned()))
                .chain(texts)
                .collect(),
        )
    }

    /// The number of groups, including the whole match.
    pub(super) fn groups_len(&self) -> usize {
        self.tail.captures_len()
    }

    fn strip_head<'t>(&self, text: &'t str) -> Option<&'t str> {
        let (head, rest) = text.split_at_checked(self.head.len())?;
        head.eq_ignore_ascii_case(&self.head).then_some(rest)
    }
}

fn compile_full(
    pattern: &str,
    ignore_case: bool,
    size_limit: usize,
) -> Result<Regex, regex::Error> {
    regex::RegexBuilder::new(&format!(r"\A(?:{pattern})\z"))
        .case_insensitive(ignore_case)
        .size_limit(size_limit)
        .build()
}

/// The tail of a pattern, which already contains both cases.
fn compile_tail(pattern: &str, size_limit: usize) -> Result<Regex, regex::Error> {
    let tails = || TAIL_CACHE.lock().unwrap_or_else(PoisonError::into_inner);
    if let Some(cached) = tails().get(pattern) {
        return Ok(cached.clone());
    }
    let compiled = compile_full(pattern, false, size_limit)?;
    let mut tails = tails();
    if tails.len() >= MAX_CACHED_TAILS {
        tails.clear();
    }
    tails.insert(pattern.to_owned(), compiled.clone());
    Ok(compiled)
}

/// The literal beginning and a pattern for the rest; `None` when splitting gains nothing, or the
/// rest looks at the text before it.
fn split_head(pattern: &str) -> Option<(String, String)> {
    let hir = regex_syntax::ParserBuilder::new()
        .case_insensitive(true)
        .build()
        .parse(pattern)
        .ok()?;
    let HirKind::Concat(parts) = hir.kind() else {
        return None;
    };
    let mut head = String::new();
    let mut rest = parts.iter().peekable();
    while let Some(part) = rest.peek() {
        match part.kind() {
            HirKind::Look(Look::Start) if head.is_empty() => {}
            _ => match as_caseless_literal(part) {
                Some(literal) => head.push_str(&literal),
                None => break,
            },
        }
        rest.next();
    }
    let rest = Hir::concat(rest.cloned().collect());
    let assertions = rest.properties().look_set();
    let is_independent =
        assertions.is_empty() || (assertions.len() == 1 && assertions.contains(Look::End));
    (!head.is_empty() && is_independent).then(|| (head, rest.to_string()))
}

/// The text that a part matches, in either case: ASCII without letters, or both cases of a letter.
fn as_caseless_literal(part: &Hir) -> Option<String> {
    match part.kind() {
        HirKind::Literal(literal) => {
            let text = std::str::from_utf8(&literal.0).ok()?;
            let caseless = |c: char| c.is_ascii() && !c.is_ascii_alphabetic();
            text.chars().all(caseless).then(|| text.to_owned())
        }
        HirKind::Class(regex_syntax::hir::Class::Unicode(class)) => {
            let mut members = class.iter().flat_map(|range| range.start()..=range.end());
            let letter = members.next().filter(char::is_ascii_uppercase)?;
            let lower = letter.to_ascii_lowercase();
            // The two characters beyond ASCII that fold to `s` and `k` were excluded earlier.
            let folds = |c: char| c == lower || matches!(c, '\u{17f}' | '\u{212a}');
            let only_case_variants = class.ranges().len() <= 3 && members.all(folds);
            let has_lower = class.iter().any(|r| r.start() <= lower && lower <= r.end());
            (only_case_variants && has_lower).then(|| lower.to_string())
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn head_is_longest_literal_prefix() {
        for (pattern, head) in [
            (r"^https://Ask\.example\.edu/.*", "https://ask.example.edu/"),
            (r"^https?://a\.edu", "http"),
            (r"x(y|z)", "x"),
            (r"abc", "abc"),
            (r"a(?-i)b", "a"),
            (r"aé.*", "a"),
            (r"a\bb", ""),
            (r"a|b", ""),
            (r"[ab]c", ""),
            (r"[Aé]c", ""),
            (r"a^b", ""),
            (r"", ""),
        ] {
            let anchored = AnchoredRegex::compile(pattern, 1 << 20).unwrap();
            assert_eq!(anchored.head, head, "{pattern}");
        }
    }

    #[test]
    fn head_does_not_shift_group_numbers() {
        let anchored = AnchoredRegex::compile(r"ab(c)(d)?(?<e>e.*)", 1 << 20).unwrap();
        assert_eq!(anchored.head, "ab");
        assert_eq!(anchored.groups_len(), 4);
        let groups = anchored.groups("ABcEf").unwrap();
        let texts: Vec<Option<&str>> = groups.iter().map(Option::as_deref).collect();
        assert_eq!(texts, [Some("ABcEf"), Some("c"), None, Some("Ef")]);
        assert_eq!(anchored.groups("xbce"), None);
    }
}
