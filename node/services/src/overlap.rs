//! Compares two definitions that match the same URL: which is broader, and whether a spelling is
//! intentional.
//!
//! Equivalent URLs can be spelled differently, for example with the default port or with
//! percent-encoded letters. The sender chooses the spelling, and must not be able to select a
//! definition with it, unless that definition contains the spelling literally.
//!
//! Patterns are not compared symbolically. They are probed with variations of the URL.

use super::definition::RegisteredService;
use super::url::{authority_end, path_end};

/// A label that no real service uses.
const PROBE_LABEL: &str = "castor-asks";
const MAX_LABELS: usize = 8;
const MAX_SPANS: usize = 8;

/// A definition and a URL that it matches.
#[derive(Clone, Copy)]
pub(super) struct UrlMatch<'a> {
    pub(super) service: &'a RegisteredService,
    pub(super) url: &'a str,
}

impl UrlMatch<'_> {
    /// Returns whether this definition matches a probe URL that the other does not.
    pub(super) fn is_wider_than(&self, other: &UrlMatch<'_>) -> bool {
        let ours = probe_urls(self.url);
        let mut pairs = ours.iter().zip(probe_urls(other.url));
        pairs.any(|(ours, theirs)| {
            self.service.matches(ours) == Ok(true) && other.service.matches(&theirs) != Ok(true)
        })
    }

    /// Normalizes the URL, except for the spans whose spelling the definition contains literally.
    /// Returns `None` if there are no such spans.
    pub(super) fn partly_normalized(&self) -> Option<String> {
        if self.service.is_literal() {
            return Some(self.url.to_owned());
        }
        let spans = unnormalized_spans(self.url);
        if spans.len() > MAX_SPANS {
            return None;
        }
        let (mut url, mut has_literal_span) = (self.url.to_owned(), false);
        // Go backward, so that earlier offsets stay valid.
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

/// Returns whether two definitions differ only in the URLs that they match and in cosmetic fields.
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

/// Returns variations of a URL: on increasingly different hosts, and then with other paths on the
/// same host. Two spellings of a URL yield corresponding lists.
fn probe_urls(url: &str) -> Vec<String> {
    let after_scheme = url.find("://").map_or(0, |offset| offset + 3);
    let (scheme, rest) = url.split_at(after_scheme);
    let (authority, path_and_query) = rest.split_at(authority_end(rest));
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
            format!("{scheme}{}{port}{path_and_query}", host.join("."))
        })
        .collect();
    let folder = path_and_query
        .get(..path_end(path_and_query))
        .unwrap_or_default();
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

/// A span of a URL that normalization would change.
struct UnnormalizedSpan {
    start: usize,
    end: usize,
    /// A different value in the same notation, to test whether a pattern requires this one.
    probe: String,
    /// `None` if decoding would change the structure of the path.
    normalized: Option<String>,
}

fn unnormalized_spans(url: &str) -> Vec<UnnormalizedSpan> {
    let mut spans = Vec::new();
    let Some((scheme, rest)) = url.split_once("://") else {
        return spans;
    };
    let path_start = scheme.len() + 3 + authority_end(rest);
    for (port_scheme, port, other_port) in [("https", ":443", ":444"), ("http", ":80", ":81")] {
        let before = url.get(..path_start).unwrap_or_default();
        if scheme.eq_ignore_ascii_case(port_scheme) && before.ends_with(port) {
            spans.push(UnnormalizedSpan {
                start: path_start - port.len(),
                end: path_start,
                probe: other_port.to_owned(),
                normalized: Some(String::new()),
            });
        }
    }
    let end = path_start + path_end(url.get(path_start..).unwrap_or_default());
    let mut offset = path_start;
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

/// Returns the length of the percent escapes at the start of `text`.
fn encoded_len(text: &str) -> usize {
    let triples = text.as_bytes().chunks_exact(3);
    let is_encoded = |triple: &&[u8]| matches!(triple, [b'%', a, b] if a.is_ascii_hexdigit() && b.is_ascii_hexdigit());
    triples.take_while(is_encoded).count() * 3
}

/// Returns different escapes of the same length, by incrementing the last digit.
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
