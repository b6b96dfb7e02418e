//! `/console`: what needs attention, how busy the cluster is, and the state of its nodes, providers, keys and certificates.

use std::collections::BTreeMap;

use axum::Router;
use axum::response::Response;
use minijinja::{Value, context};

use super::{Console, Page, SignedInRequest};
use crate::admin::{Activity, Throttled};
use castor_api::doctor::{self, Outcome, Picture};
use castor_api::status::{Link, Member, Status, order};
use castor_web::routing::get;

pub(super) const PAGE: Page = Page {
    name: "overview",
    path: "",
    templates: &[(
        "overview.html",
        include_str!("../../templates/console/overview.html"),
    )],
    texts: [
        include_str!("../../templates/console/overview.en.toml"),
        include_str!("../../templates/console/overview.de.toml"),
    ],
    routes,
};

/// Height of the plot of sign-ins, and the width of a minute in it.
const PLOT: (usize, usize) = (40, 4);

fn routes(console: &Console) -> Router<Console> {
    Router::new()
        .route(&console.at(""), get(show))
        .route(&console.at("/"), get(show))
}

async fn show(request: SignedInRequest) -> Response {
    let admin = &request.site.admin;
    let known = match admin.picture().await {
        Ok(known) => known,
        Err(hindrance) => return request.hindered(&hindrance),
    };
    let findings = known.as_ref().map(|picture| findings(&request, picture));
    let picture = match known {
        Some(picture) => picture,
        None => Picture {
            status: admin.status().await,
            ..Picture::default()
        },
    };
    let activity = match admin.activity().await {
        Ok(activity) => activity,
        Err(hindrance) => return request.hindered(&hindrance),
    };
    let throttled = admin.find_throttled(&Throttled::default()).await;
    request.page(
        "overview.html",
        context! {
            findings => findings.unwrap_or_default(),
            activity => busy(&activity),
            throttled => throttled.map_or(0, |found| found.len()),
            nodes => nodes(&picture),
            matrix => matrix(&picture.status),
            providers => providers(&picture),
            keys => keys(&request),
            certificates => certificates(&picture),
        },
    )
}

/// What `castor doctor` finds without leaving this node. It names files that a node cannot use only by their number, so those
/// of this node are added.
fn findings(request: &SignedInRequest, picture: &Picture) -> Vec<Value> {
    let now = i64::try_from(request.site.sso.replica.date_now() / 1_000).unwrap_or(i64::MAX);
    let checks = doctor::examine(picture, now).into_iter();
    let found = checks.flat_map(|(_, outcome)| match outcome {
        Outcome::Bad(findings) => findings,
        Outcome::Good | Outcome::Untested(_) => Vec::new(),
    });
    let found = found.map(|found| {
        context! { code => found.code, says => found.says, remedy => found.remedy }
    });
    let lines = picture.status.degraded.iter().flatten().map(|line| {
        context! { code => "left-out", says => line, remedy => "" }
    });
    found.chain(lines).collect()
}

/// Bars for these numbers, in a plot of this height, and with this width for each. They are one path, because an element for
/// each would make the page large.
pub(super) fn bars(
    counts: impl Iterator<Item = usize> + Clone,
    (height, width): (usize, usize),
) -> String {
    let most = counts.clone().max().unwrap_or_default();
    let bars = counts.enumerate().filter(|(_, count)| *count > 0);
    let bars = bars.map(|(at, count)| {
        let high = (count * height).div_ceil(most.max(1));
        let (left, bar) = (at * width, width - 1);
        format!("M{left} {height}v-{high}h{bar}v{high}z")
    });
    bars.collect()
}

fn busy(activity: &Activity) -> Value {
    let (height, width) = PLOT;
    let most = activity.minutes.iter().copied().max().unwrap_or_default();
    context! {
        sessions => activity.sessions,
        minute => activity.minutes.first(),
        hour => activity.minutes.iter().sum::<usize>(),
        most,
        bars => bars(activity.minutes.iter().rev().copied(), PLOT),
        height,
        width => width * activity.minutes.len(),
    }
}

