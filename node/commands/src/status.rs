//! `castor status`: shows the node and what it knows of its cluster.

use std::collections::BTreeMap;

use clap::Args;

use super::client::{Client, NodeArgs, read_answer};
use super::table::{self, Column, cell, harmless};
use super::{Done, Failure, print, print_json};
use castor_api::status::{Bootstrap, BriefStatus, Link, Member, Status, order};

/// A table of more peers gets a summary.
const AT_A_GLANCE: usize = 8;
/// From this lag on the summary names a peer, seconds. Changes take a third of a second at most while nothing is wrong.
const BEHIND: f64 = 1.0;

/// Shows the status of this node and its cluster. Exits with 3 if a member is not ready or a seed
/// is unreachable.
#[derive(Debug, Args)]
#[command(
    after_help = "Examples:\n  castor status\n  castor status --json --socket /run/castor/admin.sock\n\n\
    Columns: LAG s is the age in seconds of the oldest change that the peer has not \
    acknowledged. BACKLOG is the number of unacknowledged changes. CLOCK s is the clock skew \
    between the peer and this node. INCARNATION is a number that changes each time the node \
    starts.\n\nIn the table of links, each row shows which peers one node can reach: yes, NO, or \
    ? if there is no report from that node."
)]
pub(super) struct StatusArgs {
    #[command(flatten)]
    node: NodeArgs,
    /// Prints JSON.
    #[arg(long)]
    json: bool,
}

pub(super) fn run(args: &StatusArgs) -> Done {
    let answer = Client::new(&args.node)?.get("/admin/v1/status")?;
    // The socket of the help desk does not show the cluster.
    if let Some(only) = read_answer::<BriefStatus>(&answer)?.only {
        return Err(anyhow::anyhow!("{}", harmless(&only)).into());
    }
    let status: Status = read_answer(&answer)?;
    if args.json {
        print_json(&answer)?;
    } else {
        print(&describe(&status))?;
    }
    match status.healthy {
        true => Ok(()),
        false => Err(Failure::NotHealthy),
    }
}

/// The progress of a node that fills itself.
fn filling(bootstrap: &Bootstrap) -> String {
    if let Some(why) = bootstrap.explain_block() {
        return format!("waiting: {why}. {}\n", bootstrap.advise());
    }
    let left = match bootstrap.seconds_left {
        Some(left) => format!("about {left:.1} s left"),
        None => "no estimate yet".to_owned(),
    };
    format!(
        "bootstrapping from peers: {} of {} shards, {} tickets in {} s, {left}\n",
        bootstrap.shards,
        bootstrap.shards_total,
        bootstrap.entries,
        cell(bootstrap.seconds),
    )
}

/// What the node does not reach, and what follows from that.
fn connectivity(status: &Status) -> String {
    let mut out = String::new();
    if let Some(state @ ("minority" | "isolated")) = status.connectivity.as_deref() {
        out.push_str(&format!("connectivity: {state}\n"));
    }
    if status.state == "ready" && status.primary == Some(false) {
        out.push_str("this node is the reverse proxy's last resort\n");
    }
    for seed in status.seeds.iter().flatten() {
        out.push_str(&harmless(&format!("seed {}: {}", seed.seed, seed.detail)));
        out.push('\n');
    }
    let is_reached = |name: &&String| {
        **name == status.node
            || status
                .members
                .iter()
                .any(|member| member.node == **name && member.link == Some(true))
    };
    let voters = status.voters.iter().flat_map(|voters| {
        if voters.names.is_empty() {
            &voters.target
        } else {
            &voters.names
        }
    });
    let unreached: Vec<&str> = voters
        .filter(|name| !is_reached(name))
        .map(String::as_str)
        .collect();
    if !unreached.is_empty() {
        out.push_str(&format!(
            "voters not reached: {}\n",
            harmless(&unreached.join(", "))
        ));
    }
    out.extend(
        status
            .voters
            .as_ref()
            .filter(|voters| voters.is_pending())
            .map(super::voters::describe),
    );
    out.extend(status.describe_tokens().map(|line| harmless(&line) + "\n"));
    if status.mfa_quorum == Some(false) {
        out.push_str("no MFA quorum: most voters are unreachable or have just started; see `castor factors without-quorum`\n");
    }
    out
}

