//! Shows what the nodes have seen of another provider at which people sign in.

use serde_json::{Value, json};

use crate::table::harmless;
use castor_api::upstream::UpstreamState;
use castor_util::clock::{stamp, timestamp};
use castor_util::words::count_of;

/// A paragraph with what applies to its protocol.
pub(super) fn as_text(state: &UpstreamState, now: u64) -> String {
    let day = |date: u64| format!("ends on {}", timestamp(date).strftime("%Y-%m-%d"));
    let read = state.fetched.map(|date| format!("read {}", ago(date, now)));
    let metadata = match (read, &state.problem) {
        (read, None) => read,
        (None, Some(_)) => Some("cannot be fetched or used".to_owned()),
        (Some(read), Some(_)) => Some(format!("{read}; see the finding")),
    };
    let success = state.last_success.map(|date| ago(date, now));
    let success = success.unwrap_or_else(|| "none since the nodes started".to_owned());
    let error = state.last_error.as_ref();
    let lines = [
        ("return address", Some(state.return_url.clone())),
        ("metadata", metadata),
        ("its certificate", state.certificate_ends.map(day)),
        ("Castor's certificate", state.own_certificate_ends.map(day)),
        ("last login", Some(success)),
        (
            "last error",
            error.map(|(date, why)| format!("{}: {why}", ago(*date, now))),
        ),
    ];
    let mut out = format!(
        "\nprovider {} ({})\n",
        harmless(&state.name),
        harmless(&state.protocol)
    );
    for (name, says) in lines {
        out.extend(says.map(|says| format!("  {name}: {}\n", harmless(&says))));
    }
    out
}

pub(super) fn as_json(state: &UpstreamState) -> Value {
    let error = state.last_error.as_ref();
    json!({
        "name": state.name,
        "protocol": state.protocol,
        "return_url": state.return_url,
        "metadata_fetched": state.fetched.map(stamp),
        "metadata_problem": state.problem,
        "certificate_ends": state.certificate_ends.map(stamp),
        "own_certificate_ends": state.own_certificate_ends.map(stamp),
        "last_success": state.last_success.map(stamp),
        "last_error": error.map(|(date, why)| json!({ "when": stamp(*date), "why": why })),
    })
}

fn ago(date: u64, now: u64) -> String {
    let age = match now.saturating_sub(date) / 1_000 {
        seconds @ ..120 => format!("{seconds} s"),
        seconds @ ..7_200 => format!("{} min", seconds / 60),
        seconds @ ..172_800 => format!("{} h", seconds / 3_600),
        seconds => count_of(seconds / 86_400, "day", "days"),
    };
    format!("{age} ago")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_provider_has_the_lines_that_apply_and_its_words_are_harmless() {
        let now = 1_800_000_000_000;
        let state = UpstreamState {
            name: "partner".to_owned(),
            protocol: "saml".to_owned(),
            return_url: "https://sso.example.edu/cas/login/partner".to_owned(),
            fetched: Some(now - 600_000),
            certificate_ends: Some(now),
            last_error: Some((now - 3 * 86_400_000, "it says \u{1b}[2J".to_owned())),
            ..UpstreamState::default()
        };
        assert_eq!(
            as_text(&state, now),
            "\nprovider partner (saml)\n  return address: https://sso.example.edu/cas/login/partner\n  metadata: read 10 min ago\n  \
             its certificate: ends on 2027-01-15\n  last login: none since the nodes started\n  \
             last error: 3 days ago: it says \\u{1b}[2J\n"
        );
    }
}
