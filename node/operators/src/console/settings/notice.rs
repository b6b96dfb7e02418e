//! `/console/settings/notice`: edits the notice above the login form, in English and German, and
//! its start and end.

use axum::response::Response;
use castor_documents::DocumentVersion;
use http::StatusCode;
use jiff::Timestamp;
use jiff::tz::{Offset, TimeZone};
use minijinja::context;

use super::{PATH, display_value, error_message, setting_change};
use crate::console::SignedInRequest;

/// The settings that the form edits.
const KEYS: [&str; 4] = [
    "web.notice.text.en",
    "web.notice.text.de",
    "web.notice.from",
    "web.notice.until",
];
/// The texts that the form does not show. They are removed with the notice, or it would stay in another language.
const TRANSLATIONS: [&str; 5] = [
    "web.notice.text.fr",
    "web.notice.text.es",
    "web.notice.text.pt",
    "web.notice.text.zh",
    "web.notice.text.other",
];
/// UTC offsets that are not whole hours, in minutes.
const FRACTIONAL_OFFSETS: [i32; 13] = [
    -570, -210, -150, 210, 270, 330, 345, 390, 525, 570, 630, 765, 825,
];
const UTC: &str = "+00:00";

struct NoticeForm {
    values: [String; 4],
    zone: String,
}

pub(super) async fn show(request: SignedInRequest) -> Response {
    let stored = KEYS.map(|key| {
        let versions = request.setting_versions(key);
        let latest = versions
            .last()
            .and_then(DocumentVersion::content)
            .map(display_value);
        latest.unwrap_or_default()
    });
    let [english, german, from, until] = stored;
    let zone = [&from, &until]
        .into_iter()
        .find_map(|timestamp| parse_utc_offset(timestamp));
    let zone = zone.unwrap_or_else(|| UTC.to_owned());
    let notice = NoticeForm {
        values: [
            english,
            german,
            format_local_time(&from, &zone),
            format_local_time(&until, &zone),
        ],
        zone,
    };
    render_form(&request, &notice, "")
}

fn render_form(request: &SignedInRequest, notice: &NoticeForm, refused: &str) -> Response {
    let [english, german, from, until] = &notice.values;
    let status = match refused {
        "" => StatusCode::OK,
        _ => StatusCode::BAD_REQUEST,
    };
    request.render_with_status(
        status,
        "notice.html",
        context! {
            english,
            german,
            from,
            until,
            zone => notice.zone.as_str(),
            zones => utc_offsets(),
            seen => KEYS.map(|key| request.latest_setting_version(key)).join(" "),
            is_set => !(english.is_empty() && german.is_empty() && configured_translations(request).is_empty()),
            refused,
        },
    )
}

/// `POST /console/settings/notice`: saves all four settings together, and removes the empty ones.
pub(super) async fn save(request: SignedInRequest) -> Response {
    let param = |name| {
        let text = request.form.single(name).ok().flatten().unwrap_or_default();
        text.replace("\r\n", "\n").trim().to_owned()
    };
    let notice = NoticeForm {
        values: [
            param("english"),
            param("german"),
            param("from"),
            param("until"),
        ],
        zone: param("zone"),
    };
    let action = param("do");
    let versions = param("seen");
    let mut versions = versions.split(' ');
    let changes = KEYS.iter().zip(&notice.values).map(|(key, value)| {
        let value = if key.contains("text") || value.is_empty() {
            value.clone()
        } else {
            format!("{value}{}", notice.zone)
        };
        let is_kept = !value.is_empty() && action != "remove";
        let content = is_kept.then(|| toml::Value::String(value).to_string());
        setting_change(key, content, versions.next().unwrap_or_default())
    });
    let removed = configured_translations(&request)
        .into_iter()
        .filter(|_| action == "remove");
    let changes = changes
        .chain(removed.map(|key| setting_change(key, None, &request.latest_setting_version(key))));
    let message_key = match action.as_str() {
        "remove" => "notice_removed",
        _ => "notice_saved",
    };
    match request.save_changes(changes.collect()).await {
        Ok(_) => request.flash_success(&format!("{PATH}/notice"), message_key, &[]),
        Err(error) => render_form(&request, &notice, &error_message(&error)),
    }
}

fn configured_translations(request: &SignedInRequest) -> Vec<&'static str> {
    let mut keys = TRANSLATIONS.to_vec();
    keys.retain(|key| {
        request
            .setting_versions(key)
            .last()
            .and_then(DocumentVersion::content)
            .is_some()
    });
    keys
}

/// Returns the UTC offset at the end of a timestamp, if the form offers it.
fn parse_utc_offset(timestamp: &str) -> Option<String> {
    let zone = timestamp.get(timestamp.len().checked_sub(UTC.len())?..)?;
    utc_offsets().into_iter().find(|offset| offset == zone)
}

fn utc_offsets() -> Vec<String> {
    let mut offsets: Vec<i32> = (-12..=14)
        .map(|hour| hour * 60)
        .chain(FRACTIONAL_OFFSETS)
        .collect();
    offsets.sort_unstable();
    let format_offset = |minutes: i32| {
        let sign = if minutes < 0 { '-' } else { '+' };
        let minutes = minutes.abs();
        format!("{sign}{:02}:{:02}", minutes / 60, minutes % 60)
    };
    offsets.into_iter().map(format_offset).collect()
}

/// Formats a timestamp for a `datetime-local` input.
fn format_local_time(timestamp: &str, utc_offset: &str) -> String {
    let Ok(instant) = timestamp.parse::<Timestamp>() else {
        return String::new();
    };
    let seconds = || {
        let (hours, minutes) = utc_offset.get(1..)?.split_once(':')?;
        let seconds = hours.parse::<i32>().ok()? * 3_600 + minutes.parse::<i32>().ok()? * 60;
        let seconds = if utc_offset.starts_with('-') {
            -seconds
        } else {
            seconds
        };
        Offset::from_seconds(seconds).ok()
    };
    let offset = seconds().unwrap_or(Offset::UTC);
    let zoned = instant.to_zoned(TimeZone::fixed(offset));
    zoned.strftime("%Y-%m-%dT%H:%M").to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn timestamp_keeps_its_utc_offset() {
        for (timestamp, zone, expected) in [
            ("2026-12-24 18:00+01:00", Some("+01:00"), "2026-12-24T18:00"),
            ("2026-12-24T18:00-03:30", Some("-03:30"), "2026-12-24T18:00"),
            ("2026-12-24T18:00+08:45", Some("+08:45"), "2026-12-24T18:00"),
            ("2026-12-24T18:00+10:30", Some("+10:30"), "2026-12-24T18:00"),
            ("2026-12-24T18:00+12:45", Some("+12:45"), "2026-12-24T18:00"),
            ("2026-12-24T18:00+13:45", Some("+13:45"), "2026-12-24T18:00"),
            ("2026-12-24T18:00:00Z", None, "2026-12-24T18:00"),
            ("", None, ""),
        ] {
            let parsed = parse_utc_offset(timestamp);
            assert_eq!(parsed.as_deref(), zone);
            assert_eq!(
                format_local_time(timestamp, parsed.as_deref().unwrap_or(UTC)),
                expected
            );
        }
    }
}
