//! `castor audit why`: says why requests were refused.

use clap::Args;

use crate::client::{Client, NodeArgs, encode, read_answer};
use crate::sessions::age;
use crate::table::harmless;
use crate::{Done, print, print_json, say};
use castor_api::refusals::{Refusal, Refusals};

#[derive(Debug, Args)]
pub(super) struct WhyArgs {
    /// User name.
    #[arg(long)]
    user: Option<String>,
    /// Part of the service URL.
    #[arg(long, value_name = "TEXT")]
    application: Option<String>,
    /// Reference shown on an error page, or a request id from a log.
    #[arg(long)]
    reference: Option<String>,
    /// Only refusals at most this old: seconds, or a duration such as 90m, 2h or 7d.
    #[arg(long, value_name = "AGE", value_parser = age)]
    since: Option<u64>,
    /// Only refusals at least this old.
    #[arg(long, value_name = "AGE", value_parser = age)]
    until: Option<u64>,
    /// Shows logins to federation SPs instead of refusals, and why each attribute was released or
    /// withheld.
    #[arg(long)]
    attributes: bool,
    /// Maximum number of results, up to 4000.
    #[arg(long, default_value_t = 20)]
    limit: usize,
    #[command(flatten)]
    node: NodeArgs,
    /// Prints JSON.
    #[arg(long)]
    json: bool,
}

pub(super) fn run(args: &WhyArgs) -> Done {
    let number = |number: u64| number.to_string();
    let pairs = [
        ("user", args.user.clone()),
        ("application", args.application.clone()),
        ("reference", args.reference.clone()),
        ("since", args.since.map(number)),
        ("until", args.until.map(number)),
        ("attributes", args.attributes.then(|| true.to_string())),
        ("limit", Some(args.limit.to_string())),
    ];
    let path = format!("/admin/v1/refusals?{}", encode(&pairs));
    let answer = Client::new(&args.node)?.get(&path)?;
    let found: Refusals = read_answer(&answer)?;
    if args.json {
        print_json(&answer)?;
    } else {
        let texts: Vec<String> = found.refusals.iter().map(shown).collect();
        print(&texts.join("\n"))?;
    }
    for node in &found.silent_nodes {
        let node = harmless(node);
        say(&format!("{node} did not answer: its refusals are missing"));
    }
    if found.withheld {
        say("some refusals are missing: their user may be an administrator");
    }
    if found.more {
        say("there are more; narrow the search or raise --limit");
    }
    match (found.refusals.is_empty(), &args.reference) {
        (false, _) => Ok(()),
        (true, None) if args.attributes => {
            say("no matching login since the nodes started");
            Ok(())
        }
        (true, None) => {
            say("no matching refusal since the nodes started");
            Ok(())
        }
        (true, Some(_)) => {
            Err(anyhow::anyhow!("no refusal with this reference since the nodes started").into())
        }
    }
}

/// A refusal in a few lines.
fn shown(refusal: &Refusal) -> String {
    let person = refusal.person.as_deref().unwrap_or("unknown user");
    let mut lines = vec![format!("{} on {}: {person}", refusal.when, refusal.node)];
    if let (Some(first), Some(url)) = (lines.first_mut(), &refusal.application) {
        first.push_str(&format!(" at {url}"));
    }
    lines.push(refusal.says.clone());
    lines.extend(refusal.rule.iter().map(|rule| format!("rule: {rule}")));
    lines.extend(refusal.decisions.iter().map(ToString::to_string));
    if let Some(url) = &refusal.issued_for {
        lines.push(format!("issued for: {url}"));
    }
    for url in &refusal.registered {
        lines.push(format!("registered: {url}"));
    }
    if let Some(ticket) = &refusal.ticket {
        let age = refusal
            .age_ms
            .map(|ms| format!(", {:.1} s old", ms as f64 / 1_000.0));
        lines.push(format!("ticket: {ticket}{}", age.unwrap_or_default()));
    }
    if let Some(mask) = &refusal.mask {
        lines.push(format!("in the audit log: {mask}"));
    }
    if let Some(reference) = &refusal.reference {
        lines.push(format!("reference: {reference}"));
    }
    let lines: Vec<String> = lines.iter().map(|line| harmless(line)).collect();
    format!("{}\n", lines.join("\n  "))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_refusal_is_told_in_a_few_lines_without_control_characters() {
        let refusal = serde_json::json!({
            "when": "2026-07-01T08:15:30.123Z", "node": "cas1", "person": "jane\u{1b}[2J",
            "application": "https://b.example/", "issued_for": "https://a.example/", "registered": ["https://c.example/"],
            "action": "SERVICE_TICKET_VALIDATE_FAILED", "reason": "other_application", "says": "Told.",
            "reference": "0123-4567", "request_id": "x", "ticket": "ST-1-*****abc", "age_ms": 1_250,
            "address": null, "of_a_later_release": 1,
        });
        assert_eq!(
            shown(&read_answer(&refusal).unwrap()),
            "2026-07-01T08:15:30.123Z on cas1: jane\\u{1b}[2J at https://b.example/\n  Told.\n  \
             issued for: https://a.example/\n  registered: https://c.example/\n  ticket: ST-1-*****abc, 1.2 s old\n  reference: 0123-4567\n"
        );
    }
}
