//! Finds literals that every text covered by a pattern must contain.
//!
//! A search over many patterns looks for these first. Each set is necessary by itself: the caller
//! chooses the one that it shares with the fewest other patterns. A pattern without any, such as
//! `.*`, has to be tried for every text.

use regex_syntax::hir::literal::{ExtractKind, Extractor};
use regex_syntax::hir::{Hir, HirKind};

/// Literals of which a text must contain at least one.
pub type LiteralSet = Vec<Vec<u8>>;

/// Most places of a pattern at which literals are looked for.
const MAX_POSITIONS: usize = 16;
/// Most parts of a pattern that make up one literal.
const MAX_PARTS: usize = 8;
/// Most literals of a set.
const MAX_SET_SIZE: usize = 32;
/// Longest literal; a longer one would not exclude more.
const MAX_LITERAL_LEN: usize = 64;
/// Shorter ones occur in every URL.
const MIN_LITERAL_LEN: usize = 2;

/// Finds the sets; the pattern is in the syntax of the linear engine.
pub(super) fn required_literals(pattern: &str) -> Vec<LiteralSet> {
    let Ok(hir) = regex_syntax::parse(pattern) else {
        return Vec::new();
    };
    let mut parts = Vec::new();
    flatten(&hir, &mut parts);
    let mut extractor = Extractor::new();
    extractor
        .kind(ExtractKind::Prefix)
        .limit_class(8)
        .limit_repeat(4)
        .limit_literal_len(MAX_LITERAL_LEN)
        .limit_total(MAX_SET_SIZE);
    let positions = parts.iter().enumerate().filter(|(_, part)| {
        // Other parts begin with nothing that a later literal would not cover as well.
        matches!(part.kind(), HirKind::Literal(_) | HirKind::Alternation(_))
    });
    positions
        .take(MAX_POSITIONS)
        .filter_map(|(index, _)| {
            let rest = parts.get(index..)?.iter().take(MAX_PARTS);
            let prefixes =
                extractor.extract(&Hir::concat(rest.map(|part| (*part).clone()).collect()));
            normalize_set(
                prefixes
                    .literals()?
                    .iter()
                    .map(|literal| literal.as_bytes()),
            )
        })
        .collect()
}

/// The parts that must follow each other in a match, without the groups around them.
fn flatten<'h>(hir: &'h Hir, parts: &mut Vec<&'h Hir>) {
    match hir.kind() {
        HirKind::Concat(inner) => inner.iter().for_each(|part| flatten(part, parts)),
        HirKind::Capture(group) => flatten(&group.sub, parts),
        _ => parts.push(hir),
    }
}

/// A usable set, in which only ASCII occurs: the pattern and the search treat other letters
/// differently. `None` when one literal is useless, because then the whole set is.
fn normalize_set<'l>(literals: impl Iterator<Item = &'l [u8]>) -> Option<Vec<Vec<u8>>> {
    let mut set: Vec<Vec<u8>> = literals
        .map(|literal| {
            let ascii = literal.iter().take_while(|byte| byte.is_ascii());
            ascii.map(u8::to_ascii_lowercase).collect()
        })
        .collect();
    set.sort_unstable_by(|a, b| (a.len(), a).cmp(&(b.len(), b)));
    let mut kept: Vec<Vec<u8>> = Vec::with_capacity(set.len());
    for literal in set {
        // A text with the longer literal also contains the shorter one.
        if !kept.iter().any(|shorter| contains(&literal, shorter)) {
            kept.push(literal);
        }
    }
    let useful = !kept.is_empty() && kept.iter().all(|literal| literal.len() >= MIN_LITERAL_LEN);
    useful.then_some(kept)
}

fn contains(text: &[u8], part: &[u8]) -> bool {
    part.is_empty() || text.windows(part.len()).any(|window| window == part)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn requires(pattern: &str, set: &[&str]) -> bool {
        let expected: Vec<Vec<u8>> = set.iter().map(|l| l.as_bytes().to_vec()).collect();
        required_literals(pattern).contains(&expected)
    }

    #[test]
    fn finds_literals_at_any_position() {
        assert!(requires(
            r"^https?://App1\.example\.edu/.*",
            &["http://app1.example.edu/", "https://app1.example.edu/"]
        ));
        assert!(requires(
            r"^https://([a-z0-9-]+\.)*dept7\.example\.edu(:[0-9]+)?(/.*)?$",
            &["dept7.example.edu"]
        ));
        assert!(requires(r".*/(one|two)\.php", &["/one.php", "/two.php"]));
        assert!(requires(
            r"^(https://(a\.b|c\.d)/.*)$",
            &["https://a.b/", "https://c.d/"]
        ));
        assert!(required_literals(".*").is_empty());
        assert!(required_literals("[^a]+").is_empty());
        assert!(required_literals("(").is_empty());
    }

    #[test]
    fn literals_end_at_first_non_ascii_character() {
        assert!(requires("abcé", &["abc"]));
        assert!(required_literals("éa").is_empty());
    }
}
