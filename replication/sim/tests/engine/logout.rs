//! Sessions start and end on all nodes (rules 13 to 17).

use std::sync::atomic::Ordering::Relaxed;

use castor_engine::{ClaimOutcome, Command, Denied, Event, GossipMember, Input, Liveness, Reply};

use castor_proto::ticket::{Payload, Pt};
use castor_sim::world::{MS, World, is_valid};

#[test]
fn an_acknowledged_session_is_on_every_node() {
    let mut world = World::new(3, 1);
    let session = world.sign_in(1);
    for node in 0..3 {
        assert!(
            world.node(node).store.find(&session).is_some(),
            "node {node}"
        );
    }
}

#[test]
fn after_the_answer_nothing_validates_anywhere() {
    for seed in 0..100 {
        let mut world = World::new(3, seed);
        let session = world.sign_in(0);
        let ticket = world.issue(1, session);
        let destroyed = world.sign_out(2, session);
        assert_eq!((destroyed.acked, destroyed.missing), (2, 0));
        for node in 0..3 {
            let outcome = world.claim(node, &ticket.id, node as u8);
            assert!(
                matches!(outcome, ClaimOutcome::Destroyed),
                "seed {seed}: {outcome:?}"
            );
            let number = world.command(node, World::new_ticket(session, "https://b.example/"));
            let issued = world.answer(number);
            assert!(
                matches!(issued, Reply::Issued(Err(Denied::SessionEnded))),
                "{issued:?}"
            );
        }
    }
}

#[test]
fn the_logout_knows_applications_that_another_node_served_a_moment_ago() {
    for seed in 0..100 {
        let mut world = World::new(3, seed);
        let session = world.sign_in(0);
        let at_0 = world.command(0, World::new_ticket(session, "https://a.example/"));
        let at_1 = world.command(1, World::new_ticket(session, "https://b.example/"));
        world.run_for(world.now % 400);
        let destroyed = world.sign_out(2, session);
        let issued = [at_0, at_1].map(|number| world.answer(number));
        for (reply, url) in issued
            .iter()
            .zip(["https://a.example/", "https://b.example/"])
        {
            if matches!(reply, Reply::Issued(Ok(_))) {
                let listed = destroyed
                    .services
                    .iter()
                    .any(|(_, service)| service.url == url);
                assert!(
                    listed,
                    "seed {seed}: {url} got a ticket and would not be told"
                );
            }
        }
    }
}

/// Somebody signs in to an application, then a portal calls the same one in their name.
#[test]
fn a_proxied_call_does_not_hide_that_the_person_has_signed_in_there() {
    let mut world = World::new(3, 1);
    let session = world.sign_in(0);
    let url = "https://b.example/";
    let mut proxied = World::new_ticket(session, url);
    if let Command::Issue(new) = &mut proxied {
        new.payload = Payload::Pt(Pt {
            service: url.to_owned(),
            registered_service: 1,
            from_new_login: false,
            proxies: vec!["https://portal.example/".to_owned()],
        });
    }
    let mut tickets = Vec::new();
    for command in [World::new_ticket(session, url), proxied] {
        let number = world.command(1, command);
        match world.answer(number) {
            Reply::Issued(Ok(issued)) => tickets.push(issued.body.id.as_str().to_owned()),
            other => panic!("not issued: {other:?}"),
        }
    }
    let destroyed = world.sign_out(2, session);
    let mut told: Vec<String> = destroyed
        .services
        .into_iter()
        .map(|(_, s)| s.ticket)
        .collect();
    told.sort();
    tickets.sort();
    assert_eq!(told, tickets);
}

#[test]
fn the_logout_knows_the_application_of_a_ticket_whose_issuer_died_at_once() {
    for seed in 0..40 {
        let mut world = World::new(5, seed);
        let session = world.sign_in(1);
        let ticket = world.issue(0, session);
        world.crash(0);
        let outside = (1..5).find(|i| !ticket.view.contains(&world.node(*i).member));
        let destroyed = world.sign_out(outside.unwrap(), session);
        let listed = destroyed.services.iter();
        let listed = listed.filter(|(_, used)| used.ticket == ticket.id.as_str());
        assert_eq!(listed.count(), 1, "seed {seed}");
    }
}

