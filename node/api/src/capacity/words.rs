//! The advice in words. A sentence is a row of phrases, each with a key, so that the console can say it in another language.

use std::collections::BTreeMap;

use serde::Serialize;

use super::judge::TIGHT;
use super::{Advice, Figure, Forecast, Loss, NodePeaks, Source, Verdict};

/// The English text of each key. `{name}` stands for the value of this name.
#[rustfmt::skip]
pub const ENGLISH: &[(&str, &str)] = &[
    ("keep", "Keep the {nodes} nodes: they handle the peak load, and the data does not show that fewer would."),
    ("keep_three", "Keep the 3 nodes: they handle the peak load, and no cluster should have fewer."),
    ("too_few", "Add nodes until there are three, whatever the load: with fewer, users notice when one fails."),
    ("bring_back", "First bring back {names}, or replace what is lost: too few nodes respond."),
    ("add", "Add one node:"),
    ("add_in", "Add one node in the zone {which}:"),
    ("remove", "If the busiest day of your year is among those measured, you can remove {which}:"),
    ("afterwards", "the peak would then use {percent} % of the CPU that is left after the worst failure."),
    ("more_threads", "Do not add a node, but raise node.threads or authn.password.threads: the nodes cannot use all their CPUs."),
    ("more_processors", "After a failure the peak would use over 80 % of the CPU, now or soon, even with one more node: give each node more CPUs, or add several nodes, up to thirty."),
    ("more_machines", "After a failure the peak would use over 80 % of the CPU, now or soon, and all nodes share one machine: give it more CPUs, or give each node its own machine."),
    ("too_early", "So far the {nodes} nodes are enough, but it takes a week of history to say whether their number is right."),
    ("alone", "If the only node is lost, nobody can log in, and all sessions end"),
    ("node_loss", "At the peak, the loss of a node would leave the others at {percent} % CPU"),
    ("zone_loss", "; without the zone {of} they would be at {percent} %"),
    ("machine_loss", "; without the machine of {of} they would be at {percent} %"),
    ("fine", ", which they can handle"),
    ("tight", ", so users may have to wait"),
    ("overloaded", ", so logins would fail"),
    ("one_machine", "; but all nodes share one machine, and would be lost with it"),
    ("voters", "; MFA loses its quorum without the zone {of}, because too many voters are there"),
    ("stop", "."),
    ("first_processor", "The CPU that is left after the worst failure runs out first,"),
    ("first_sessions", "The session limit is reached first,"),
    ("first_memory", "Memory runs out first,"),
    ("first_ticket_memory", "Ticket memory runs out first,"),
    ("when_now", "as the peak has already shown"),
    ("when_soon", "within two weeks"),
    ("when_weeks", "in about {weeks} weeks"),
    ("remedy_processor", "."),
    ("remedy_sessions", ": raise tickets.max_sessions, because more nodes do not raise the limit."),
    ("remedy_memory", ": give every node more, because each holds all sessions."),
    ("remedy_ticket_memory", ": its limit is fixed, so shorten the session lifetime, or read fewer attributes."),
    ("no_trend", "It takes four weeks of history to say what runs out first;"),
    ("nothing", "No trend reaches a limit within a year;"),
    ("nearest_processor", "CPU is nearest to its limit, at {percent} % after the worst failure."),
    ("nearest_sessions", "sessions are nearest to their limit, at {percent} %."),
    ("nearest_memory", "memory is nearest to its limit, at {percent} %."),
    ("nearest_ticket_memory", "ticket memory is nearest to its limit, at {percent} %."),
    ("nearest_alone", "CPU is nearest to its limit, at {percent} %."),
    ("basis_none", "No node has measured anything yet."),
    ("basis_hour", "This is based on less than an hour of peaks."),
    ("basis_hours", "This is based on the peaks of {hours} hours."),
    ("basis_days", "This is based on the hourly peaks of {days} days."),
    ("basis_sum", "The peaks of the nodes in one hour are added up, though they may lie in different minutes, so the true peak may be lower."),
    ("basis_silent", "No answer from {names}."),
    ("basis_older", "No peaks from {names}: an older release keeps none."),
    ("basis_short", "Only a shorter history from {names}."),
    ("basis_guess", "Where the peaks of a running node are missing, the mean of the others is used."),
    ("basis_shared", "Nodes on one machine share its CPUs and memory."),
    ("basis_unstored", "{names} cannot store its peaks, and forgets the new ones at a restart: {problem}"),
];

/// A sentence, or a part of one.
#[derive(Clone, Debug, Serialize)]
pub struct Phrase {
    pub key: String,
    pub values: BTreeMap<&'static str, String>,
    /// Whether a space follows.
    pub is_spaced: bool,
}

impl Phrase {
    fn new(key: &str) -> Self {
        Self {
            key: key.to_owned(),
            values: BTreeMap::new(),
            is_spaced: false,
        }
    }

    fn with(mut self, name: &'static str, value: impl ToString) -> Self {
        self.values.insert(name, value.to_string());
        self
    }

    fn percent(self, share: f64) -> Self {
        self.with("percent", percent(share))
    }

    fn spaced(mut self) -> Self {
        self.is_spaced = true;
        self
    }

    /// Its English text.
    pub fn english(&self) -> String {
        let text = ENGLISH.iter().find(|(key, _)| *key == self.key);
        let mut text = text.map_or(&*self.key, |(_, text)| text).to_owned();
        for (name, value) in &self.values {
            text = text.replace(&format!("{{{name}}}"), value);
        }
        text
    }
}

/// A share in whole percent. What is used at all is not 0.
pub fn percent(share: f64) -> u64 {
    ((share * 100.0).round() as u64).max((share > 0.0).into())
}