/// Who reaches whom. Of many nodes, only the missing links are listed.
fn links(status: &Status) -> String {
    let matrix = status.matrix();
    if status.reaches.is_none() || matrix.len() < 2 {
        return String::new();
    }
    if matrix.len() > AT_A_GLANCE {
        let lines = matrix.iter().filter_map(|(from, links)| {
            let down = matrix
                .iter()
                .zip(links)
                .filter(|(_, link)| **link == Link::Down);
            let down: Vec<&str> = down.map(|((to, _), _)| *to).collect();
            (!down.is_empty())
                .then(|| harmless(&format!("{from} does not reach {}", down.join(", "))) + "\n")
        });
        return lines.collect();
    }
    let names = matrix.iter().map(|(node, _)| node.len());
    let width = names.max().unwrap_or(0).max("LINKS".len());
    let line = |first: &str, cells: Vec<&str>| {
        let cells = [first].into_iter().chain(cells);
        let cells: String = cells.map(|cell| format!("{cell:width$}  ")).collect();
        harmless(cells.trim_end()) + "\n"
    };
    let word = |link: &Link| match link {
        Link::Same => "-",
        Link::Up => "yes",
        Link::Down => "NO",
        Link::Unknown => "?",
    };
    let head = line("LINKS", matrix.iter().map(|(node, _)| *node).collect());
    let rows = matrix
        .iter()
        .map(|(from, links)| line(from, links.iter().map(word).collect()));
    format!("\n{head}{}", rows.collect::<String>())
}

/// The build of the node, and the peers that have another one.
fn builds(status: &Status) -> String {
    let Some(own) = &status.build else {
        return String::new();
    };
    let mut others: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    for member in &status.members {
        let build = member.build.as_deref().unwrap_or("unknown");
        if build != own {
            others.entry(build).or_default().push(&member.node);
        }
    }
    let others = others
        .iter()
        .map(|(build, nodes)| format!("; {build} on {}", nodes.join(", ")));
    harmless(&format!("build: {own}{}", others.collect::<String>())) + "\n"
}

/// How many tickets the node has, and their size.
fn tickets(status: &Status) -> String {
    let tickets: Vec<String> = status
        .tickets
        .iter()
        .flatten()
        .map(|(kind, count)| format!("{kind} {count}"))
        .collect();
    format!(
        "tickets: {}; {} bytes\n\n",
        tickets.join(", "),
        cell(status.store_bytes)
    )
}

fn describe(status: &Status) -> String {
    let degraded = status.degraded.as_deref().unwrap_or_default();
    let mut out = format!(
        "{} is {}{}\nversion {} (revision {}, wire {}), incarnation {}\n",
        status.node,
        status.state,
        if degraded.is_empty() {
            ""
        } else {
            ", degraded"
        },
        cell(&status.version),
        cell(&status.revision),
        cell(status.wire),
        cell(&status.incarnation),
    );
    out.push_str(&builds(status));
    out.push_str(&connectivity(status));
    if let Some(Some(zone)) = &status.zone {
        out.push_str(&format!("zone: {zone}\n"));
    }
    if let Some(problem) = &status.problem {
        out.push_str(&format!("problem: {problem}\n"));
    }
    for line in degraded {
        out.push_str(&format!("degraded: {line}\n"));
    }
    for line in status.differences.iter().flatten() {
        out.push_str(&format!("differs: {}\n", harmless(line)));
    }
    if let Some(Some(advice)) = &status.advice {
        out.push_str(&format!("advice: {advice}\n"));
    }
    if status.upgrade.as_deref() == Some("open") {
        out.push_str(
            "you can still roll back to the previous release; `castor upgrade finish` ends the \
             upgrade\n",
        );
    }
    if let Some(Some(seconds @ 1..)) = status.votes_on_codes_in_seconds {
        out.push_str(&format!("joins the MFA quorum in {seconds} s\n"));
    }
    if let Some(bootstrap) = status.bootstrap.as_ref().filter(|one| !one.done) {
        out.push_str(&filling(bootstrap));
    }
    if status.clock_ok == Some(false) {
        let offset = cell(status.clock_offset_seconds);
        out.push_str(&format!(
            "the clock of this host differs by {offset} s from most others: check that it is synchronised \
             (timedatectl)\n"
        ));
    }
    out.push_str(&tickets(status));
    out.push_str(&members(&status.members));
    out.push_str(&links(status));
    out
}

