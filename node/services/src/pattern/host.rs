//! Decides whether a pattern pins the host of a URL that it matches.
//!
//! A pattern pins a host if every alternative that can match the URL starts with a literal that
//! contains the whole host. Castor connects to private addresses only for pinned hosts:
//! `^https://.*\.edu/` also matches a name that an attacker points at the internal network. If the
//! analysis is inconclusive, the host is not pinned.
//!
//! Most authors leave dots unescaped. `^https://app.a.edu/` still pins `app.a.edu`, but not
//! `appxa.edu`, which it also matches. If any dot in the host is escaped, the unescaped ones are
//! taken as wildcards, and the pattern pins no host.

use std::collections::BTreeSet;

use regex_syntax::hir::{Class, Hir, HirKind, Look};

use super::MatchMode;

const MAX_PREFIXES: usize = 256;
/// Larger character classes are not expanded.
const MAX_CLASS_SIZE: u32 = 32;

/// A host name has at most 253 bytes.
const MAX_PREFIX_LEN: usize = 300;
/// Represents an unescaped dot in a prefix.
const WILDCARD: char = '\u{1}';
/// The class that an unescaped dot is translated to: everything except line terminators.
const DOT_RANGES: [(char, char); 5] = [
    ('\0', '\t'),
    ('\u{b}', '\u{c}'),
    ('\u{e}', '\u{84}'),
    ('\u{86}', '\u{2027}'),
    ('\u{202a}', '\u{10ffff}'),
];

/// The literal prefix of one alternative of a pattern, in lowercase ASCII with [`WILDCARD`] for
/// unescaped dots. At most one character after the host is kept.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
struct UrlPrefix {
    text: String,
    /// Whether the prefix is the entire match.
    is_exact: bool,
}

type PrefixSet = BTreeSet<UrlPrefix>;

/// Returns whether a pattern in `regex` syntax can match `url` only by spelling out its host.
pub(super) fn pins_host(pattern: &str, mode: MatchMode, url: &str) -> bool {
    let url = url.to_ascii_lowercase();
    let (Some(end), Some(prefixes)) = (end_of_host(&url), analyze(pattern, mode)) else {
        return false;
    };
    url.get(..end).is_some_and(str::is_ascii)
        && !prefixes.is_empty()
        && prefixes
            .iter()
            .all(|prefix| !prefix.matches(&url) || prefix.pins_host(&url, end))
}

/// Returns whether some http(s) prefix of the pattern ends before the host does. Unescaped dots
/// between labels are treated as literal here.
pub(super) fn leaves_host_open(pattern: &str, mode: MatchMode) -> bool {
    analyze(pattern, mode).is_none_or(|prefixes| prefixes.iter().any(UrlPrefix::leaves_host_open))
}

/// Returns whether all matching URLs are on one literal host.
pub(super) fn is_single_host(pattern: &str, mode: MatchMode) -> bool {
    let prefixes = analyze(pattern, mode).unwrap_or_default();
    let hosts: Option<BTreeSet<&str>> = prefixes.iter().map(UrlPrefix::complete_host).collect();
    hosts.is_some_and(|hosts| hosts.len() == 1)
}

/// Returns the prefixes of a pattern, or `None` if it is not anchored at the start.
fn analyze(pattern: &str, mode: MatchMode) -> Option<Vec<UrlPrefix>> {
    let mut parser = regex_syntax::ParserBuilder::new()
        .case_insensitive(true)
        .build();
    let hir = parser.parse(pattern).ok()?;
    let is_full = mode == MatchMode::Full;
    let anchored = is_full || hir.properties().look_set_prefix().contains(Look::Start);
    let prefixes = expand(&hir);
    let escapes_dots = prefixes.iter().any(|prefix| prefix.host().contains('.'));
    let prefixes = prefixes.into_iter().map(|prefix| UrlPrefix {
        is_exact: prefix.is_exact && is_full,
        ..prefix
    });
    anchored.then(|| {
        prefixes
            .map(|prefix| prefix.resolve_wildcards(escapes_dots))
            .collect()
    })
}

impl UrlPrefix {
    /// Creates a prefix, truncated after the host.
    fn new(mut text: String, is_exact: bool) -> Self {
        let max_len =
            end_of_host(&text).map_or(MAX_PREFIX_LEN, |end| (end + 1).min(MAX_PREFIX_LEN));
        let fits = text.len() < max_len;
        text.truncate(max_len);
        Self {
            text,
            is_exact: is_exact && fits,
        }
    }

