//! Judges the size of a cluster. It reads nothing but its argument, and errs on the safe side.

use std::collections::BTreeMap;

use castor_proto::limits::NODES_MAX;

use super::load::{self, Load, Work};
use super::losses::{Layout, Member};
use super::trend::{self, Trend, WEEK_HOURS, WEEKS_MIN};
use super::{
    Advice, Cluster, Figure, Forecast, HOUR_MS, Hour, Node, NodePeaks, Peak, Source, Verdict, words,
};

/// With fewer nodes, people notice when one dies.
const NODES_MIN: usize = 3;
/// A zone that is cut off should survive the loss of a node.
const ZONE_NODES_MIN: usize = 2;
/// Above this share of the processors, requests begin to wait.
pub(super) const TIGHT: f64 = 0.8;
/// From this share on a limit counts as reached: the busiest day comes again.
const REACHED: f64 = 0.95;
/// A node can go only if the others stay below this share, so that the advice does not swing back.
const AMPLE: f64 = 0.5;
/// Time to get a machine. The alert `CastorCapacityRunsOut` has the same.
const NOTICE_DAYS: u32 = 42;
/// Below this share most of the work is that of an idle node, and says nothing about what a request costs.
const TELLING: f64 = 0.05;

/// Says whether the cluster has the right size.
pub fn judge(cluster: &Cluster) -> Advice {
    let now = Hour::of(cluster.now_ms);
    let hours = load::by_age(&cluster.nodes, now);
    let weeks = trend::weeks(&hours);
    let case = Case {
        cluster,
        now,
        layout: Layout::of(&cluster.nodes, now),
        peak: Load::peak(hours.values()),
        hours,
        weeks,
    };
    let (layout, work) = (&case.layout, case.peak.work);
    let (verdict, change) = case.verdict();
    let forecasts = case.forecasts();
    let is_soon = |one: &Forecast| one.days_left.is_some_and(|days| days < NOTICE_DAYS);
    let is_short = !matches!(verdict, Verdict::Keep | Verdict::Remove | Verdict::TooEarly);
    let mut advice = Advice {
        verdict,
        needs_action: is_short || forecasts.iter().any(is_soon),
        which: change.and_then(|change| change.which).map(str::to_owned),
        share_afterwards: change.map(|change| change.share),
        node_loss: layout.node_loss(work),
        zone_loss: layout.zone_loss(work),
        machine_loss: layout.machine_loss(work),
        is_one_machine: layout.is_one_machine(),
        zone_of_voters: case.zone_of_voters().map(str::to_owned),
        has_trend: case.has_trend(),
        forecasts,
        peaks: case.peaks(),
        hours: case.hours.len(),
        days: case.days(),
        nodes: cluster.nodes.iter().map(|one| case.node(one)).collect(),
        ..Advice::default()
    };
    advice.sentences = words::sentences(&advice)
        .iter()
        .map(|one| words::english(one))
        .collect();
    advice.basis = words::basis(&advice)
        .iter()
        .map(words::Phrase::english)
        .collect();
    advice
}

/// A cluster, and what follows from its history.
struct Case<'a> {
    cluster: &'a Cluster,
    now: u32,
    layout: Layout<'a>,
    /// By how many hours ago they were.
    hours: BTreeMap<u32, Load>,
    weeks: Vec<(f64, Load)>,
    peak: Load,
}

/// One node more or less.
#[derive(Clone, Copy)]
struct Change<'a> {
    /// The zone of the new node, or the node that goes.
    which: Option<&'a str>,
    /// Of the processors, after the worst loss.
    share: f64,
}

impl<'a> Case<'a> {
    fn has_trend(&self) -> bool {
        self.weeks.len() >= WEEKS_MIN
    }

