//! Lenient parsing of SAML timestamps.

use jiff::Timestamp;
use jiff::civil::DateTime;
use jiff::tz::TimeZone;

/// Parses a timestamp. Without a time zone it is UTC, like all SAML times.
pub(crate) fn parse(text: &str) -> Option<Timestamp> {
    let text = text.trim();
    if let Ok(time) = text.parse() {
        return Some(time);
    }
    let has_zone = text.split_once('T').is_some_and(|(_, time)| {
        let is_time_char = |c: char| c.is_ascii_digit() || [':', '.'].contains(&c);
        !time.chars().all(is_time_char)
    });
    let local: DateTime = text.parse().ok().filter(|_| !has_zone)?;
    let time = local.to_zoned(TimeZone::UTC).ok()?;
    Some(time.timestamp())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn time_without_zone_is_utc() {
        let expected: Timestamp = "2026-12-22T10:15:00Z".parse().unwrap();
        for text in [
            "2026-12-22T10:15:00",
            " 2026-12-22T10:15:00.000 ",
            "2026-12-22T11:15:00+01:00",
        ] {
            assert_eq!(parse(text), Some(expected), "{text}");
        }
        for text in [
            "",
            "yesterday",
            "2026-12-22T10:15:00+99:00",
            "2026-12-22T10:15:00x",
        ] {
            assert_eq!(parse(text), None, "{text}");
        }
    }
}
