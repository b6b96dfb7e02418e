//! Extracts the literals that every match of a pattern must contain.
//!
//! The registry searches for these before it tries any pattern. Each set is a necessary condition
//! on its own, so the caller can pick the most selective. A pattern without literals, such as `.*`,
//! must be tried on every input.

use regex_syntax::hir::literal::{ExtractKind, Extractor};
use regex_syntax::hir::{Hir, HirKind};

/// Literals of which a text must contain at least one.
pub type LiteralSet = Vec<Vec<u8>>;

/// Limits the positions in a pattern from which literals are extracted.
const MAX_POSITIONS: usize = 16;
/// Limits the consecutive parts that are joined into one literal.
const MAX_PARTS: usize = 8;
const MAX_SET_SIZE: usize = 32;
/// Longer literals would not be more selective.
const MAX_LITERAL_LEN: usize = 64;
/// Shorter literals occur in every URL.
const MIN_LITERAL_LEN: usize = 2;

/// Extracts the literal sets from a pattern in `regex` syntax.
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
        // Other parts yield nothing that a later literal does not.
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

/// Collects the consecutive parts of a pattern, looking through groups.
fn flatten<'h>(hir: &'h Hir, parts: &mut Vec<&'h Hir>) {
    match hir.kind() {
        HirKind::Concat(inner) => inner.iter().for_each(|part| flatten(part, parts)),
        HirKind::Capture(group) => flatten(&group.sub, parts),
        _ => parts.push(hir),
    }
}

/// Lowercases and minimizes a set. Literals are cut at the first non-ASCII byte, because the index
/// folds only ASCII case. Returns `None` if any literal is too short, which makes the whole set
/// useless.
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