/// A sentence in English.
pub fn english(sentence: &[Phrase]) -> String {
    let spaced = |one: &Phrase| one.english() + if one.is_spaced { " " } else { "" };
    sentence.iter().map(spaced).collect()
}

/// Whether the number of nodes is right, what a loss would do, and what runs out first.
pub fn sentences(advice: &Advice) -> [Vec<Phrase>; 3] {
    let first = advice.forecasts.first();
    let first = first.map_or(Vec::new(), |first| runs_out(first, advice));
    [size(advice), losses(advice), first]
}

/// What the advice rests on, a sentence for each.
pub fn basis(advice: &Advice) -> Vec<Phrase> {
    let mut all = vec![match advice.hours {
        0 => Phrase::new("basis_none"),
        1 => Phrase::new("basis_hour"),
        hours @ 2..48 => Phrase::new("basis_hours").with("hours", hours),
        hours => Phrase::new("basis_days").with("days", (hours + 12) / 24),
    }];
    if advice.nodes.len() > 1 {
        all.push(Phrase::new("basis_sum"));
    }
    let named = |key: &str, is_meant: &dyn Fn(&NodePeaks) -> bool| {
        let meant = advice.nodes.iter().filter(|node| is_meant(node));
        let names: Vec<&str> = meant.map(|node| node.node.as_str()).collect();
        (!names.is_empty()).then(|| Phrase::new(key).with("names", names.join(", ")))
    };
    // A restart may cost a node an hour.
    let is_short = |node: &NodePeaks| (node.hours + 1) * 10 < advice.hours * 9;
    let gaps = [
        named("basis_silent", &|node| node.source == Source::NoAnswer),
        named("basis_older", &|node| node.source == Source::OlderRelease),
        named("basis_short", &|node| {
            node.source == Source::Measured && is_short(node)
        }),
    ];
    let guess = gaps
        .iter()
        .any(Option::is_some)
        .then(|| Phrase::new("basis_guess"));
    all.extend(gaps.into_iter().flatten().chain(guess));
    if advice.is_one_machine || advice.machine_loss.is_some() {
        all.push(Phrase::new("basis_shared"));
    }
    all.extend(advice.nodes.iter().filter_map(|node| {
        let phrase = Phrase::new("basis_unstored").with("names", &node.node);
        Some(phrase.with("problem", node.problem.as_ref()?))
    }));
    all
}

fn size(advice: &Advice) -> Vec<Phrase> {
    let silent = advice
        .nodes
        .iter()
        .filter(|one| one.source == Source::NoAnswer);
    let silent: Vec<&str> = silent.map(|one| one.node.as_str()).collect();
    let nodes = advice.nodes.len() - silent.len();
    let key = match advice.verdict {
        Verdict::TooFew | Verdict::Add | Verdict::MoreProcessors if !silent.is_empty() => {
            return vec![Phrase::new("bring_back").with("names", silent.join(", "))];
        }
        Verdict::Keep if nodes == 3 => "keep_three",
        Verdict::Keep => "keep",
        Verdict::TooFew => "too_few",
        Verdict::Add if advice.which.is_some() => "add_in",
        Verdict::Add => "add",
        Verdict::Remove => "remove",
        Verdict::MoreThreads => "more_threads",
        Verdict::MoreProcessors if advice.is_one_machine => "more_machines",
        Verdict::MoreProcessors => "more_processors",
        Verdict::TooEarly | Verdict::Unknown => "too_early",
    };
    let which = advice.which.as_deref().unwrap_or_default();
    let verdict = Phrase::new(key).with("nodes", nodes).with("which", which);
    match advice.share_afterwards {
        Some(share) => vec![verdict.spaced(), Phrase::new("afterwards").percent(share)],
        None => vec![verdict],
    }
}

fn losses(advice: &Advice) -> Vec<Phrase> {
    if advice.node_loss.is_none() {
        return vec![Phrase::new("alone"), Phrase::new("stop")];
    }
    let mut all = Vec::new();
    let mut before = "";
    for (key, loss) in [
        ("node_loss", &advice.node_loss),
        ("zone_loss", &advice.zone_loss),
        ("machine_loss", &advice.machine_loss),
    ] {
        let Some(Loss { of, share }) = loss else {
            continue;
        };
        all.push(Phrase::new(key).with("of", of).percent(*share));
        let outcome = match *share {
            1.0.. => "overloaded",
            share if share > TIGHT => "tight",
            _ => "fine",
        };
        if outcome != before {
            all.push(Phrase::new(outcome));
        }
        before = outcome;
    }
    if advice.is_one_machine {
        all.push(Phrase::new("one_machine"));
    }
    let voters = advice.zone_of_voters.iter();
    all.extend(voters.map(|zone| Phrase::new("voters").with("of", zone)));
    all.push(Phrase::new("stop"));
    all
}

fn runs_out(first: &Forecast, advice: &Advice) -> Vec<Phrase> {
    let about = |key: &str| Phrase::new(&format!("{key}_{}", first.figure.name()));
    let when = match first.days_left {
        None => {
            let why = if advice.has_trend {
                "nothing"
            } else {
                "no_trend"
            };
            let nearest = match (first.figure, &advice.node_loss) {
                (Figure::Processor, None) => Phrase::new("nearest_alone"),
                _ => about("nearest"),
            };
            return vec![Phrase::new(why).spaced(), nearest.percent(first.share)];
        }
        Some(0) => Phrase::new("when_now"),
        Some(1..=14) => Phrase::new("when_soon"),
        Some(days) => Phrase::new("when_weeks").with("weeks", (days + 3) / 7),
    };
    vec![about("first").spaced(), when, about("remedy")]
}