    fn verdict(&self) -> (Verdict, Option<Change<'a>>) {
        if self.layout.members.len() < NODES_MIN {
            return (Verdict::TooFew, None);
        }
        let work = self.peak.work;
        let share = self.layout.worst_share(work);
        let trend = Trend::of(&self.weeks, |load| self.layout.worst_share(load.work));
        let growth = |days| trend.map_or(1.0, |trend| (trend.share_in(days) / share).max(1.0));
        let is_enough = |share: f64| share * growth(NOTICE_DAYS) <= TIGHT;
        if !is_enough(share) {
            let mut unbound = self.layout.clone();
            unbound.minds_threads = false;
            if is_enough(unbound.worst_share(work)) {
                return (Verdict::MoreThreads, None);
            }
            return match self.one_more(work).filter(|more| is_enough(more.share)) {
                Some(more) => (Verdict::Add, Some(more)),
                None => (Verdict::MoreProcessors, None),
            };
        }
        if self.hours.len() < WEEK_HOURS as usize {
            return (Verdict::TooEarly, None);
        }
        let less = self.one_less(work);
        match less.filter(|less| less.share * growth(2 * NOTICE_DAYS) <= AMPLE) {
            Some(less) => (Verdict::Remove, Some(less)),
            None => (Verdict::Keep, None),
        }
    }

