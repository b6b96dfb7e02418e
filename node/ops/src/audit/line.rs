//! Writes one event as a line of JSON with Apereo's keys, and masks ticket ids.

use std::borrow::Cow;
use std::fmt::Display;
use std::io::Write as _;
use std::net::IpAddr;

use super::refusal::RecentRefusal;
use super::{Event, NodeAddress};
use crate::log_fields::is_escaped;
use castor_proto::text::all_bytes;

/// Longest `who` and `what`, in characters: a stranger may have typed them.
const WHO_CHARS_MAX: usize = 256;
const WHAT_CHARS_MAX: usize = 2048;

/// Apereo's value for an unknown `who`.
const UNKNOWN: &str = "audit:unknown";

/// The fields that are the same in every line of a process.
pub(super) struct Fixed(Vec<u8>);

impl Fixed {
    pub(super) fn new(place: &NodeAddress) -> Self {
        let mut line = Line(Vec::new());
        line.address(",\"serverIpAddress\":", place.server);
        line.member(",\"node\":", &place.node);
        Self(line.0)
    }
}

/// `who` as it is recorded.
pub(super) fn who(who: &str) -> String {
    masked(&cut(who, WHO_CHARS_MAX))
}

/// The event as one line, without the newline. A refusal has some fields more.
pub(super) fn json(
    event: &Event,
    refused: Option<&RecentRefusal>,
    fixed: &Fixed,
    when: jiff::Timestamp,
) -> String {
    let what = cut(&event.what, WHAT_CHARS_MAX);
    let mut line = Line(Vec::with_capacity(384 + what.len()));
    line.member(
        "{\"who\":",
        &mask(&cut(event.who.as_deref().unwrap_or(UNKNOWN), WHO_CHARS_MAX)),
    );
    line.member(",\"what\":", &mask(&what));
    line.member(",\"action\":", event.action.name());
    line.member(",\"application\":", "CAS");
    line.plain_member(",\"when\":", format_args!("{when:.3}"));
    line.address(",\"clientIpAddress\":", event.client);
    line.0.extend_from_slice(&fixed.0);
    if let Some(id) = &event.request {
        line.member(",\"requestId\":", &mask(id));
    }
    if let Some(refused) = refused {
        line.refusal(refused);
    }
    line.0.push(b'}');
    // The line was made from text only, so it is valid UTF-8.
    String::from_utf8(line.0).unwrap_or_default()
}

/// The action and the time of an event that was written before.
pub(super) fn head(event: &serde_json::Value) -> (&str, jiff::Timestamp) {
    let text = |key: &str| event[key].as_str().unwrap_or_default();
    (text("action"), text("when").parse().unwrap_or_default())
}

/// Written field by field: a map for each event would cost more than everything else here.
struct Line(Vec<u8>);

impl Line {
    fn member(&mut self, key: &str, value: &str) {
        self.0.extend_from_slice(key.as_bytes());
        if all_bytes(value, |byte| !is_escaped(byte)) {
            self.0.push(b'"');
            self.0.extend_from_slice(value.as_bytes());
            self.0.push(b'"');
        } else {
            // Writing into memory cannot fail.
            let _ = serde_json::to_writer(&mut self.0, value);
        }
    }

    /// A member whose value never has to be escaped.
    fn plain_member(&mut self, key: &str, value: impl Display) {
        let _ = write!(self.0, "{key}\"{value}\"");
    }

    fn address(&mut self, key: &str, ip: Option<IpAddr>) {
        match ip {
            // `Display` of an IPv4 address costs as much as four other members.
            Some(IpAddr::V4(ip)) => {
                self.0.extend_from_slice(key.as_bytes());
                for (before, octet) in b"\"...".iter().zip(ip.octets()) {
                    self.0.push(*before);
                    self.0.extend(itoa::Buffer::new().format(octet).bytes());
                }
                self.0.push(b'"');
            }
            Some(ip) => self.plain_member(key, ip),
            None => self.member(key, "local"),
        }
    }

