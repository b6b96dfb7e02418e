//! Renders the state of an external IdP, as observed by the nodes.

use serde_json::{Value, json};

use crate::table::sanitize;
use castor_api::upstream::UpstreamState;
use castor_proto::time::WallMs;
use castor_util::clock::{format_timestamp, timestamp};
use castor_util::formatting::pluralize;

/// Omits the lines that do not apply to the IdP's protocol.
pub(super) fn render_text(state: &UpstreamState, now: u64) -> String {
    let format_expiry = |time_ms: u64| {
        format!(
            "ends on {}",
            timestamp(WallMs::from_millis(time_ms)).strftime("%Y-%m-%d")
        )
    };
    let fetched = state
        .fetched
        .map(|time_ms| format!("read {}", format_ago(time_ms, now)));
    let metadata = match (fetched, &state.problem) {
        (fetched, None) => fetched,
        (None, Some(_)) => Some("cannot be fetched or used".to_owned()),
        (Some(fetched), Some(_)) => Some(format!("{fetched}; see the finding")),
    };
    let success = state.last_success.map(|time_ms| format_ago(time_ms, now));
    let success = success.unwrap_or_else(|| "none since the nodes started".to_owned());
    let error = state.last_error.as_ref();
    let lines = [
        ("return address", Some(state.return_url.clone())),
        ("metadata", metadata),
        (
            "its certificate",
            state.certificate_expires.map(format_expiry),
        ),
        (
            "Castor's certificate",
            state.own_certificate_expires.map(format_expiry),
        ),
        ("last login", Some(success)),
        (
            "last error",
            error.map(|(time_ms, reason)| format!("{}: {reason}", format_ago(*time_ms, now))),
        ),
    ];
    let mut out = format!(
        "\nprovider {} ({})\n",
        sanitize(&state.name),
        sanitize(&state.protocol)
    );
    for (name, value) in lines {
        out.extend(value.map(|value| format!("  {name}: {}\n", sanitize(&value))));
    }
    out
}

pub(super) fn render_json(state: &UpstreamState) -> Value {
    let format_time = |ms| format_timestamp(WallMs::from_millis(ms));
    let error = state.last_error.as_ref();
    json!({
        "name": state.name,
        "protocol": state.protocol,
        "return_url": state.return_url,
        "metadata_fetched": state.fetched.map(format_time),
        "metadata_problem": state.problem,
        "certificate_ends": state.certificate_expires.map(format_time),
        "own_certificate_ends": state.own_certificate_expires.map(format_time),
        "last_success": state.last_success.map(format_time),
        "last_error": error.map(|(time_ms, reason)| json!({ "when": format_time(*time_ms), "why": reason })),
    })
}

fn format_ago(time_ms: u64, now: u64) -> String {
    let age = match now.saturating_sub(time_ms) / 1_000 {
        seconds @ ..120 => format!("{seconds} s"),
        seconds @ ..7_200 => format!("{} min", seconds / 60),
        seconds @ ..172_800 => format!("{} h", seconds / 3_600),
        seconds => pluralize(seconds / 86_400, "day", "days"),
    };
    format!("{age} ago")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn renders_applicable_lines_and_escapes_idp_text() {
        let now = 1_800_000_000_000;
        let state = UpstreamState {
            name: "partner".to_owned(),
            protocol: "saml".to_owned(),
            return_url: "https://sso.example.edu/cas/login/partner".to_owned(),
            fetched: Some(now - 600_000),
            certificate_expires: Some(now),
            last_error: Some((now - 3 * 86_400_000, "it says \u{1b}[2J".to_owned())),
            ..UpstreamState::default()
        };
        assert_eq!(
            render_text(&state, now),
            "\nprovider partner (saml)\n  return address: https://sso.example.edu/cas/login/partner\n  metadata: read 10 min ago\n  \
             its certificate: ends on 2027-01-15\n  last login: none since the nodes started\n  \
             last error: 3 days ago: it says \\u{1b}[2J\n"
        );
    }
}
