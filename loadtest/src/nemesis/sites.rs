//! Two sites, each with nodes of one zone and a proxy: which host is where, the faults of the line between them, and the
//! load at both proxies.
//!
//! Promises: a lost site is silent at once, as after a power failure. Does not: judge.

use std::time::Duration;

use anyhow::bail;
use serde::Serialize;

use super::inject::Injection;
use super::run::CONVERGED_WITHIN;
use super::{Nemesis, Plan};
use crate::clock;
use crate::faults::course::Course;
use crate::faults::load::{Load, Window};
use crate::faults::{self, visits};
use crate::history::{History, Phase};
use crate::impact::Protocol;
use crate::lab::Lab;
use crate::logins::{LoginPlan, Logins};
use crate::person::Person;
use crate::site::Site;

/// One of the two sites.
#[derive(Debug, Clone)]
pub(super) struct SiteNetwork {
    zone: &'static str,
    pub(super) nodes: Vec<usize>,
    /// Port of its proxy's host.
    pub(super) front: usize,
}

/// What people who signed in for an application had to wait for.
#[derive(Debug, Clone, Serialize)]
pub struct Line {
    /// Delay of the line in each direction, milliseconds.
    pub delay_ms: u64,
    /// The visits.
    pub visits: visits::Visits,
}

/// The site with the active proxy, and the other one; of five nodes, two are at the first.
pub(super) fn places(nodes: usize) -> [SiteNetwork; 2] {
    let near = nodes / 2;
    [
        SiteNetwork {
            zone: "north",
            nodes: (0..near).collect(),
            front: Site::FRONT,
        },
        SiteNetwork {
            zone: "south",
            nodes: (near..nodes).collect(),
            front: Site::port(nodes),
        },
    ]
}

impl SiteNetwork {
    fn ports(&self) -> Vec<usize> {
        let mut ports = Site::ports(&self.nodes);
        ports.push(self.front);
        ports
    }
}

impl Nemesis {
    /// Whether the nodes are at two sites.
    pub(super) fn has_sites(self) -> bool {
        matches!(
            self,
            Self::SlowLine | Self::CutLine | Self::LoseActive | Self::LosePassive
        )
    }

    /// The site that is lost.
    fn lost(self, nodes: usize) -> Option<SiteNetwork> {
        let [active, passive] = places(nodes);
        match self {
            Self::LoseActive => Some(active),
            Self::LosePassive => Some(passive),
            _ => None,
        }
    }

    /// Ports of the proxies that people use: first those whose answers count, then that of a site that will be lost.
    fn fronts(self, nodes: usize) -> (Vec<usize>, Option<usize>) {
        let [active, passive] = places(nodes).map(|place| place.front);
        match self {
            Self::CutLine => (vec![active, passive], None),
            Self::LoseActive => (vec![passive], Some(active)),
            Self::LosePassive => (vec![active], Some(passive)),
            _ => (vec![active], None),
        }
    }
}

/// Tells the nodes their zone and both proxies, and makes the line as long as it is.
pub(super) fn prepare(plan: &Plan, nemesis: Nemesis, site: &mut Site<'_>) -> anyhow::Result<()> {
    let places = places(plan.nodes);
    let proxies = places.clone().map(|place| Site::address(place.front));
    let proxies = proxies.map(|address| address.to_string()).join(",");
    for place in &places {
        for index in &place.nodes {
            let own = |name: &str, value: &str| (name.to_owned(), value.to_owned());
            site.node(*index)?.environment = vec![
                own("CASTOR_NODE__ZONE", place.zone),
                own("CASTOR_HTTP__TRUSTED_PROXIES", &proxies),
            ];
        }
    }
    if nemesis != Nemesis::SlowLine {
        delay(site, plan, plan.line);
    }
    Ok(())
}

/// Waits until every node knows the zones of all others.
pub(super) async fn until_known(site: &Site<'_>, nodes: usize) -> anyhow::Result<()> {
    let deadline = clock::monotonic() + CONVERGED_WITHIN;
    for index in 0..nodes {
        loop {
            let status = site.status(index).await?;
            let others = status["members"].as_array().into_iter().flatten();
            if others.filter(|other| other["zone"].is_string()).count() + 1 == nodes {
                break;
            }
            if clock::monotonic() > deadline {
                bail!("a node does not know the zones of the others: nothing was tested");
            }
            clock::pause(Duration::from_millis(50)).await;
        }
    }
    Ok(())
}

/// Starts both proxies. Each asks the nodes of its own site, and the others when these fail.
pub(super) async fn fronts(site: &mut Site<'_>, nodes: usize) -> anyhow::Result<()> {
    let [active, passive] = places(nodes);
    for (here, there) in [(&active, &passive), (&passive, &active)] {
        site.front_at(here.front, &here.nodes, &there.nodes)?;
        site.until_front(here.front).await?;
    }
    Ok(())
}

fn delay(site: &Site<'_>, plan: &Plan, delay: Duration) {
    let [active, passive] = places(plan.nodes).map(|place| place.ports());
    for (from, to) in [(&active, &passive), (&passive, &active)] {
        site.switch().change(from, to, |link| link.delay = delay);
    }
}

impl Injection<'_, '_> {
    /// Measures visits with both lengths of the line.
    pub(super) async fn slow_line(&mut self) -> anyhow::Result<()> {
        self.watch.expect(&[self.all()]);
        for line in [Duration::ZERO, self.plan.line] {
            delay(self.site, self.plan, line);
            self.lines.push(Line {
                delay_ms: faults::report::millis(line),
                visits: visits::measure(self.lab, self.plan.duration).await,
            });
        }
        Ok(())
    }