#[test]
fn nodes_outside_a_tickets_view_learn_of_its_use_together_with_others() {
    let mut world = World::new(5, 1);
    let session = world.sign_in(0);
    world.run_for(1_000 * MS);
    let sent = |world: &World| world.node(0).stats.deltas_sent.load(Relaxed);
    let before = sent(&world);
    // Two tickets of one application within a millisecond get different stamps: the second one is a little
    // too late.
    let tickets = [2 * MS; 8].map(|pause| {
        world.run_for(pause);
        world.issue(0, session)
    });
    let knows = |world: &World, i: usize, ticket: &str| {
        let services = world.node(i).store.services(&session);
        services.iter().any(|(_, used)| used.ticket == ticket)
    };
    let last = &tickets[7];
    world.run_for(5 * MS);
    for i in 0..5 {
        let voter = last.view.contains(&world.node(i).member);
        assert_eq!(knows(&world, i, last.id.as_str()), voter, "node {i}");
    }
    assert_eq!(sent(&world), before, "they gather");
    world.run_for(300 * MS);
    assert!((0..5).all(|i| knows(&world, i, last.id.as_str())));
}

#[test]
fn a_sign_in_with_an_application_takes_one_round() {
    let mut world = World::new(3, 1);
    let (mut together, mut apart) = (0, 0);
    for _ in 0..50 {
        let began = world.now;
        let session = World::new_session("ada", 28_800_000, 0);
        let command = World::with_ticket(session, "https://app.example.org/");
        let number = world.command(0, command);
        let reply = world.answer(number);
        together += world.now - began;
        let Reply::SignedIn(Ok((created, Ok(issued)))) = reply else {
            panic!("{reply:?}");
        };
        assert_eq!(issued.body.ancestors, [created.body.key()]);
        assert!(is_valid(&world.claim(2, &issued.body.id, 1)));
        let began = world.now;
        let session = world.sign_in(0);
        world.issue(0, session);
        apart += world.now - began;
    }
    assert!(
        together * 4 < apart * 3,
        "{together} and {apart} microseconds"
    );
}

#[test]
fn a_logout_that_a_cut_off_node_missed_reaches_it_after_the_heal() {
    let mut world = World::new(3, 2);
    let session = world.sign_in(0);
    world.cut(0, 2);
    world.cut(1, 2);
    let destroyed = world.sign_out(0, session);
    assert_eq!(destroyed.missing, 1);
    assert_eq!(world.node(0).stats.logout_partial.load(Relaxed), 1);
    assert!(!world.node(2).store.is_destroyed(&session));
    world.heal();
    world.until("the logout arrives", |w| {
        w.node(2).store.is_destroyed(&session)
    });
}

#[test]
fn a_logout_hops_over_a_node_that_both_sides_reach() {
    let mut world = World::new(3, 2);
    let session = world.sign_in(0);
    // Only the link between the node of the logout and one other node is cut.
    world.cut(0, 2);
    let destroyed = world.sign_out(0, session);
    assert_eq!(destroyed.missing, 1);
    world.until("the neighbour passes it on", |w| {
        w.node(2).store.is_destroyed(&session)
    });
}

#[test]
fn a_logout_goes_around_a_link_that_has_been_down_for_long() {
    let mut world = World::new(3, 2);
    let session = world.sign_in(0);
    world.cut(0, 2);
    world.run_for(30_000 * MS);
    let destroyed = world.sign_out(0, session);
    assert_eq!(destroyed.missing, 1);
    let began = world.now;
    world.until("the neighbour passes it on", |w| {
        w.node(2).store.is_destroyed(&session)
    });
    assert!(
        world.now - began < 2_500 * MS,
        "{} microseconds",
        world.now - began
    );
}

#[test]
fn a_stopped_peer_delays_sessions_once_only() {
    let mut world = World::new(3, 6);
    world.cut(0, 2);
    world.cut(1, 2);
    let began = world.now;
    world.sign_in(0);
    let first = world.now - began;
    assert!(first <= 1_000 * MS, "{first} microseconds");
    let began = world.now;
    world.sign_in(0);
    assert!(
        world.now - began < 10 * MS,
        "the second sign-in waited for a peer known to lag"
    );
    assert_eq!(world.node(0).stats.create_partial.load(Relaxed), 2);
}