    /// Returns as much of the host as the prefix contains.
    fn host(&self) -> &str {
        let rest = self.text.split_once("://").map(|(_, rest)| rest);
        let host = rest.and_then(|rest| rest.split(['/', '?', '#', ':']).next());
        host.unwrap_or_default()
    }

    fn complete_host(&self) -> Option<&str> {
        let end = end_of_host(&self.text)?;
        let is_complete = end < self.text.len() || self.is_exact;
        let start = self.text.find("://")? + 3;
        self.text.get(start..end).filter(|_| is_complete)
    }

    /// Keeps unescaped dots only if they separate host labels and the author escapes none.
    /// Otherwise they are wildcards, and the prefix ends at the first one.
    fn resolve_wildcards(mut self, escapes_dots: bool) -> Self {
        let Some(first) = self.text.find(WILDCARD) else {
            return self;
        };
        let is_label =
            |text: &str| !text.is_empty() && !text.starts_with('-') && !text.ends_with('-');
        let in_host = self.text.find("://").is_some_and(|index| index < first);
        if escapes_dots || !in_host || !self.host().split(WILDCARD).all(is_label) {
            self.text.truncate(first);
            self.is_exact = false;
        }
        self
    }

    /// Returns whether `url` starts with this prefix, or equals it if it is exact.
    fn matches(&self, url: &str) -> bool {
        let lengths = self.text.len().cmp(&url.len());
        (lengths.is_eq() || (lengths.is_lt() && !self.is_exact)) && is_compatible(&self.text, url)
    }

    /// Returns whether the prefix spans the host of a matching URL, and each unescaped dot matches
    /// a real dot.
    fn pins_host(&self, url: &str, end: usize) -> bool {
        let spans_host = self.text.len() > end || (self.is_exact && self.text.len() == end);
        let mut pairs = self.text.chars().zip(url.chars());
        spans_host && pairs.all(|(expected, actual)| expected != WILDCARD || actual == '.')
    }

    /// Returns whether an http(s) URL with this prefix can have a host that the prefix does not
    /// contain.
    fn leaves_host_open(&self) -> bool {
        let text = &self.text;
        ["http://", "https://"].iter().any(|scheme| {
            let host_is_open =
                || end_of_host(text).is_none_or(|end| end == text.len() && !self.is_exact);
            let is_longer = text.len() > scheme.len();
            is_compatible(text, scheme)
                && if is_longer {
                    host_is_open()
                } else {
                    !self.is_exact
                }
        })
    }
}

/// Returns whether one string is a prefix of the other, allowing for wildcards.
fn is_compatible(prefix: &str, text: &str) -> bool {
    let mut pairs = prefix.chars().zip(text.chars());
    pairs.all(|(expected, actual)| expected == actual || expected == WILDCARD)
}

/// Returns the offset at which the host ends, or `None` if the URL has no host or has user info.
fn end_of_host(url: &str) -> Option<usize> {
    let start = url.find("://")? + 3;
    let rest = url.get(start..)?;
    let authority = rest.split(['/', '?', '#']).next()?;
    let host_len = if authority.starts_with('[') {
        authority.find(']')? + 1
    } else {
        authority.find(':').unwrap_or(authority.len())
    };
    (host_len > 0 && !authority.contains('@')).then_some(start + host_len)
}

fn singleton(text: &str, is_exact: bool) -> PrefixSet {
    PrefixSet::from([UrlPrefix::new(text.to_owned(), is_exact)])
}