    fn refusal(&mut self, refused: &RecentRefusal) {
        let why = &refused.why;
        // Whoever counts the lines with a reason counts refusals.
        if !why.decisions.is_empty() {
            self.0.extend_from_slice(b",\"decisions\":");
            let _ = serde_json::to_writer(&mut self.0, &why.decisions);
            return;
        }
        let texts = [
            (",\"reference\":", &refused.reference),
            (",\"applicationUrl\":", &why.application),
            (",\"issuedForUrl\":", &why.issued_for),
        ];
        self.member(",\"reason\":", why.reason.name());
        for (key, text) in texts {
            if let Some(text) = text {
                self.member(key, text);
            }
        }
        if let Some(age) = why.age_ms {
            let age = format!(",\"ticketAgeMs\":{age}");
            self.0.extend_from_slice(age.as_bytes());
        }
    }
}

pub(super) fn cut(text: &str, chars_max: usize) -> Cow<'_, str> {
    // Most texts need no count: they have fewer bytes than the limit.
    if text.len() <= chars_max {
        return Cow::Borrowed(text);
    }
    match text.char_indices().nth(chars_max) {
        Some((end, _)) => Cow::Owned(format!("{}…", text.get(..end).unwrap_or_default())),
        None => Cow::Borrowed(text),
    }
}

const PREFIXES: [&str; 6] = ["PGTIOU-", "PGT-", "TGT-", "TST-", "ST-", "PT-"];

/// `text` with every ticket id in it masked: `TGT-3-*****abc`.
pub fn masked(text: &str) -> String {
    mask(text).into_owned()
}

fn mask(text: &str) -> Cow<'_, str> {
    let mut out = String::new();
    // The text before `kept` is in `out` already.
    let mut kept = 0;
    // Every ticket prefix begins with one of these letters.
    for at in memchr::memchr3_iter(b'P', b'T', b'S', text.as_bytes()) {
        let (before, rest) = text.split_at(at);
        if (at == kept || (at > kept && begins_word(before)))
            && let Some((id, after)) = ticket(rest)
        {
            out.push_str(before.get(kept..).unwrap_or_default());
            out.push_str(&id);
            kept = text.len() - after.len();
        }
    }
    if kept == 0 {
        return Cow::Borrowed(text);
    }
    out.push_str(text.get(kept..).unwrap_or_default());
    Cow::Owned(out)
}

/// Whether a word can begin after this text.
fn begins_word(before: &str) -> bool {
    let letter = before.bytes().next_back();
    !letter.is_some_and(|byte| byte.is_ascii_alphanumeric()) || ends_in_escape(before)
}

/// Whether the text ends in a percent-encoded byte, even one that was encoded twice: a word can
/// begin after it.
fn ends_in_escape(text: &str) -> bool {
    let Some((mut before, digits)) = text.as_bytes().split_last_chunk::<2>() else {
        return false;
    };
    while let Some(shorter) = before.strip_suffix(b"25") {
        before = shorter;
    }
    before.ends_with(b"%") && digits.iter().all(u8::is_ascii_hexdigit)
}

/// A ticket id at the beginning of `text`: its masked form and what follows.
fn ticket(text: &str) -> Option<(String, &str)> {
    let prefix = PREFIXES.iter().find(|prefix| text.starts_with(**prefix))?;
    let end = text
        .find(|c: char| !c.is_ascii_alphanumeric() && c != '-')
        .unwrap_or(text.len());
    let (id, after) = text.split_at_checked(end)?;
    let (sequence, secret) = id.get(prefix.len()..)?.split_once('-')?;
    if sequence.is_empty() || !sequence.bytes().all(|b| b.is_ascii_digit()) || secret.is_empty() {
        return None;
    }
    let tail = match secret.len() {
        // So short an id would be almost complete.
        0..=8 => "",
        length => secret.get(length - 3..).unwrap_or_default(),
    };
    Some((format!("{prefix}{sequence}-*****{tail}"), after))
}
