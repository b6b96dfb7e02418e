//! Parses the dates and times in service definitions.
//!
//! Accepts ISO 8601 with or without an offset, a bracketed zone or a time of day, as well as RFC
//! 2822 and the US format.

use castor_proto::time::WallMs;
use jiff::civil::{Date, DateTime, Time};
use jiff::tz::{Offset, TimeZone};
use jiff::{Timestamp, Zoned};

/// The time of day to assume for a date without one.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum DayBoundary {
    /// The first millisecond of the day.
    Start,
    /// The last millisecond of the day.
    End,
}

/// Parses a zone name, or an offset in Java's notation: `Z`, `+2`, `+02:00`, `UTC+2`, `GMT-0330`.
pub(super) fn parse_zone(name: &str) -> Option<TimeZone> {
    let name = name.trim();
    TimeZone::get(name).ok().or_else(|| {
        let bare = ["UTC", "GMT", "UT"]
            .iter()
            .find_map(|prefix| name.strip_prefix(prefix));
        let offset = bare.unwrap_or(name);
        if offset == "Z" {
            return Some(TimeZone::UTC);
        }
        let (sign, rest) = match offset.split_at_checked(1)? {
            ("+", rest) => (1, rest),
            ("-", rest) => (-1, rest),
            _ => return None,
        };
        let digits = rest.replace(':', "");
        let is_number = digits.bytes().all(|byte| byte.is_ascii_digit());
        let padded = match digits.len() {
            1 => format!("0{digits}0000"),
            2 | 4 | 6 => format!("{digits:0<6}"),
            _ => return None,
        };
        let number: i32 = padded.parse().ok().filter(|_| is_number)?;
        let (hours, minutes, seconds) = (number / 10_000, number / 100 % 100, number % 100);
        let total = hours * 3600 + minutes * 60 + seconds;
        let is_valid = minutes < 60 && seconds < 60 && total <= 18 * 3600;
        let offset = Offset::from_seconds(sign * total)
            .ok()
            .filter(|_| is_valid)?;
        Some(TimeZone::fixed(offset))
    })
}

/// Parses a time, in `zone` unless it has its own. Times before 1970 are clamped to the epoch.
pub(super) fn parse(text: &str, zone: &TimeZone, boundary: DayBoundary) -> Option<WallMs> {
    let text = text.trim();
    let timestamp = parse_absolute(text).or_else(|| {
        let civil = parse_civil(text, boundary)?;
        Some(civil.to_zoned(zone.clone()).ok()?.timestamp())
    })?;
    Some(castor_util::clock::from_timestamp(timestamp))
}

fn parse_absolute(text: &str) -> Option<Timestamp> {
    let zoned = text.parse::<Zoned>().map(|zoned| zoned.timestamp());
    zoned
        .or_else(|_| text.parse::<Timestamp>())
        .or_else(|_| jiff::fmt::rfc2822::parse(text).map(|zoned| zoned.timestamp()))
        .ok()
}

fn parse_civil(text: &str, boundary: DayBoundary) -> Option<DateTime> {
    let upper = text.to_ascii_uppercase();
    for format in ["%m/%d/%Y %I:%M %p", "%m/%d/%Y %H:%M"] {
        if let Ok(datetime) = DateTime::strptime(format, &upper) {
            return Some(datetime);
        }
    }
    let us_date = Date::strptime("%m/%d/%Y", text).ok();
    let date = us_date.or_else(|| (text.len() == 10).then(|| text.parse().ok())?);
    match date {
        Some(date) => Some(date.to_datetime(match boundary {
            DayBoundary::Start => Time::midnight(),
            DayBoundary::End => Time::constant(23, 59, 59, 999_000_000),
        })),
        None => text.parse().ok(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_zone_names_and_offsets() {
        let offset =
            |name: &str| Some(parse_zone(name)?.to_offset(Timestamp::UNIX_EPOCH).seconds());
        for (name, seconds) in [
            ("UTC", Some(0)),
            ("Z", Some(0)),
            ("UTC+2", Some(7200)),
            ("GMT-03:30", Some(-12_600)),
            ("+02:00", Some(7200)),
            ("+0200", Some(7200)),
            ("-18", Some(-64_800)),
            ("Asia/Tokyo", Some(32_400)),
            ("+19", None),
            ("+02:70", None),
            ("UTC+x", None),
            ("Nowhere", None),
            ("", None),
        ] {
            assert_eq!(offset(name), seconds, "{name}");
        }
    }

    #[test]
    fn parses_all_date_formats() {
        let utc = |text| parse(text, &TimeZone::UTC, DayBoundary::Start);
        let noon = WallMs::from_millis(1_788_264_000_000);
        for text in [
            "2026-09-01T12:00:00Z",
            "2026-09-01T14:00:00+02:00",
            "2026-09-01T14:00:00+02:00[Europe/Berlin]",
            "2026-09-01T12:00:00.000",
            "2026-09-01T12:00",
            "09/01/2026 12:00 pm",
            "09/01/2026 12:00",
            "Tue, 1 Sep 2026 12:00:00 GMT",
        ] {
            assert_eq!(utc(text), Some(noon), "{text}");
        }
        let day = 86_400_000;
        let midnight = noon - day / 2;
        assert_eq!(utc("2026-09-01"), Some(midnight));
        assert_eq!(utc("09/01/2026"), Some(midnight));
        let end = parse("2026-09-01", &TimeZone::UTC, DayBoundary::End);
        assert_eq!(end, Some(midnight + day - 1));
        let berlin = TimeZone::get("Europe/Berlin").unwrap();
        let local = parse("2026-09-01T14:00:00", &berlin, DayBoundary::Start);
        assert_eq!(local, Some(noon));
        assert_eq!(utc("1969-01-01"), Some(WallMs::ZERO));
        for text in [
            "",
            "soon",
            "2026-13-01",
            "2026-09-01T25:00:00Z",
            "99999-01-01",
        ] {
            assert_eq!(utc(text), None, "{text}");
        }
    }
}
