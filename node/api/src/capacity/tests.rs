//! Invented clusters, and the advice that each must get.

use super::*;

const NOW: u32 = 500_000;

/// Nodes on machines of their own with 2 processors and 4 GiB. Each has checked passwords with `busy` thousandths of a
/// processor in every hour of `days`.
fn cluster(nodes: u32, days: u32, busy: u32) -> Cluster {
    let node = |number: u32| {
        let name = format!("cas{number}");
        let limit = |amount| {
            vec![Limit {
                id: name.clone(),
                amount,
            }]
        };
        let hours = (0..days * 24).map(|age| Hour {
            hour: NOW - age,
            nodes,
            sign_ins: 600,
            tickets: 3_000,
            sessions: 10_000,
            processor: busy,
            passwords: busy,
            memory: 200,
            ticket_memory: 10,
            cluster_rates: [u32::MAX; 4],
        });
        let machine = Machine {
            id: name.clone(),
            processors: limit(2_000),
            memory: limit(4_096),
            ..Machine::default()
        };
        let history = History {
            machine,
            hours: hours.collect(),
            ..History::default()
        };
        Node {
            name,
            zone: None,
            history: Ok(history),
        }
    };
    Cluster {
        now_ms: u64::from(NOW) * HOUR_MS + 1,
        nodes: (1..=nodes).map(node).collect(),
        max_sessions: 100_000,
        max_ticket_bytes: 8 << 30,
        voters: Vec::new(),
        view_size: 3,
    }
}

impl Cluster {
    fn each(mut self, change: impl Fn(usize, &mut History)) -> Self {
        for (at, node) in self.nodes.iter_mut().enumerate() {
            node.history
                .iter_mut()
                .for_each(|history| change(at, history));
        }
        self
    }

    /// Changes each hour, given the index of its node and its age in hours.
    fn hours(self, change: impl Fn(usize, u32, &mut Hour)) -> Self {
        self.each(|at, history| {
            history
                .hours
                .iter_mut()
                .for_each(|one| change(at, NOW - one.hour, one));
        })
    }

    /// A letter for the zone of each node.
    fn zones(mut self, zones: &str) -> Self {
        for (node, zone) in self.nodes.iter_mut().zip(zones.chars()) {
            node.zone = Some(zone.to_string());
        }
        self
    }

    fn voters(mut self, numbers: &[u32]) -> Self {
        self.voters = numbers
            .iter()
            .map(|number| format!("cas{number}"))
            .collect();
        self
    }

    fn lacking(mut self, at: usize, why: Source) -> Self {
        self.nodes[at].history = Err(why);
        self
    }

    /// The first nodes share the machine of the very first.
    fn sharing(self, nodes: usize) -> Self {
        let first = self.nodes[0].history.as_ref().unwrap().machine.clone();
        self.each(|at, history| {
            if at < nodes {
                history.machine = first.clone();
            }
        })
    }

    /// The processors' load has grown by this many thousandths a day.
    fn growing(self, per_day: u32) -> Self {
        self.hours(|_, age, one| {
            one.processor -= per_day * age / 24;
            one.passwords = one.processor;
        })
    }
}

fn peak(advice: &Advice, figure: Figure) -> &Peak {
    advice
        .peaks
        .iter()
        .find(|one| one.figure == figure)
        .unwrap()
}

