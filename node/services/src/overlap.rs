//! Compares two definitions that cover the same URL: which one is wider, and whether a spelling is
//! intended.
//!
//! A URL can be spelled in several ways that lead to the same place: with the default port, or with
//! percent-encoded letters. The sender of a request chooses the spelling, and must not choose the
//! definition with it. It is different when the author of a definition wrote out such a spelling.
//!
//! Patterns are not compared with each other, but tried on URLs that are similar to the one in
//! question.

use super::definition::RegisteredService;
use super::url::{authority_end, path_end};

/// A name that no application has.
const PROBE_LABEL: &str = "castor-asks";
/// Most labels of a host that are examined.
const MAX_LABELS: usize = 8;
/// Most parts of a URL whose spelling is examined.
const MAX_SPANS: usize = 8;

/// A definition and the URL that it covers.
#[derive(Clone, Copy)]
pub(super) struct UrlMatch<'a> {
    pub(super) service: &'a RegisteredService,
    pub(super) url: &'a str,
}

impl UrlMatch<'_> {
    /// Whether it also covers a similar URL that the other one does not.
    pub(super) fn is_wider_than(&self, other: &UrlMatch<'_>) -> bool {
        let ours = probe_urls(self.url);
        let mut pairs = ours.iter().zip(probe_urls(other.url));
        pairs.any(|(ours, theirs)| {
            self.service.matches(ours) == Ok(true) && other.service.matches(&theirs) != Ok(true)
        })
    }

    /// The URL in its plain spelling, except for the parts whose other spelling this definition writes
    /// out; `None` when there are none.
    pub(super) fn partly_normalized(&self) -> Option<String> {
        if self.service.is_literal() {
            return Some(self.url.to_owned());
        }
        let spans = unnormalized_spans(self.url);
        if spans.len() > MAX_SPANS {
            return None;
        }
        let (mut url, mut has_literal_span) = (self.url.to_owned(), false);
        // From the end, so that the positions of earlier parts stay valid.
        for span in spans.iter().rev() {
            let mut probe_url = self.url.to_owned();
            probe_url.replace_range(span.start..span.end, &span.probe);
            if self.service.matches(&probe_url) == Ok(false) {
                has_literal_span = true;
            } else {
                url.replace_range(span.start..span.end, span.normalized.as_ref()?);
            }
        }
        has_literal_span.then_some(url)
    }
}

/// Whether two definitions differ only in the URLs that they cover and in their appearance.
pub(super) fn have_same_rules(first: &RegisteredService, second: &RegisteredService) -> bool {
    const IGNORED_KEYS: [&str; 10] = [
        "@class",
        "id",
        "name",
        "serviceId",
        "evaluationOrder",
        "description",
        "logo",
        "informationUrl",
        "privacyUrl",
        "storedVersion",
    ];
    let rules = |service: &RegisteredService| {
        let mut document = service.document.clone();
        if let Some(members) = document.as_object_mut() {
            members.retain(|key, _| !IGNORED_KEYS.contains(&key.as_str()));
        }
        document
    };
    rules(first) == rules(second)
}

/// URLs similar to this one: on other hosts, from the most similar to the least, and with other paths on
/// the same host. For two spellings of a URL, the order is the same.
fn probe_urls(url: &str) -> Vec<String> {
    let after_scheme = url.find("://").map_or(0, |offset| offset + 3);
    let (scheme, rest) = url.split_at(after_scheme);
    let (authority, after) = rest.split_at(authority_end(rest));
    let labels: Vec<&str> = authority.splitn(MAX_LABELS, '.').collect();
    let mut probes: Vec<String> = (1..=labels.len())
        .map(|replaced| {
            let kept = labels.get(replaced..).unwrap_or_default();
            let port = if kept.is_empty() {
                port_suffix(authority)
            } else {
                ""
            };
            let mut host = vec![PROBE_LABEL];
            host.extend(kept);
            format!("{scheme}{}{port}{after}", host.join("."))
        })
        .collect();
    let folder = after.get(..path_end(after)).unwrap_or_default();
    let folder = folder.rsplit_once('/').map_or("", |(folder, _)| folder);
    for path in [
        "/",
        &format!("/{PROBE_LABEL}"),
        &format!("{folder}/{PROBE_LABEL}"),
    ] {
        probes.push(format!("{scheme}{authority}{path}"));
    }
    probes
}

fn port_suffix(authority: &str) -> &str {
    let digits = authority.trim_end_matches(|c: char| c.is_ascii_digit());
    match digits.strip_suffix(':') {
        Some(host) => authority.get(host.len()..).unwrap_or_default(),
        None => "",
    }
}

/// A part of a URL that has another spelling.
struct UnnormalizedSpan {
    start: usize,
    end: usize,
    /// Another text in the same kind of spelling.
    probe: String,
    /// The part as servers read it; `None` where that would change how the path is divided.
    normalized: Option<String>,
}

fn unnormalized_spans(url: &str) -> Vec<UnnormalizedSpan> {
    let mut spans = Vec::new();
    let Some((scheme, rest)) = url.split_once("://") else {
        return spans;
    };
    let authority = scheme.len() + 3 + authority_end(rest);
    for (port_scheme, port, other_port) in [("https", ":443", ":444"), ("http", ":80", ":81")] {
        let before = url.get(..authority).unwrap_or_default();
        if scheme.eq_ignore_ascii_case(port_scheme) && before.ends_with(port) {
            spans.push(UnnormalizedSpan {
                start: authority - port.len(),
                end: authority,
                probe: other_port.to_owned(),
                normalized: Some(String::new()),
            });
        }
    }
    let end = authority + path_end(url.get(authority..).unwrap_or_default());
    let mut offset = authority;
    while offset < end && spans.len() <= MAX_SPANS {
        let rest = url.get(offset..end).unwrap_or_default();
        let slashes = rest.len() - rest.trim_start_matches('/').len();
        let encoded = encoded_len(rest);
        let run = rest.get(..slashes.max(encoded)).unwrap_or_default();
        if slashes > 1 {
            spans.push(UnnormalizedSpan {
                start: offset,
                end: offset + slashes,
                probe: format!("/{PROBE_LABEL}/"),
                normalized: Some("/".to_owned()),
            });
        } else if encoded > 0 {
            spans.push(UnnormalizedSpan {
                start: offset,
                end: offset + encoded,
                probe: alter_escapes(run),
                normalized: decode_escapes(run),
            });
        }
        offset += run.len().max(rest.chars().next().map_or(1, char::len_utf8));
    }
    spans
}

/// The length of the percent-encoded bytes at the beginning of a text.
fn encoded_len(text: &str) -> usize {
    let triples = text.as_bytes().chunks_exact(3);
    let is_encoded = |triple: &&[u8]| matches!(triple, [b'%', a, b] if a.is_ascii_hexdigit() && b.is_ascii_hexdigit());
    triples.take_while(is_encoded).count() * 3
}

/// Different percent-encoded bytes of the same length: the last digit is one higher.
fn alter_escapes(run: &str) -> String {
    let mut other = run.to_owned();
    let digit = other.pop().and_then(|digit| digit.to_digit(16));
    let next = (digit.unwrap_or_default() + 1) % 16;
    other.extend(char::from_digit(next, 16));
    other
}

fn decode_escapes(run: &str) -> Option<String> {
    let text = percent_encoding::percent_decode_str(run)
        .decode_utf8()
        .ok()?;
    let is_safe = !text.contains(['/', '\\', '%', ';', '?', '#']);
    is_safe.then(|| text.into_owned())
}
