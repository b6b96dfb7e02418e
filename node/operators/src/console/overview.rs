//! `/console`: what needs attention, how busy the cluster is, and the state of its nodes, providers, keys and certificates.

use std::collections::BTreeMap;

use axum::Router;
use axum::response::Response;
use minijinja::value::Serde;
use minijinja::{Value, context};

use super::{Console, ConsolePage, SignedInRequest};
use crate::admin::SessionActivity;
use crate::admin::doctor::cluster_diagnostics;
use crate::admin::throttles::{ThrottleQuery, find_throttles};
use castor_api::doctor::{self, CheckOutcome, ClusterDiagnostics};
use castor_api::status::{LinkStatus, MemberStatus, NodeStatus, node_sort_key};
use castor_ops::session_journal;
use castor_web::routing::get;

pub(super) const PAGE: ConsolePage = ConsolePage {
    name: "overview",
    path: "",
    templates: &[(
        "overview.html",
        include_str!("../../templates/console/overview.html"),
    )],
    messages: [
        include_str!("../../templates/console/overview.en.toml"),
        include_str!("../../templates/console/overview.de.toml"),
    ],
    routes,
};

/// The login plot has one bar for each minute.
const PLOT_SIZE: PlotSize = PlotSize {
    height: 40,
    column_width: 4,
};

/// The dimensions of a bar chart, in SVG units.
#[derive(Clone, Copy)]
pub(super) struct PlotSize {
    pub(super) height: usize,
    /// The width of one bar and the gap after it.
    pub(super) column_width: usize,
}

fn routes(console: &Console) -> Router<Console> {
    Router::new()
        .route(&console.full_path(""), get(show))
        .route(&console.full_path("/"), get(show))
}

async fn show(request: SignedInRequest) -> Response {
    let admin = &request.site.admin;
    let collected = match cluster_diagnostics(admin).await {
        Ok(collected) => collected,
        Err(error) => return request.admin_error_page(&error),
    };
    let findings = collected
        .as_ref()
        .map(|diagnostics| finding_rows(&request, diagnostics));
    let diagnostics = match collected {
        Some(diagnostics) => diagnostics,
        None => ClusterDiagnostics {
            status: admin.status().await,
            ..ClusterDiagnostics::default()
        },
    };
    let activity = match admin.sessions.activity().await {
        Ok(activity) => activity,
        Err(error) => return request.admin_error_page(&error),
    };
    let throttled = find_throttles(admin, &ThrottleQuery::default()).await;
    request.render(
        "overview.html",
        context! {
            findings => findings.unwrap_or_default(),
            crash_safety => diagnostics.status.crash_safety().map(|safety| Value::from(Serde(safety))),
            activity => activity_context(&activity),
            throttled => throttled.map_or(0, |counters| counters.len()),
            nodes => node_rows(&diagnostics),
            matrix => matrix_rows(&diagnostics.status),
            providers => provider_rows(&diagnostics),
            keys => key_rows(&request),
            certificates => certificate_rows(&diagnostics),
        },
    )
}

/// Runs the checks of `castor doctor` that need no probe. The checks report only the number of
/// invalid files, so this node's file errors are appended.
fn finding_rows(request: &SignedInRequest, diagnostics: &ClusterDiagnostics) -> Vec<Value> {
    let now = i64::try_from(request.site.sso.replica.wall_now().as_secs()).unwrap_or(i64::MAX);
    let checks = doctor::run_checks(diagnostics, now).into_iter();
    let reported = checks.flat_map(|(_, outcome)| match outcome {
        CheckOutcome::Failed(findings) => findings,
        CheckOutcome::Passed | CheckOutcome::Untested(_) => Vec::new(),
    });
    let reported = reported.map(|reported| {
        context! { code => reported.code, says => reported.message, remedy => reported.remedy }
    });
    let lines = diagnostics.status.degraded.iter().flatten();
    let lines = lines.filter(|line| !session_journal::is_fault_line(line));
    let lines = lines.map(|line| {
        context! { code => "left-out", says => line, remedy => "" }
    });
    reported.chain(lines).collect()
}

/// Builds a bar chart as a single SVG path, because one element per bar would make the page large.
pub(super) fn bar_chart_path(
    counts: impl Iterator<Item = usize> + Clone,
    size: PlotSize,
) -> String {
    let height = size.height;
    let max = counts.clone().max().unwrap_or_default();
    let bars = counts.enumerate().filter(|(_, count)| *count > 0);
    let bars = bars.map(|(index, count)| {
        let bar_height = (count * height).div_ceil(max.max(1));
        let (left, bar_width) = (index * size.column_width, size.column_width - 1);
        format!("M{left} {height}v-{bar_height}h{bar_width}v{bar_height}z")
    });
    bars.collect()
}

