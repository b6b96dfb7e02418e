//! `/console/settings/notice`: the notice above the login form, in English and German, with its begin and end.

use axum::response::Response;
use castor_documents::Version;
use http::StatusCode;
use jiff::Timestamp;
use jiff::tz::{Offset, TimeZone};
use minijinja::context;

use super::{PATH, change, message, shown};
use crate::console::SignedInRequest;

/// The texts and the moments.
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
/// Differences to UTC that are in use, in minutes.
const QUARTERS: [i32; 9] = [-570, -210, -150, 210, 270, 330, 345, 390, 570];
const UTC: &str = "+00:00";

/// What the form shows.
struct Notice {
    values: [String; 4],
    zone: String,
}

pub(super) async fn show(request: SignedInRequest) -> Response {
    let stored = KEYS.map(|key| {
        let versions = request.setting(key);
        let latest = versions.last().and_then(Version::content).map(shown);
        latest.unwrap_or_default()
    });
    let [english, german, from, until] = stored;
    let zone = [&from, &until]
        .into_iter()
        .find_map(|moment| zone_of(moment));
    let zone = zone.unwrap_or_else(|| UTC.to_owned());
    let notice = Notice {
        values: [english, german, local(&from, &zone), local(&until, &zone)],
        zone,
    };
    page(&request, &notice, "")
}

fn page(request: &SignedInRequest, notice: &Notice, refused: &str) -> Response {
    let [english, german, from, until] = &notice.values;
    let status = match refused {
        "" => StatusCode::OK,
        _ => StatusCode::BAD_REQUEST,
    };
    request.page_as(
        status,
        "notice.html",
        context! {
            english,
            german,
            from,
            until,
            zone => notice.zone.as_str(),
            zones => zones(),
            seen => KEYS.map(|key| request.seen_setting(key)).join(" "),
            is_set => !(english.is_empty() && german.is_empty() && translations(request).is_empty()),
            refused,
            keeps => request.site.admin.cluster_documents().is_some(),
        },
    )
}

/// `POST /console/settings/notice`: all four values at once; empty ones are removed.
pub(super) async fn save(request: SignedInRequest) -> Response {
    let given = |name| {
        let text = request.form.one(name).ok().flatten().unwrap_or_default();
        text.replace("\r\n", "\n").trim().to_owned()
    };
    let notice = Notice {
        values: [
            given("english"),
            given("german"),
            given("from"),
            given("until"),
        ],
        zone: given("zone"),
    };
    let wish = given("do");
    let seen = given("seen");
    let mut seen = seen.split(' ');
    let changes = KEYS.iter().zip(&notice.values).map(|(key, value)| {
        let value = match key.contains("text") {
            true => value.clone(),
            false if value.is_empty() => String::new(),
            false => format!("{value}{}", notice.zone),
        };
        let is_kept = !value.is_empty() && wish != "remove";
        let content = is_kept.then(|| toml::Value::String(value).to_string());
        change(key, content, seen.next().unwrap_or_default())
    });
    let removed = translations(&request)
        .into_iter()
        .filter(|_| wish == "remove");
    let changes = changes.chain(removed.map(|key| change(key, None, &request.seen_setting(key))));
    let said = match wish.as_str() {
        "remove" => "notice_removed",
        _ => "notice_saved",
    };
    match request.put(changes.collect()).await {
        Ok(_) => request.done(&format!("{PATH}/notice"), said, &[]),
        Err(refused) => page(&request, &notice, &message(&refused)),
    }
}

/// Those of [`TRANSLATIONS`] that are set.
fn translations(request: &SignedInRequest) -> Vec<&'static str> {
    let mut keys = TRANSLATIONS.to_vec();
    keys.retain(|key| {
        request
            .setting(key)
            .last()
            .and_then(Version::content)
            .is_some()
    });
    keys
}

/// The difference to UTC with which a moment is written.
fn zone_of(moment: &str) -> Option<String> {
    let zone = moment.get(moment.len().checked_sub(UTC.len())?..)?;
    zones().into_iter().find(|one| one == zone)
}

fn zones() -> Vec<String> {
    let mut all: Vec<i32> = (-12..=14).map(|hour| hour * 60).chain(QUARTERS).collect();
    all.sort_unstable();
    let text = |minutes: i32| {
        let sign = if minutes < 0 { '-' } else { '+' };
        let minutes = minutes.abs();
        format!("{sign}{:02}:{:02}", minutes / 60, minutes % 60)
    };
    all.into_iter().map(text).collect()
}

/// A moment as a field for date and time shows it.
fn local(moment: &str, zone: &str) -> String {
    let Ok(at) = moment.parse::<Timestamp>() else {
        return String::new();
    };
    let seconds = || {
        let (hours, minutes) = zone.get(1..)?.split_once(':')?;
        let seconds = hours.parse::<i32>().ok()? * 3_600 + minutes.parse::<i32>().ok()? * 60;
        let seconds = if zone.starts_with('-') {
            -seconds
        } else {
            seconds
        };
        Offset::from_seconds(seconds).ok()
    };
    let offset = seconds().unwrap_or(Offset::UTC);
    let there = at.to_zoned(TimeZone::fixed(offset));
    there.strftime("%Y-%m-%dT%H:%M").to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_moment_keeps_its_time_zone() {
        for (moment, zone, shown) in [
            ("2026-12-24 18:00+01:00", Some("+01:00"), "2026-12-24T18:00"),
            ("2026-12-24T18:00-03:30", Some("-03:30"), "2026-12-24T18:00"),
            ("2026-12-24T18:00:00Z", None, "2026-12-24T18:00"),
            ("", None, ""),
        ] {
            let found = zone_of(moment);
            assert_eq!(found.as_deref(), zone);
            assert_eq!(local(moment, found.as_deref().unwrap_or(UTC)), shown);
        }
    }
}