    /// A further node in the zone where it helps most.
    fn one_more(&self, work: Work) -> Option<Change<'a>> {
        if self.layout.is_one_machine() || self.layout.members.len() >= NODES_MAX {
            return None;
        }
        let work = work.with_one_more(self.layout.members.len());
        best(self.layout.members.iter().map(|beside| {
            let mut more = self.layout.clone();
            more.members.push(Member {
                name: "",
                zone: beside.zone,
                machine: None,
            });
            Change {
                which: beside.zone,
                share: more.worst_share(work),
            }
        }))
    }

    /// The node that would be missed least, if the cluster may shrink.
    fn one_less(&self, work: Work) -> Option<Change<'a>> {
        let Cluster { nodes, voters, .. } = self.cluster;
        let fewest = NODES_MIN.max(voters.len()).max(self.cluster.view_size);
        // What a silent node does is a guess, and a dead one may have to go anyway.
        let have_all_told = nodes.iter().all(|node| node.history.is_ok());
        if nodes.len() <= fewest || !have_all_told || !self.has_trend() {
            return None;
        }
        let members = self.layout.members.iter().rev();
        best(members.filter_map(|gone| {
            let less = self.layout.without(|one| one.name == gone.name);
            let near = less.members.iter().filter(|one| one.zone == gone.zone);
            let is_voter = voters.iter().any(|voter| voter == gone.name);
            let is_last_elsewhere = less.is_one_machine() && !self.layout.is_one_machine();
            (!is_voter && !is_last_elsewhere && near.count() >= ZONE_NODES_MIN).then(|| Change {
                which: Some(gone.name),
                share: less.worst_share(work),
            })
        }))
    }

    fn zone_of_voters(&self) -> Option<&'a str> {
        let (voters, zones) = (&self.cluster.voters, self.layout.zones());
        if voters.is_empty() || zones.len() < 2 {
            return None;
        }
        zones.into_iter().find(|zone| {
            let there = self.layout.members.iter().filter(|one| {
                one.zone == Some(zone) && voters.iter().any(|voter| voter == one.name)
            });
            there.count() * 2 >= voters.len()
        })
    }

    fn memory_limit(&self) -> Option<f64> {
        self.layout.least(|machine| self.layout.memory(machine))
    }

    fn sessions_limit(&self) -> f64 {
        self.cluster.max_sessions.max(1) as f64
    }

    fn ticket_memory_limit(&self) -> f64 {
        (self.cluster.max_ticket_bytes >> 20).max(1) as f64
    }

    fn forecasts(&self) -> Vec<Forecast> {
        let processor = |load: &Load| self.layout.worst_share(load.work);
        let sessions = |load: &Load| load.sessions / self.sessions_limit();
        let ticket_memory = |load: &Load| load.ticket_memory / self.ticket_memory_limit();
        let mut all = vec![
            self.forecast(Figure::Processor, processor),
            self.forecast(Figure::Sessions, sessions),
            self.forecast(Figure::TicketMemory, ticket_memory),
        ];
        if let Some(limit) = self.memory_limit() {
            all.push(self.forecast(Figure::Memory, |load| load.memory / limit));
        }
        all.sort_by(|one, other| {
            let days = |of: &Forecast| of.days_left.unwrap_or(u32::MAX);
            let by_share = other.share.total_cmp(&one.share);
            days(one).cmp(&days(other)).then(by_share)
        });
        all
    }

    fn forecast(&self, figure: Figure, share: impl Fn(&Load) -> f64) -> Forecast {
        Forecast {
            figure,
            share: share(&self.peak),
            days_left: match share(&self.peak) >= REACHED {
                true => Some(0),
                false => Trend::of(&self.weeks, &share).and_then(Trend::days_left),
            },
        }
    }

    fn peaks(&self) -> Vec<Peak> {
        // The value at which the processors of all nodes would be full, with the same kind of work.
        let scaled = |peak: f64, load: &Load| {
            let share = self.layout.share(load.work);
            (peak > 0.0 && share >= TELLING).then(|| (peak / share).round())
        };
        let each = self.layout.least(|machine| self.layout.processors(machine));
        let processors = each.map(|each| each * self.layout.members.len() as f64);
        let (sessions, memory) = (Some(self.sessions_limit()), self.memory_limit());
        let room = Some(self.ticket_memory_limit());
        vec![
            self.peak(Figure::SignIns, |load| load.sign_ins.round(), scaled),
            self.peak(Figure::Tickets, |load| load.tickets.round(), scaled),
            self.peak(Figure::Sessions, |load| load.sessions, |_, _| sessions),
            self.peak(Figure::Processor, |load| load.work.all, |_, _| processors),
            self.peak(Figure::Memory, |load| load.memory, |_, _| memory),
            self.peak(Figure::TicketMemory, |load| load.ticket_memory, |_, _| room),
        ]
    }

    fn peak(
        &self,
        figure: Figure,
        value: fn(&Load) -> f64,
        limit: impl Fn(f64, &Load) -> Option<f64>,
    ) -> Peak {
        // Of equal hours the latest.
        let hours = self
            .hours
            .iter()
            .rev()
            .filter(|(_, load)| value(load) > 0.0);
        let most = hours.max_by(|(_, one), (_, other)| value(one).total_cmp(&value(other)));
        let load = most.map(|(_, load)| *load).unwrap_or_default();
        let peak = value(&load);
        let limit = limit(peak, &load);
        Peak {
            figure,
            peak,
            at_ms: most.map(|(age, _)| u64::from(self.now - age) * HOUR_MS),
            limit,
            share: limit.map(|limit| peak / limit.max(f64::MIN_POSITIVE)),
        }
    }

    fn days(&self) -> Vec<f64> {
        let days = self.hours.keys().next_back().map_or(0, |age| age / 24 + 1);
        let share = |day: u32| {
            let hours = self.hours.range(day * 24..(day + 1) * 24);
            self.layout
                .share(Load::peak(hours.map(|(_, load)| load)).work)
        };
        (0..days).rev().map(share).collect()
    }

    fn node(&self, node: &Node) -> NodePeaks {
        let most = |of: fn(&Hour) -> u32| node.hours(self.now).map(of).max().map(f64::from);
        let history = node.history.as_ref().ok();
        NodePeaks {
            node: node.name.clone(),
            zone: node.zone.clone(),
            source: *node.history.as_ref().err().unwrap_or(&Source::Measured),
            hours: node.hours(self.now).count(),
            processor: most(|one| one.processor).map(|most| most / 1000.0),
            processor_limit: history.and_then(|history| self.layout.processors(&history.machine)),
            memory: most(|one| one.memory),
            memory_limit: history.and_then(|history| self.layout.memory(&history.machine)),
            problem: history.and_then(|history| history.problem.clone()),
        }
    }
}

fn best<'a>(changes: impl Iterator<Item = Change<'a>>) -> Option<Change<'a>> {
    changes.min_by(|one, other| one.share.total_cmp(&other.share))
}