#[test]
fn a_session_used_elsewhere_is_not_idle() {
    let mut world = World::new(3, 8);
    let number = world.command(0, World::new_session("eve", 28_800_000, 60_000));
    let Reply::Created(Ok(created)) = world.answer(number) else {
        panic!("not created")
    };
    let session = created.body.key();
    world.run_for(50_000 * MS);
    world.issue(1, session);
    world.run_for(30_000 * MS);
    let own = world.node(2).store.ticket_time(world.now);
    assert_eq!(
        world.node(2).store.find(&session).unwrap().liveness(own),
        Liveness::Live
    );
    world.run_for(60_000 * MS);
    let own = world.node(2).store.ticket_time(world.now);
    assert_eq!(
        world.node(2).store.find(&session).unwrap().liveness(own),
        Liveness::Idle
    );
    let number = world.command(
        2,
        Command::Find {
            key: session,
            everyone: true,
        },
    );
    world.answer(number);
    assert!(
        !world.node(2).store.is_destroyed(&session),
        "idleness never writes a tombstone"
    );
    world.run_for(700_000 * MS);
    assert!(
        world.node(2).store.find(&session).is_none(),
        "forgotten after the grace"
    );
}

/// How often nodes were told to continue a logout.
fn duties(world: &World) -> usize {
    let events = world.nodes.iter().flatten().flat_map(|node| &node.events);
    let duty = |event: &&Event| matches!(event, Event::DeliverLogout { .. });
    events.filter(duty).count()
}

/// On a busy machine, gossip gives up a process that had no processor time for a while. Its links last
/// longer. The node that took the logout is still working, so no other node may tell its applications.
#[test]
fn a_logout_stays_with_a_node_that_gossip_alone_believes_dead() {
    for seed in 0..20 {
        let mut world = World::new(3, seed);
        let session = world.sign_in(0);
        world.issue(0, session);
        world.sign_out(0, session);
        let member = world.node(0).member.clone();
        let here = |alive| {
            let member = member.clone();
            vec![GossipMember {
                member,
                alive,
                clock: None,
                zone: None,
                wire: None,
                upgrade: Default::default(),
            }]
        };
        for (at, said) in [
            (1, here(false)),
            (2, vec![]),
            (1, here(true)),
            (2, here(true)),
        ] {
            world.input(at, Input::Gossip(said));
            world.run_for(3_000 * MS);
        }
        assert_eq!(duties(&world), 0, "seed {seed}");
        // The logout is not lost either, whether the death of the node or the broken link is noticed first.
        world.crash(0);
        world.until("somebody takes over", |w| duties(w) > 0);
        world.run_for(5_000 * MS);
        assert_eq!(duties(&world), 1, "seed {seed}");
    }
}

/// A broken link does not mean that the process has died.
#[test]
fn a_logout_stays_with_a_node_whose_links_break() {
    let mut world = World::new(3, 9);
    let session = world.sign_in(0);
    world.issue(0, session);
    world.sign_out(0, session);
    for at in [1, 2] {
        world.blink(at, 0, 500 * MS);
    }
    world.run_for(5_000 * MS);
    assert_eq!(duties(&world), 0);
}

#[test]
fn a_logout_taken_by_a_node_that_comes_back_as_another_is_carried_on_once() {
    for seed in 0..20 {
        let mut world = World::new(3, seed);
        let session = world.sign_in(0);
        world.issue(0, session);
        world.sign_out(0, session);
        world.crash(0);
        world.start(0);
        world.run_for(8_000 * MS);
        assert_eq!(duties(&world), 1, "seed {seed}");
    }
}

#[test]
fn a_logout_taken_by_a_node_that_dies_is_carried_on_by_one_other() {
    let mut world = World::new(3, 9);
    let session = world.sign_in(0);
    world.issue(0, session);
    let destroyed = world.sign_out(0, session);
    assert_eq!(destroyed.services.len(), 1);
    world.crash(0);
    world.until("somebody takes over", |w| duties(w) > 0);
    world.run_for(5_000 * MS);
    assert_eq!(duties(&world), 1);
}

