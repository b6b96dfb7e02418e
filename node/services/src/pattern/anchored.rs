//! A fast path for full-match patterns with a literal prefix, as service URL patterns usually have.
//!
//! The prefix (the head) is compared directly, and only the tail needs a regular expression. An
//! automaton has a state for every character of a host name, so those of a thousand whole patterns
//! would not fit in the CPU caches.

use std::collections::HashMap;
use std::sync::{LazyLock, Mutex, PoisonError};

use regex::Regex;
use regex_syntax::hir::{Hir, HirKind, Look};

const MAX_CACHED_TAILS: usize = 64;

/// Most patterns share one of a few tails, such as `.*`, and cloning is far cheaper than compiling.
static TAIL_CACHE: LazyLock<Mutex<HashMap<String, Regex>>> = LazyLock::new(Mutex::default);

/// A case-insensitive pattern that must match the whole input.
#[derive(Debug, Clone)]
pub(super) struct AnchoredRegex {
    /// Lowercase ASCII.
    head: String,
    /// Matches everything after the head.
    tail: Regex,
}

impl AnchoredRegex {
    /// Compiles a pattern in `regex` syntax.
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

    pub(super) fn is_match(&self, text: &str) -> bool {
        self.strip_head(text)
            .is_some_and(|rest| self.tail.is_match(rest))
    }

    /// Returns the whole match and the capture groups. The head contains no groups.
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

    /// Returns the number of groups, including the whole match.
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

/// Compiles a tail, in which case folding is already expanded.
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

/// Splits a pattern into head and tail. Returns `None` if the head is empty, or the tail has
/// assertions that depend on it.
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

/// Returns the literal that `part` stands for, if it is ASCII without letters, or the class of both
/// cases of one letter.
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
            // Inputs with the two non-ASCII characters that fold to `s` and `k` are rejected before
            // matching.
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