    pub(super) async fn cut_line(&mut self) -> anyhow::Result<()> {
        let [active, passive] = places(self.plan.nodes);
        let groups = [active.nodes.clone(), passive.nodes.clone()];
        self.watch.expect(&groups);
        self.cut_between(&active.ports(), &passive.ports(), true);
        self.wait().await;
        self.cut_between(&active.ports(), &passive.ports(), false);
        Ok(())
    }

    /// Everything at the site is silent at once; later all of it starts again.
    pub(super) async fn lose_site(&mut self, nemesis: Nemesis) -> anyhow::Result<()> {
        let Some(lost) = nemesis.lost(self.plan.nodes) else {
            return Ok(());
        };
        self.power_off(&lost.nodes, &lost.ports()).await
    }
}

/// The load at every proxy that people use.
pub(super) struct Loads {
    /// Those whose answers count.
    counted: Vec<Load>,
    /// That at a site that will be lost.
    lost: Option<Load>,
    /// OIDC, SAML and MFA logins at the proxies whose answers count.
    logins: Vec<Logins>,
}

impl Loads {
    /// Signs people in, through the proxy that will be lost if there is one, and starts the load: all proxies serve all of
    /// these people.
    pub(super) async fn start(
        lab: &Lab,
        plan: &Plan,
        nemesis: Nemesis,
        load: &faults::Plan,
        logins: Option<LoginPlan>,
    ) -> anyhow::Result<(Self, Vec<Person>)> {
        let (fronts, lost) = nemesis.fronts(plan.nodes);
        let at = |port: usize| lab.at(Site::front_url(port));
        let lost = lost.map(at);
        let counted: Vec<Lab> = fronts.iter().copied().map(at).collect();
        let first = lost.as_ref().or(counted.first()).unwrap_or(lab);
        let people = first.sign_in_many(plan.sessions).await?;
        let begin = |lab: &Lab| Load::start(lab, load, people.clone());
        let begin_logins = |port: &usize| {
            // The first two of the three voters are at the site of the first proxy.
            let mfa = match *port {
                Site::FRONT => Protocol::Mfa,
                _ => Protocol::MfaWithoutQuorum,
            };
            Some(Logins::start(&at(*port), logins?, mfa))
        };
        let loads = Self {
            logins: fronts.iter().filter_map(begin_logins).collect(),
            counted: counted.iter().map(begin).collect(),
            lost: lost.as_ref().map(begin),
        };
        Ok((loads, people))
    }

    /// The fault begins: nobody turns to a site that is lost any more.
    pub(super) fn begin(&self, history: &History, name: &str) {
        self.lost.iter().for_each(Load::end);
        self.mark(history, name, Phase::Begin);
    }

    /// Notes the beginning or end of a fault.
    pub(super) fn mark(&self, history: &History, name: &str, phase: Phase) {
        history.nemesis(name, phase);
        let courses = self.counted.iter().map(Load::course);
        courses.for_each(|course| course.mark(name, phase));
    }

    /// The results that count since the last call.
    pub(super) fn window(&self) -> Window {
        let mut window = merged(self.counted.iter().map(Load::window));
        let events = self.logins.iter().flat_map(Logins::take_events);
        window.events.extend(events);
        window
    }

    /// All sessions acknowledged so far, those of a lost site included.
    pub(super) fn sessions(&self) -> Vec<Person> {
        let all = self.counted.iter().chain(&self.lost);
        let logins = self.logins.iter().flat_map(Logins::sessions);
        all.flat_map(Load::sessions).chain(logins).collect()
    }

    /// The course at the first proxy that counts.
    pub(super) fn course(&self) -> std::sync::Arc<Course> {
        self.counted.first().map(Load::course).unwrap_or_default()
    }

    /// Begins no further OIDC, SAML or MFA logins.
    pub(super) fn end_logins(&self) {
        self.logins.iter().for_each(Logins::end);
    }

    /// Ends all of it; the results that count since the last call.
    pub(super) async fn stop(self) -> Window {
        self.counted.iter().for_each(Load::end);
        if let Some(lost) = self.lost {
            lost.stop().await;
        }
        let mut windows = Vec::new();
        for load in self.counted {
            windows.push(load.stop().await);
        }
        let mut window = merged(windows.into_iter());
        for logins in self.logins {
            window.events.extend(logins.stop().await);
        }
        window
    }
}

fn merged(windows: impl Iterator<Item = Window>) -> Window {
    let mut all = Window::default();
    windows.for_each(|window| all.merge(window));
    all
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_site_has_two_nodes_or_more_and_a_proxy_of_its_own() {
        for nodes in Nemesis::CutLine.nodes_min()..=5 {
            let [active, passive] = places(nodes);
            assert!(active.nodes.len() >= 2 && passive.nodes.len() >= 2);
            let mut ports = [active.ports(), passive.ports()].concat();
            ports.sort_unstable();
            let hosts: Vec<usize> = (Site::FRONT..=Site::port(nodes)).collect();
            assert_eq!(ports, hosts);
        }
    }

    #[test]
    fn the_answers_of_a_lost_site_do_not_count() {
        for nemesis in [Nemesis::LoseActive, Nemesis::LosePassive] {
            let site = nemesis.lost(5).unwrap();
            let (counted, lost) = nemesis.fronts(5);
            assert_eq!(lost, Some(site.front));
            assert!(!counted.is_empty() && !counted.contains(&site.front));
        }
        let (counted, lost) = Nemesis::CutLine.fronts(5);
        assert_eq!((counted.len(), lost), (2, None));
    }
}