#[test]
#[rustfmt::skip]
fn the_number_of_nodes_follows_the_peak_after_the_worst_loss() {
    use Verdict::*;
    let threads = |_, history: &mut History| history.machine.password_threads = Some(1);
    let quota = |_, history: &mut History| history.machine.processors.push(Limit { id: format!("group of {}", history.machine.id), amount: 500 });
    let tickets = |_, _, one: &mut Hour| one.passwords = 0;
    let spike = |_, age, one: &mut Hour| if age == 1_000 { (one.processor, one.passwords) = (1_200, 1_200) };
    for (case, cluster, verdict, which) in [
        ("one idle node", cluster(1, 30, 10), TooFew, None),
        ("two idle nodes", cluster(2, 30, 10), TooFew, None),
        ("three idle nodes stay", cluster(3, 90, 10), Keep, None),
        ("75 % after a loss", cluster(3, 30, 1_000), Keep, None),
        ("90 % after a loss", cluster(3, 30, 1_200), Add, None),
        ("one busy hour counts", cluster(3, 90, 10).hours(spike), Add, None),
        ("a shortage shows at once", cluster(3, 1, 1_200), Add, None),
        ("ease does not", cluster(5, 6, 10), TooEarly, None),
        ("no history at all", cluster(3, 0, 0), TooEarly, None),
        ("one more for passwords", cluster(3, 30, 1_500), Add, None),
        ("which is too little for tickets", cluster(3, 30, 1_500).hours(tickets), MoreProcessors, None),
        ("growth is met in time", cluster(3, 60, 900).growing(5), Add, None),
        ("too few threads", cluster(3, 30, 700).each(threads), MoreThreads, None),
        ("a control group", cluster(3, 30, 300).each(quota), Add, None),
        ("one machine", cluster(3, 30, 600).sharing(3), MoreProcessors, None),
        ("five idle nodes", cluster(5, 30, 100), Remove, Some("cas5")),
        ("not after three weeks", cluster(5, 21, 100), Keep, None),
        ("not if it were just enough", cluster(5, 30, 700), Keep, None),
        ("not while the load grows", cluster(5, 60, 400).growing(5), Keep, None),
        ("not while one is dead", cluster(5, 30, 100).lacking(1, Source::NoAnswer), Keep, None),
        ("a dead one carries nothing", cluster(3, 30, 100).lacking(1, Source::NoAnswer), TooFew, None),
        ("the second machine stays", cluster(4, 30, 10).sharing(3).voters(&[1, 2, 3]), Keep, None),
        ("no thirty-first", cluster(30, 1, 1_560), MoreProcessors, None),
        ("no voter", cluster(4, 30, 100).voters(&[1, 3, 4]), Remove, Some("cas2")),
        ("five voters", cluster(5, 30, 100).voters(&[1, 2, 3, 4, 5]), Keep, None),
        ("views of five", Cluster { view_size: 5, ..cluster(5, 30, 100) }, Keep, None),
        ("a zone keeps two", cluster(4, 30, 100).zones("nnss"), Keep, None),
        ("the larger zone shrinks", cluster(5, 30, 100).zones("nnnss"), Remove, Some("cas3")),
        ("the smaller zone grows", cluster(5, 30, 700).zones("nnnss"), Add, Some("s")),
    ] {
        let advice = judge(&cluster);
        assert_eq!((advice.verdict, advice.which.as_deref()), (verdict, which), "{case}: {:?}", advice.sentences);
        assert_eq!(advice.needs_action, !matches!(verdict, Keep | Remove | TooEarly), "{case}");
        let all = advice.sentences.iter().chain(&advice.basis);
        assert!(all.clone().all(|one| one.ends_with('.') && !one.contains('{')), "{case}: {all:?}");
    }
}

#[test]
#[rustfmt::skip]
fn a_loss_is_told_for_nodes_zones_and_machines() {
    let one_site_serves = |at, _, one: &mut Hour| if at >= 2 { (one.processor, one.passwords) = (0, 0) };
    let weak = |at, history: &mut History| if at == 0 { history.machine.processors[0].amount = 1_000 };
    for (cluster, says) in [
        (cluster(1, 7, 400), "If the only node is lost, nobody can log in, and all sessions end."),
        (cluster(3, 7, 400), "at 30 % CPU, which they can handle."),
        (cluster(3, 7, 400).each(weak), "at 60 % CPU, which they can handle."),
        (cluster(3, 7, 1_200), "at 90 % CPU, so users may have to wait."),
        (cluster(3, 7, 800).zones("nns"), "at 80 % CPU, which they can handle; without the zone n they would be at 120 %, so logins would fail."),
        (cluster(5, 7, 600).zones("nnsss").hours(one_site_serves), "at 60 % CPU, which they can handle; without the zone s they would be at 30 %."),
        (cluster(4, 7, 100).zones("nnss").voters(&[1, 3, 4]), "; MFA loses its quorum without the zone s, because too many voters are there."),
        (cluster(3, 7, 400).zones("nnn").voters(&[1, 2, 3]), "at 30 % CPU, which they can handle."),
        (cluster(3, 7, 400).sharing(2), "; without the machine of cas1, cas2 they would be at 60 %."),
        (cluster(3, 7, 400).sharing(3), "at 60 % CPU, which they can handle; but all nodes share one machine, and would be lost with it."),
    ] {
        let said = &judge(&cluster).sentences[1];
        assert!(said.ends_with(says), "{said}");
    }
}