/// Returns a set of prefixes such that every match starts with one of them.
fn expand(hir: &Hir) -> PrefixSet {
    let prefixes = match hir.kind() {
        HirKind::Empty | HirKind::Look(_) => singleton("", true),
        HirKind::Literal(literal) => match std::str::from_utf8(&literal.0) {
            Ok(text) if text.is_ascii() => singleton(&text.to_ascii_lowercase(), true),
            _ => singleton("", false),
        },
        HirKind::Class(class) => expand_class(class),
        HirKind::Capture(group) => expand_nested(&group.sub),
        HirKind::Repetition(repeated) => {
            let mut prefixes = expand_nested(&repeated.sub);
            if repeated.max != Some(1) {
                prefixes = prefixes.into_iter().map(make_inexact).collect();
            }
            if repeated.min == 0 {
                prefixes.extend(singleton("", true));
            }
            prefixes
        }
        HirKind::Concat(parts) => parts.iter().fold(singleton("", true), |so_far, part| {
            // Inexact prefixes cannot be extended.
            if so_far.iter().any(|prefix| prefix.is_exact) {
                concatenate(so_far, &expand(part))
            } else {
                so_far
            }
        }),
        HirKind::Alternation(parts) => parts.iter().flat_map(expand_nested).collect(),
    };
    if prefixes.len() > MAX_PREFIXES {
        singleton("", false)
    } else {
        prefixes
    }
}

/// Expands a group, repetition or alternative. A lone dot there is not a label separator.
fn expand_nested(hir: &Hir) -> PrefixSet {
    let prefixes = expand(hir);
    if prefixes == singleton(&WILDCARD.to_string(), true) || prefixes == singleton(".", true) {
        return singleton("", false);
    }
    prefixes
}

fn make_inexact(prefix: UrlPrefix) -> UrlPrefix {
    UrlPrefix {
        is_exact: false,
        ..prefix
    }
}

fn concatenate(first: PrefixSet, next: &PrefixSet) -> PrefixSet {
    let mut prefixes = PrefixSet::new();
    for prefix in first {
        if prefixes.len() > MAX_PREFIXES {
            return singleton("", false);
        }
        if !prefix.is_exact {
            prefixes.insert(prefix);
            continue;
        }
        prefixes.extend(next.iter().map(|next| {
            let text = format!("{}{}", prefix.text, next.text);
            UrlPrefix::new(text, next.is_exact)
        }));
    }
    prefixes
}

fn expand_class(class: &Class) -> PrefixSet {
    let Class::Unicode(class) = class else {
        return singleton("", false);
    };
    let size = |range: &regex_syntax::hir::ClassUnicodeRange| {
        u32::from(range.end()) - u32::from(range.start()) + 1
    };
    if class
        .iter()
        .map(|range| (range.start(), range.end()))
        .eq(DOT_RANGES)
    {
        return singleton(&WILDCARD.to_string(), true);
    }
    let has_dot = class
        .iter()
        .any(|range| (range.start()..=range.end()).contains(&'.'));
    if has_dot || class.iter().map(size).sum::<u32>() > MAX_CLASS_SIZE {
        return singleton("", false);
    }
    let members = class.iter().flat_map(|range| range.start()..=range.end());
    // Inputs with the two non-ASCII characters that fold to `s` and `k` are rejected before
    // matching.
    let members = members.filter(|c| !matches!(c, '\u{17f}' | '\u{212a}'));
    let mut prefixes = PrefixSet::new();
    for member in members {
        if !member.is_ascii() {
            return singleton("", false);
        }
        prefixes.extend(singleton(&member.to_ascii_lowercase().to_string(), true));
    }
    prefixes
}

#[cfg(test)]
mod tests {
    use super::super::Pattern;
    use super::*;

    fn is_pinned(pattern: &str, mode: MatchMode, url: &str) -> bool {
        let pattern = Pattern::compile(pattern, mode, true).unwrap();
        assert_eq!(pattern.matches(url), Ok(true), "{pattern:?} {url}");
        pattern.pins_host(url)
    }

    fn leaves_open(pattern: &str, mode: MatchMode) -> bool {
        let pattern = Pattern::compile(pattern, mode, true).unwrap();
        pattern.leaves_host_open()
    }

    #[test]
    fn detects_single_host_patterns() {
        for (pattern, expected) in [
            (r"^https?://a\.edu(:\d+)?(/.*)?$", true),
            ("^https://www.a.edu/.*", true),
            ("https://a.edu", true),
            (r"^https://(a|b)\.edu/.*", false),
            (r"^https://(www\.)?a\.edu/.*", false),
            (r"^https://.*\.a\.edu/.*", false),
            (r"^https://a\.edu.*", false),
            (r"^(https|imaps)://.*", false),
            (r"^(https|imaps)://a\.edu/.*", true),
            (".*", false),
        ] {
            let compiled = Pattern::compile(pattern, MatchMode::Full, true).unwrap();
            assert_eq!(compiled.is_single_host(), expected, "{pattern}");
        }
    }