fn activity_context(activity: &SessionActivity) -> Value {
    let most = activity
        .logins_per_minute
        .iter()
        .copied()
        .max()
        .unwrap_or_default();
    context! {
        sessions => activity.sessions,
        minute => activity.logins_per_minute.first(),
        hour => activity.logins_per_minute.iter().sum::<usize>(),
        most,
        bars => bar_chart_path(activity.logins_per_minute.iter().rev().copied(), PLOT_SIZE),
        height => PLOT_SIZE.height,
        width => PLOT_SIZE.column_width * activity.logins_per_minute.len(),
    }
}

/// Sorts the nodes by name, so that the order does not depend on which node serves the page.
fn node_rows(diagnostics: &ClusterDiagnostics) -> Vec<Value> {
    let status = &diagnostics.status;
    let infos: BTreeMap<&str, _> = (diagnostics.nodes.iter())
        .filter_map(|(node, report)| Some((node.as_str(), report.info.as_ref()?)))
        .collect();
    let local = MemberStatus {
        clock_offset_seconds: Some(status.clock_offset_seconds),
        ..status.local_member()
    };
    let mut members: Vec<&MemberStatus> = status.members.iter().chain([&local]).collect();
    members.sort_by_key(|member| node_sort_key(&member.node));
    let rows = members.into_iter().map(|node| {
        let is_asked = node.is_self == Some(true);
        let local = status.version.as_deref().filter(|_| is_asked);
        let version = local.or_else(|| Some(infos.get(&*node.node)?.version.as_str()));
        context! {
            name => node.node.as_str(),
            is_asked,
            state => node.state.as_str(),
            lag => node.lag_seconds.map(format_seconds),
            backlog => node.backlog_deltas,
            clock => node.clock_offset_seconds.flatten().map(format_seconds),
            version,
        }
    });
    rows.collect()
}

fn matrix_rows(status: &NodeStatus) -> Vec<Value> {
    let name = |link| match link {
        LinkStatus::Same => "same",
        LinkStatus::Up => "up",
        LinkStatus::Down => "down",
        LinkStatus::Unknown => "unknown",
    };
    let rows = status.link_matrix().into_iter().map(|(node, links)| {
        context! { node, links => links.into_iter().map(name).collect::<Vec<_>>() }
    });
    rows.collect()
}

/// Formats seconds for a table cell, and never gives `-0`.
fn format_seconds(seconds: f64) -> String {
    let text = format!("{seconds:.2}");
    match text.trim_start_matches('-').trim_matches(['0', '.']) {
        "" => "0 s".to_owned(),
        _ => format!("{text} s"),
    }
}

/// Returns the state of each external IdP, merged over all nodes.
fn provider_rows(diagnostics: &ClusterDiagnostics) -> Vec<Value> {
    let rows = diagnostics.upstreams.summary().into_iter().map(|provider| {
        context! {
            name => provider.name,
            protocol => provider.protocol,
            fetched => provider.fetched,
            problem => provider.problem.is_some(),
            certificate_ends => provider.certificate_expires,
            own_certificate_ends => provider.own_certificate_expires,
            last_success => provider.last_success,
            last_error => provider.last_error.map(|(when, why)| context! { when, why }),
        }
    });
    rows.collect()
}

fn key_rows(request: &SignedInRequest) -> Vec<Value> {
    let ring = request.site.sso.replica.keyring();
    let keys = ring.iter().map(|entry| {
        let (id, created) = (entry.id().to_string(), entry.key().created().as_millis());
        context! { id, role => entry.role().as_str(), created }
    });
    keys.collect()
}

/// Returns this node's certificate files and the certificates of its peers, earliest expiry first.
fn certificate_rows(diagnostics: &ClusterDiagnostics) -> Vec<Value> {
    let to_millis = |seconds: i64| u64::try_from(seconds).unwrap_or_default() * 1_000;
    let local_node = diagnostics.status.node.as_str();
    let files = diagnostics.certificates.iter().map(|file| {
        context! { node => local_node, key => file.key.as_str(), ends => to_millis(file.expires) }
    });
    let peers = diagnostics.nodes.iter().filter_map(|(node, report)| {
        let expires = report.info.as_ref()?.expires?;
        let is_peer = node != local_node;
        is_peer.then(
            || context! { node => node.as_str(), key => "cluster.certificate", ends => to_millis(expires) },
        )
    });
    let mut rows: Vec<Value> = files.chain(peers).collect();
    rows.sort_by_key(|row| row.get_attr("ends").ok());
    rows
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn seconds_are_formatted_compactly() {
        for (value, expected) in [
            (0.0, "0 s"),
            (-0.001, "0 s"),
            (-1.5, "-1.50 s"),
            (0.02, "0.02 s"),
        ] {
            assert_eq!(format_seconds(value), expected);
        }
    }
}