/// The taker's own stream never reaches node 2, which is the one that must continue in half of the seeds.
#[test]
fn a_logout_that_a_neighbour_passed_on_is_carried_on_by_one_other() {
    for seed in 0..20 {
        let mut world = World::new(3, seed);
        let never_linked = seed % 2 == 0;
        if never_linked {
            world.crash(2);
        }
        world.cut(0, 2);
        if never_linked {
            world.start(2);
            world.until("node 2 is ready", |w| w.is_ready(2));
        }
        let session = world.sign_in(0);
        world.issue(0, session);
        world.sign_out(0, session);
        world.until("the neighbour passes it on", |w| {
            w.node(2).store.is_destroyed(&session)
        });
        world.run_for(3_000 * MS);
        assert_eq!(duties(&world), 0, "seed {seed}");
        world.crash(0);
        world.run_for(8_000 * MS);
        assert_eq!(duties(&world), 1, "seed {seed}");
    }
}

#[test]
fn a_logout_that_a_neighbour_passes_on_after_its_taker_died_is_carried_on_by_one_other() {
    for seed in 0..20 {
        let mut world = World::new(3, seed);
        let session = world.sign_in(0);
        world.issue(0, session);
        world.run_for(50 * MS);
        world.cut(0, 2);
        world.start_sign_out(0, session);
        world.run_for(MS);
        let [taker, neighbour] = [0, 1].map(|node| world.node(node).member.clone());
        world.crash(0);
        let member = neighbour;
        let alive = true;
        world.input(2, Input::LinkDown(taker));
        world.input(
            2,
            Input::Gossip(vec![GossipMember {
                member,
                alive,
                clock: None,
                zone: None,
                wire: None,
                upgrade: Default::default(),
            }]),
        );
        assert!(world.node(1).store.is_destroyed(&session));
        assert!(!world.node(2).store.is_destroyed(&session));
        world.run_for(8_000 * MS);
        assert_eq!(duties(&world), 1, "seed {seed}");
    }
}

/// Another node passed on the logout before the taker's own stream arrived. In the end the stream tells who
/// took it.
#[test]
fn a_logout_that_a_neighbour_passed_on_stays_with_its_taker_when_another_node_dies() {
    for seed in 0..20 {
        let mut world = World::new(3, seed);
        let session = world.sign_in(0);
        world.issue(0, session);
        world.cut(0, 2);
        world.sign_out(0, session);
        world.until("the neighbour passes it on", |w| {
            w.node(2).store.is_destroyed(&session)
        });
        world.heal();
        world.run_for(3_000 * MS);
        world.crash(1);
        world.run_for(8_000 * MS);
        assert_eq!(duties(&world), 0, "seed {seed}");
    }
}

#[test]
fn a_logout_that_came_with_an_answer_is_carried_on_by_one_other() {
    for seed in 0..20 {
        let mut world = World::new(3, seed);
        let session = world.sign_in(0);
        world.issue(0, session);
        world.run_for(50 * MS);
        world.cut(0, 2);
        world.start_sign_out(0, session);
        world.run_for(MS);
        let find = Command::Find {
            key: session,
            everyone: true,
        };
        world.command(2, find);
        world.run_for(10 * MS);
        assert!(world.node(2).store.is_destroyed(&session));
        world.crash(0);
        world.run_for(8_000 * MS);
        assert_eq!(duties(&world), 1, "seed {seed}");
    }
}

#[test]
fn a_logout_that_came_with_a_fill_is_carried_on_by_one_other() {
    for seed in 0..20 {
        let mut world = World::new(3, seed);
        let session = world.sign_in(0);
        world.issue(0, session);
        world.sign_out(0, session);
        world.crash(2);
        world.start(2);
        world.run_for(5_000 * MS);
        assert!(world.node(2).store.is_destroyed(&session));
        assert_eq!(duties(&world), 0, "seed {seed}");
        world.crash(0);
        world.run_for(8_000 * MS);
        assert_eq!(duties(&world), 1, "seed {seed}");
    }
}

/// Most of these logouts are hours old, and their applications could not be told.
#[test]
fn of_the_logouts_that_came_with_a_fill_a_loss_leaves_a_few_hundred_at_most() {
    let mut world = World::new(2, 9);
    for _ in 0..600 {
        let session = world.sign_in(0);
        world.issue(0, session);
        world.sign_out(0, session);
    }
    world.crash(1);
    world.start(1);
    world.until("node 1 is ready", |w| w.is_ready(1));
    world.crash(0);
    world.run_for(8_000 * MS);
    assert_eq!(duties(&world), 512);
}