#[test]
#[rustfmt::skip]
fn only_a_clear_trend_of_four_weeks_gives_a_date() {
    // 30,000 are left, and 480 go each day.
    let sessions = |_, age, one: &mut Hour| one.sessions = 70_000 - 20 * age;
    let memory = |_, age, one: &mut Hour| one.memory = 3_600 - age;
    let ticket_memory = |_, age, one: &mut Hour| one.ticket_memory = 7_500 - age;
    let upgraded = |_, age, one: &mut Hour| one.ticket_memory = if age < 336 { 4_200 - age / 4 } else { 0 };
    let weekends = |_, age, one: &mut Hour| one.sessions = if age % 168 < 48 { 5_000 } else { 60_000 };
    let spike = |_, age, one: &mut Hour| one.sessions = if age == 3 { 90_000 } else { 10_000 };
    let noise = |_, age: u32, one: &mut Hour| one.sessions = 60_000 + age / 168 * 7 % 5 * 5_000;
    let falling = |_, age, one: &mut Hour| one.sessions = 20_000 + 20 * age;
    let slow = |_, age, one: &mut Hour| one.sessions = 50_000 - age;
    let full = |_, age, one: &mut Hour| if age == 300 { one.sessions = 100_000 };
    for (cluster, needs_action, says) in [
        (cluster(3, 90, 10).hours(sessions), false, "The session limit is reached first, in about 8 weeks: raise tickets.max_sessions"),
        (cluster(9, 28, 10).hours(sessions), false, "The session limit is reached first, in about 8 weeks"),
        (cluster(3, 26, 10).hours(sessions), false, "It takes four weeks of history to say what runs out first; sessions are nearest to their limit, at 70 %."),
        (cluster(3, 90, 10).hours(sessions).hours(memory), true, "Memory runs out first, in about 2 weeks: give every node more"),
        (cluster(3, 90, 10).hours(ticket_memory), true, "Ticket memory runs out first, in about 4 weeks: its limit is fixed"),
        (cluster(1, 7, 400), true, "It takes four weeks of history to say what runs out first; CPU is nearest to its limit, at 20 %."),
        (cluster(3, 60, 900).growing(5), true, "The CPU that is left after the worst failure runs out first, in about 12 weeks."),
        (cluster(3, 30, 10).hours(full), true, "The session limit is reached first, as the peak has already shown"),
        (cluster(3, 90, 10).hours(weekends), false, "No trend reaches a limit within a year; sessions are nearest to their limit, at 60 %."),
        (cluster(3, 28, 10).hours(upgraded), false, "No trend"),
        (cluster(3, 90, 10).hours(spike), false, "No trend"),
        (cluster(3, 90, 10).hours(noise), false, "No trend"),
        (cluster(3, 90, 10).hours(falling), false, "No trend"),
        (cluster(3, 90, 10).hours(slow), false, "No trend"),
    ] {
        let advice = judge(&cluster);
        assert!(advice.sentences[2].starts_with(says), "{says}: {:?}", advice.forecasts);
        assert_eq!(advice.needs_action, needs_action, "{says}");
    }
}

#[test]
#[rustfmt::skip]
fn missing_history_is_named_and_does_not_make_the_load_look_lighter() {
    let is_new = |at, history: &mut History| if at == 2 { history.hours.truncate(24) };
    let were_two = |at, age, one: &mut Hour| if age >= 24 && at < 2 { (one.nodes, one.sign_ins) = (2, 900) };
    let unstored = |at, history: &mut History| history.problem = (at == 0).then(|| "no space".to_owned());
    let all = || cluster(3, 30, 400);
    for (cluster, says) in [
        (all(), "the hourly peaks of 30 days"),
        (all().lacking(2, Source::NoAnswer), "No answer from cas3."),
        (all().lacking(1, Source::OlderRelease).lacking(2, Source::OlderRelease), "No peaks from cas2, cas3:"),
        (all().each(is_new), "Only a shorter history from cas3."),
        (all().each(is_new).hours(were_two), "Only a shorter history from cas3."),
        (all().each(unstored), "cas1 cannot store its peaks"),
    ] {
        let advice = judge(&cluster);
        assert!(advice.basis.join(" ").contains(says), "{:?}", advice.basis);
        assert_eq!(peak(&advice, Figure::SignIns).peak, 1_800.0, "{says}");
        // A silent node counts as lost already.
        let share = if says.starts_with("No answer") { 60 } else { 30 };
        assert_eq!(words::percent(advice.node_loss.unwrap().share), share, "{says}");
    }
}