fn members(members: &[Member]) -> String {
    if members.is_empty() {
        return "no other node is known\n".to_owned();
    }
    let mut columns: Vec<Column<Member>> = vec![
        ("PEER", |one| cell(&one.node)),
        ("STATE", |one| cell(&one.state)),
        ("LINK", |one| cell(one.link)),
        ("WIRE", |one| cell(one.wire)),
        ("LAG s", |one| cell(one.lag_seconds)),
        ("BACKLOG", |one| cell(one.backlog_deltas)),
        ("CLOCK s", |one| cell(one.clock_offset_seconds)),
        ("INCARNATION", |one| cell(&one.incarnation)),
    ];
    if members.iter().any(|one| matches!(one.zone, Some(Some(_)))) {
        columns.insert(1, ("ZONE", |one| cell(&one.zone)));
    }
    let mut members = members.to_vec();
    members.sort_by(|a, b| order(&a.node).cmp(&order(&b.node)));
    let mut out = table::of(&columns, &members);
    if members.len() > AT_A_GLANCE {
        out.push_str(&summary(&members));
    }
    out
}

/// How many peers are ready, and which are not. It stands below the table, whose top may have left the screen.
fn summary(members: &[Member]) -> String {
    let mut others: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    for one in members {
        let what = match one.state.as_str() {
            "ready" if one.link == Some(false) => "no link",
            "ready" if one.lag_seconds.is_some_and(|lag| lag >= BEHIND) => "behind",
            "ready" => continue,
            other => other,
        };
        others.entry(what).or_default().push(&one.node);
    }
    let well = members.len() - others.values().map(Vec::len).sum::<usize>();
    let mut out = format!(
        "\n{well} of {} peers are ready and up to date\n",
        members.len()
    );
    for (what, nodes) in others {
        out.push_str(&format!("{what}: {}\n", nodes.join(", ")));
    }
    out
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn shown(status: &Value) -> String {
        describe(&read_answer(status).unwrap())
    }

    #[test]
    fn peers_with_another_build_are_named() {
        let text = shown(&json!({"build": "profiled", "members": [
            {"node": "cas2", "build": "plain"}, {"node": "cas3", "build": "profiled"}, {"node": "cas4"},
        ]}));
        assert!(
            text.contains("\nbuild: profiled; plain on cas2; unknown on cas4\n"),
            "{text}"
        );
        assert!(!shown(&json!({})).contains("build"));
    }

    #[test]
    fn a_node_that_does_not_vote_yet_says_so() {
        let of = |seconds: Value| shown(&json!({ "votes_on_codes_in_seconds": seconds }));
        assert!(of(42.into()).contains("\njoins the MFA quorum in 42 s\n"));
        assert!(!of(0.into()).contains("joins") && !of(Value::Null).contains("joins"));
    }

    #[test]
    fn many_peers_stand_in_the_order_of_their_numbers_above_a_summary() {
        let peer = |number: usize| {
            json!({
                "node": format!("cas{number}"),
                "state": if number.is_multiple_of(14) { "dead" } else { "ready" },
                "link": number != 3,
                "lag_seconds": if number == 20 { 4.0 } else { 0.2 },
            })
        };
        let of =
            |last| shown(&json!({ "members": (2..=last).rev().map(peer).collect::<Vec<_>>() }));
        let shown = of(30);
        let names = shown.lines().filter_map(|line| line.strip_prefix("cas"));
        let numbers = names.map(|rest| rest.split(' ').next().unwrap().parse::<usize>().unwrap());
        assert!(numbers.eq(2..=30), "{shown}");
        let summary = "\n25 of 29 peers are ready and up to date\nbehind: cas20\ndead: cas14, cas28\nno link: cas3\n";
        assert!(shown.ends_with(summary), "{shown}");
        assert!(!of(9).contains("peers"));
    }

    #[test]
    fn the_links_show_which_node_is_cut_off() {
        let text = shown(&json!({
            "node": "cas1", "members": [{"node": "cas3"}, {"node": "cas2"}],
            "reaches": {"cas1": ["cas2"], "cas2": ["cas1"]},
        }));
        let links = "LINKS  cas1   cas2   cas3\ncas1   -      yes    NO\ncas2   yes    -      NO\ncas3   ?      ?      -\n";
        assert!(text.ends_with(links), "{text}");
    }

    #[test]
    fn zones_are_shown_where_there_are_any() {
        let of = |own: Value, peer: Value| {
            shown(&json!({
                "node": "cas1", "zone": own, "members": [{"node": "cas2", "zone": peer}],
            }))
        };
        let shown = of("north".into(), "south".into());
        assert!(shown.contains("\nzone: north\n"), "{shown}");
        assert!(shown.contains("PEER  ZONE "), "{shown}");
        assert!(shown.contains("cas2  south "), "{shown}");
        let shown = of(Value::Null, Value::Null);
        assert!(!shown.to_lowercase().contains("zone"), "{shown}");
    }
}