/// Gossip has never met the node, so it cannot report its death.
#[test]
fn a_logout_taken_by_a_node_that_gossip_never_met_is_carried_on_by_one_other() {
    for seed in 0..20 {
        let mut world = World::empty(3, seed, |_| {});
        world.unmet = Some(0);
        (0..3).for_each(|node| world.start(node));
        world.until("every node is ready", |w| (0..3).all(|i| w.is_ready(i)));
        let session = world.sign_in(0);
        world.issue(0, session);
        world.sign_out(0, session);
        world.run_for(3_000 * MS);
        assert_eq!(duties(&world), 0, "seed {seed}");
        world.crash(0);
        world.run_for(8_000 * MS);
        assert_eq!(duties(&world), 1, "seed {seed}");
    }
}

#[test]
fn what_was_told_is_not_told_again() {
    let mut world = World::new(3, 9);
    let session = world.sign_in(0);
    world.issue(0, session);
    let destroyed = world.sign_out(0, session);
    let told = destroyed
        .services
        .iter()
        .map(|(key, service)| (*key, service.stamp))
        .collect();
    let number = world.command(
        0,
        Command::LogoutsSent {
            key: session,
            services: told,
        },
    );
    world.answer(number);
    world.run_for(100 * MS);
    world.crash(0);
    world.run_for(10_000 * MS);
    let duty = |event: &Event| matches!(event, Event::DeliverLogout { .. });
    assert!(
        !world
            .nodes
            .iter()
            .flatten()
            .any(|node| node.events.iter().any(duty))
    );
}

#[test]
fn a_child_never_outlives_its_root() {
    let mut world = World::new(3, 1);
    let number = world.command(0, World::new_session("bob", 4_000, 0));
    let Reply::Created(Ok(created)) = world.answer(number) else {
        panic!("not created")
    };
    let ticket = world.issue(0, created.body.key());
    assert_eq!(ticket.hard_expiry, created.body.hard_expiry);
}

#[test]
fn the_applications_of_an_expired_session_are_told_by_one_node_and_only_when_configured() {
    for tell in [true, false] {
        let mut world = World::with(3, 5, move |config| config.tell_expired = tell);
        let number = world.command(0, World::new_session("eve", 60_000, 0));
        let Reply::Created(Ok(created)) = world.answer(number) else {
            panic!("not created")
        };
        let session = created.body.key();
        world.issue(1, session);
        let silent = world.sign_in(2);
        world.run_for(80_000 * MS);
        assert!(world.node(0).store.entry(&session).is_none(), "forgotten");
        assert!(world.node(0).store.entry(&silent).is_some());
        let events = world.nodes.iter().flatten().flat_map(|node| &node.events);
        let told: Vec<_> = events
            .filter_map(|event| match event {
                Event::DeliverLogout { entry } => Some((entry.key, entry.services.len())),
                _ => None,
            })
            .collect();
        let expected = if tell { vec![(session, 1)] } else { vec![] };
        assert_eq!(told, expected);
    }
}

#[test]
fn a_session_that_takes_anothers_place_tells_its_applications_too() {
    let mut world = World::new(3, 4);
    let (old, new) = (world.sign_in(0), world.sign_in(1));
    world.issue(0, old);
    world.run_for(50 * MS);
    let services = world.node(1).store.services(&old);
    let number = world.command(1, Command::Adopt { key: new, services });
    world.answer(number);
    world.until("the others know", |w| {
        (0..3).all(|node| w.node(node).store.services(&new).len() == 1)
    });
    assert_eq!(world.sign_out(2, new).services.len(), 1);
}

/// Only the broken link ends the wait for a peer that has subscribed. With gossip alone the peer would stay
/// subscribed, and every logout would wait a second for a dead node and count as partial.
#[test]
fn a_logout_counts_a_dead_peer_as_missing_and_does_not_wait_for_it() {
    for seed in 0..10 {
        let mut world = World::new(3, seed);
        let session = world.sign_in(0);
        world.crash(2);
        world.run_for(4_000 * MS);
        let began = world.now;
        let destroyed = world.sign_out(0, session);
        assert_eq!((destroyed.acked, destroyed.missing), (1, 1), "seed {seed}");
        assert!(world.now - began < 10 * MS, "{}", world.now - began);
        assert_eq!(world.node(0).stats.logout_partial.load(Relaxed), 1);
    }
}