    #[test]
    fn literal_hosts_are_pinned() {
        for (pattern, url) in [
            (r"^https://A\.edu/.*", "https://a.EDU/x"),
            (r"https://a\.edu", "https://a.edu"),
            (r"^https?://a\.edu(:\d+)?(/.*)?$", "http://a.edu:9000"),
            (r"^https?://a\.edu(:\d+)?(/.*)?$", "https://a.edu"),
            (r"^http://127\.0\.0\.1:\d+/.*", "http://127.0.0.1:9000/"),
            (r"https?://\[::1\](:\d+)?/.*", "http://[::1]:9000/"),
            (r"^https://(a|b)\.example\.edu/.*", "https://b.example.edu/"),
            (r"^https://app[1-3]\.edu/.*", "https://app2.edu/"),
            (r"(?i)^https://a\.edu/.*", "https://a.edu/x"),
            ("^https://www.a.edu/.*", "https://www.a.edu/x"),
            ("^http://127.0.0.1:9000/.*", "http://127.0.0.1:9000/"),
            (r"^https?://a.edu(:\d+)?(/.*)?$", "http://a.edu:9000"),
            ("^https://(www.)?a.edu/.*", "https://a.edu/"),
            ("^https://(www.)?a.edu/.*", "https://www.a.edu/"),
            ("^https://(a|a-test).b.edu/.*", "https://a-test.b.edu/"),
            ("^https://app[0-9]?.b.edu/.*", "https://app1.b.edu/"),
            (
                r"^https://a\.edu/report.php\?id=\d\d\d.*",
                "https://a.edu/report.php?id=123",
            ),
            (r"^https://\Qa.edu\E/(?!x).*", "https://a.edu/y"),
            (r"^(https|imaps)://a\.edu[/?].*", "https://a.edu?x"),
            (r"^https://sk\.edu/.*", "https://SK.edu/"),
            (
                r"^https?://(localhost|127\.0\.0\.1|\[::1\])(:[0-9]+)?(/.*)?$",
                "http://[::1]:8080/a",
            ),
            (
                r"^https?://(localhost|127\.0\.0\.1|\[::1\])(:[0-9]+)?(/.*)?$",
                "http://localhost",
            ),
        ] {
            assert!(is_pinned(pattern, MatchMode::Full, url), "{pattern} {url}");
        }
        let pgt = "https://localhost:1/pgt";
        assert!(is_pinned(
            r"^https://localhost(:\d+)?/pgt",
            MatchMode::Partial,
            pgt
        ));
    }