/// Every node, by name: any of them may answer the next request.
fn nodes(picture: &Picture) -> Vec<Value> {
    let status = &picture.status;
    let abouts: BTreeMap<&str, _> = (picture.nodes.iter())
        .filter_map(|(node, said)| Some((node.as_str(), said.about.as_ref()?)))
        .collect();
    let own = Member {
        clock_offset_seconds: Some(status.clock_offset_seconds),
        ..status.own()
    };
    let mut all: Vec<&Member> = status.members.iter().chain([&own]).collect();
    all.sort_by_key(|member| order(&member.node));
    let rows = all.into_iter().map(|node| {
        let is_asked = node.is_self == Some(true);
        let own = status.version.as_deref().filter(|_| is_asked);
        let version = own.or_else(|| Some(abouts.get(&*node.node)?.version.as_str()));
        context! {
            name => node.node.as_str(),
            is_asked,
            state => node.state.as_str(),
            lag => node.lag_seconds.map(seconds),
            backlog => node.backlog_deltas,
            clock => node.clock_offset_seconds.flatten().map(seconds),
            version,
        }
    });
    rows.collect()
}

/// Who reaches whom.
fn matrix(status: &Status) -> Vec<Value> {
    let name = |link| match link {
        Link::Same => "same",
        Link::Up => "up",
        Link::Down => "down",
        Link::Unknown => "unknown",
    };
    let rows = status.matrix().into_iter().map(|(node, links)| {
        context! { node, links => links.into_iter().map(name).collect::<Vec<_>>() }
    });
    rows.collect()
}

/// Short enough for a table, and never `-0`.
fn seconds(seconds: f64) -> String {
    let text = format!("{seconds:.2}");
    match text.trim_start_matches('-').trim_matches(['0', '.']) {
        "" => "0 s".to_owned(),
        _ => format!("{text} s"),
    }
}

/// The other providers at which people sign in, over all nodes.
fn providers(picture: &Picture) -> Vec<Value> {
    let rows = picture.upstreams.summary().into_iter().map(|one| {
        context! {
            name => one.name,
            protocol => one.protocol,
            fetched => one.fetched,
            problem => one.problem.is_some(),
            certificate_ends => one.certificate_ends,
            own_certificate_ends => one.own_certificate_ends,
            last_success => one.last_success,
            last_error => one.last_error.map(|(when, why)| context! { when, why }),
        }
    });
    rows.collect()
}

fn keys(request: &SignedInRequest) -> Vec<Value> {
    let ring = request.site.sso.replica.keyring();
    let keys = ring.iter().map(|entry| {
        let (id, created) = (entry.id().to_string(), entry.key().created());
        context! { id, role => entry.role().as_str(), created }
    });
    keys.collect()
}

/// Files of the asked node, and the certificates of the other nodes; the first to end comes first.
fn certificates(picture: &Picture) -> Vec<Value> {
    let ms = |seconds: i64| u64::try_from(seconds).unwrap_or_default() * 1_000;
    let asked = picture.status.node.as_str();
    let files = picture.certificates.iter().map(|file| {
        context! { node => asked, key => file.key.as_str(), ends => ms(file.expires) }
    });
    let others = picture.nodes.iter().filter_map(|(node, said)| {
        let ends = said.about.as_ref()?.expires?;
        let is_other = node != asked;
        is_other.then(
            || context! { node => node.as_str(), key => "cluster.certificate", ends => ms(ends) },
        )
    });
    let mut all: Vec<Value> = files.chain(others).collect();
    all.sort_by_key(|one| one.get_attr("ends").ok());
    all
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_fit_into_the_table() {
        for (given, shown) in [
            (0.0, "0 s"),
            (-0.001, "0 s"),
            (-1.5, "-1.50 s"),
            (0.02, "0.02 s"),
        ] {
            assert_eq!(seconds(given), shown);
        }
    }
}