#[test]
fn a_node_that_is_down_is_asked_for_before_a_new_one() {
    for cluster in [cluster(3, 7, 100), cluster(4, 7, 1_000)] {
        let said = &judge(&cluster.lacking(1, Source::NoAnswer)).sentences[0];
        assert!(said.starts_with("First bring back cas2,"), "{said}");
    }
}

#[test]
fn only_peaks_of_one_hour_add_up_and_sessions_never_do() {
    let in_turns = cluster(3, 7, 400).hours(|at, age, one| {
        if age == 10 + at as u32 {
            one.tickets = 9_000 + age;
        }
    });
    let advice = judge(&in_turns);
    let of = |figure| (peak(&advice, figure).peak, peak(&advice, figure).limit);
    assert_eq!(of(Figure::Tickets), (15_012.0, Some(75_060.0)));
    let at = peak(&advice, Figure::Tickets).at_ms;
    assert_eq!(at, Some(u64::from(NOW - 12) * HOUR_MS));
    assert_eq!(of(Figure::Sessions), (10_000.0, Some(100_000.0)));
    assert_eq!(of(Figure::Processor), (1.2, Some(6.0)));
    assert_eq!(of(Figure::Memory), (200.0, Some(4_096.0)));
    let shared = judge(&cluster(4, 7, 1).sharing(4).lacking(3, Source::OlderRelease));
    assert_eq!(peak(&shared, Figure::Memory).limit, Some(1_024.0));
    assert_eq!(peak(&shared, Figure::Processor).limit, Some(2.0));
    assert_eq!(peak(&shared, Figure::Tickets).limit, None);
}

#[test]
fn neither_a_rolling_restart_nor_an_uneven_load_raises_a_peak() {
    let evenly = |_, _, one: &mut Hour| one.cluster_rates = one.rates().map(|rate| 3 * rate);
    // Each node was one of two for a while.
    let restarts = |_, age, one: &mut Hour| {
        if age == 5 {
            (one.sign_ins, one.tickets) = (900, 4_500);
            (one.processor, one.passwords) = (1_500, 1_500);
        }
    };
    let uneven = |at: usize, _, one: &mut Hour| one.tickets = [6_000, 2_000, 1_000][at];
    let older = |at, _, one: &mut Hour| {
        if at == 0 {
            *one = Hour::from(Vec::from(*one)[..8].to_vec());
        }
    };
    let peaks = |cluster: Cluster| {
        let figures = [Figure::SignIns, Figure::Tickets, Figure::Processor];
        figures.map(|figure| peak(&judge(&cluster), figure).peak)
    };
    let busy = || cluster(3, 7, 1_000);
    let restarted = || busy().hours(evenly).hours(restarts);
    assert_eq!(peaks(restarted()), [1_800.0, 9_000.0, 3.0]);
    assert_eq!(judge(&restarted()).verdict, Verdict::Keep);
    let lopsided = busy().hours(uneven).hours(evenly);
    assert_eq!(peaks(lopsided), [1_800.0, 9_000.0, 3.0]);
    // The release before measures no rates of the cluster, so only the sum is known.
    assert_eq!(peaks(restarted().hours(older)), [2_700.0, 13_500.0, 4.5]);
}

#[test]
fn hours_of_a_wrong_clock_do_not_count_and_no_number_is_too_large() {
    let odd = |hour| Hour {
        hour,
        ..Hour::from(vec![u32::MAX; 14])
    };
    let wrong = [0, NOW - HOURS_MAX, NOW + 1, u32::MAX].map(odd);
    let advice = judge(&cluster(3, 7, 400).each(|_, history| history.hours.extend(wrong)));
    assert_eq!((advice.verdict, advice.hours), (Verdict::Keep, 168));
    let absurd = cluster(3, 30, 400).each(|_, history| {
        history.hours.push(odd(NOW));
        history.machine.processors[0].amount = 0;
    });
    let text = serde_json::to_string(&judge(&absurd)).unwrap();
    assert!(serde_json::from_str::<Advice>(&text).unwrap().needs_action);
    assert_eq!(judge(&Cluster::default()).verdict, Verdict::TooFew);
}