    #[test]
    fn attacker_chosen_hosts_are_not_pinned() {
        for (pattern, url) in [
            (r"https://.*", "https://10.0.0.1/x"),
            (r"^http://[a-z]+:[0-9]+/ssrf.*", "http://redis:6379/ssrf"),
            (r"^https?://.*\.(edu|org|com)/.*", "http://evil.com/"),
            (r"^https://.*example\.edu/.*", "https://evilexample.edu/"),
            (r"^https://.*\.example\.edu/.*", "https://a.example.edu/"),
            (r"^https://([a-z]+\.)*a\.edu/.*", "https://a.edu/"),
            (r".*a\.edu.*", "https://10.0.0.1/a.edu"),
            (r"https://10\..*", "https://10.0.0.1/"),
            (r"^https://a\.edu.*", "https://a.edu.evil.com/"),
            (r"^https://a\.edu.*", "https://a.edu/"),
            ("^https://a.edu/.*", "https://axedu/"),
            ("^https://www.a.edu/.*", "https://www.axedu/"),
            ("^https://www.a.edu/.*", "https://wwwxa.edu/"),
            ("^https://a.edu.*", "https://a.edu.evil.com/"),
            ("^https://a.edu.*", "https://a.edu/"),
            ("^https://.+.a.edu/.*", "https://b.a.edu/"),
            ("^https://..a.edu/.*", "https://b.a.edu/"),
            ("^https://.{2}a.edu/.*", "https://b.a.edu/"),
            (r"^https?://e.?learning\.com/.*", "http://e.learning.com/"),
            ("^https?://e.?learning.com/.*", "http://e.learning.com/"),
            ("^https?://e(.)learning.com/.*", "http://e.learning.com/"),
            ("^https?://e(.|--)learning.com/.*", "http://e.learning.com/"),
            (r"^https?://e.learning\.com/.*", "http://e.learning.com/"),
            (r"^https?://my[^/]app\.com/.*", "http://my.app.com/"),
            (r"^https?://my\Wapp\.com/.*", "http://my.app.com/"),
            (
                r"^https://e\p{Punct}learning\.com/.*",
                "https://e.learning.com/",
            ),
            (
                r"^https://(www\.?)?example\.com/.*",
                "https://wwwexample.com/",
            ),
            (r"^https://my.app(\.example\.edu)?/.*", "https://my.app/x"),
            ("^https?://my[^/]app.com/.*", "http://my.app.com/"),
            ("^https?://a.edu./.*", "http://a.edu./"),
            (r"^http.://a\.edu/.*", "https://a.edu/"),
            ("^https://a.edu:.*", "https://a.edu:1@10.0.0.1/"),
            ("^https://a.edu/.*", "https://a\u{e9}edu/"),
            (r"^https://a\.edu(/|.*)", "https://a.edu/"),
            (r"^https://(a\.edu/|[^/]+/).*", "https://a.edu/"),
            (r"^https://\w+/.*", "https://intranet/"),
            (r"^https://a\.edu[:/].*", "https://a.edu:1@10.0.0.1/"),
            (r"^https://(?=a)\w+/.*", "https://abc/"),
            (r"^(https://)\1?a+/.*", "https://aa/"),
        ] {
            assert!(!is_pinned(pattern, MatchMode::Full, url), "{pattern} {url}");
        }
        for pattern in [r"https://a\.edu/", r"(?m)^https://a\.edu/", r"^x|a\.edu/"] {
            assert!(
                !is_pinned(pattern, MatchMode::Partial, "https://a.edu/"),
                "{pattern}"
            );
        }
    }

    #[test]
    fn detects_open_hosts() {
        for pattern in [
            "^https?://.*",
            "https://.*",
            ".*",
            r"^https://.*\.example\.edu/.*",
            r"^https://a\.edu.*",
            r"^https://a\.edu(/|.*)",
            r"^https://(a\.edu/|[^/]+/).*",
            r"^https?://\[fd00:.*",
            r"^(http|imap)s?://.*",
            r"https://10\..*",
            "^https://.*.a.edu/.*",
            "^https://a.edu.*",
            r"^https://node.\.a\.edu/.*",
            "^https://node..a.edu/.*",
            r"^http.://a\.edu/.*",
            r"^https://e.learning\.com/.*",
            "^https://e.?learning.com/.*",
            "^https://[^/]a.edu/.*",
            r"^https://(www\.?)?example\.com/.*",
            r"^https://my.app(\.example\.edu)?/.*",
            "^https://moodle.-test.a.edu/.*",
        ] {
            assert!(leaves_open(pattern, MatchMode::Full), "{pattern}");
        }
        for pattern in [
            r"^https://a\.edu/.*",
            "^https://www.a.edu/.*",
            "^https://(a|a-test).b.edu/.*",
            "^https://app[0-9]?.b.edu/.*",
            "^com.example.app:/.*",
            r"https://a\.edu",
            r"^https?://a\.edu(:\d+)?(/.*)?$",
            r"^https?://(localhost|127\.0\.0\.1|\[::1\])(:[0-9]+)?(/.*)?$",
            r"^(https|imaps)://a\.edu[/?].*",
            r"^imaps://.*",
            "^app://.*",
        ] {
            assert!(!leaves_open(pattern, MatchMode::Full), "{pattern}");
        }
        assert!(leaves_open(r"https://a\.edu/", MatchMode::Partial));
        assert!(!leaves_open(r"^https://a\.edu/", MatchMode::Partial));
        assert!(leaves_open(r"^https://a\.edu", MatchMode::Partial));
    }

    #[test]
    fn too_many_alternatives_pin_no_host() {
        let many = "(a|b|c|d|e|f|g|h|i|j)".repeat(3);
        let pattern = format!(r"^https://{many}\.edu/.*");
        assert!(!is_pinned(&pattern, MatchMode::Full, "https://abc.edu/"));
    }
}
