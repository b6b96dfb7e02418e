//! Each check with a good and a bad cluster.

use super::super::finding::only;
use super::*;
use crate::doctor::Difference;
use crate::status::Member;

const NODES: [&str; 3] = ["cas1", "cas2", "cas3"];

fn member(node: &str, clock_offset: f64) -> Member {
    Member {
        node: node.to_owned(),
        state: "ready".to_owned(),
        clock_offset_seconds: Some(Some(clock_offset)),
        ..Member::default()
    }
}

/// Three nodes that are as they should be.
fn good() -> Picture {
    let said = |node: &str| {
        let others = NODES.into_iter().filter(|other| *other != node);
        Said {
            keys: "0000000a 11111111".to_owned(),
            links: others.map(|other| (other.to_owned(), 1_452)).collect(),
            about: Some(About::default()),
        }
    };
    Picture {
        status: Status {
            node: "cas1".to_owned(),
            state: "ready".to_owned(),
            upgrade: Some("none".to_owned()),
            version: Some("1.0.0".to_owned()),
            revision: Some("abc".to_owned()),
            members: vec![member("cas2", 0.1), member("cas3", 0.1)],
            ..Status::default()
        },
        nodes: NODES.map(|node| (node.to_owned(), said(node))).into(),
        ..Picture::default()
    }
}

fn with(change: impl Fn(&mut Picture)) -> Picture {
    let mut picture = good();
    change(&mut picture);
    picture
}

fn node<'a>(picture: &'a mut Picture, name: &str) -> &'a mut Said {
    picture.nodes.get_mut(name).unwrap()
}

/// `cas3` was killed.
fn without_cas3(picture: &mut Picture) {
    picture.status.members[1].state = "dead".to_owned();
    picture.nodes.remove("cas3");
    for said in picture.nodes.values_mut() {
        said.links.remove("cas3");
    }
}

#[test]
fn a_node_that_is_dead_or_not_ready_is_named() {
    assert_eq!(states(&good()), Outcome::Good);
    assert!(only(states(&with(without_cas3)), "node-down").contains("cas3 is dead"));
    let draining = with(|picture| picture.status.state = "draining".to_owned());
    let says = only(states(&draining), "node-not-ready");
    assert_eq!(says, "cas1 accepts no requests: it is draining.");
}

#[test]
fn a_missing_link_is_found_from_either_end_and_not_for_a_dead_node() {
    assert_eq!(links(&good()), Outcome::Good);
    assert_eq!(links(&with(without_cas3)), Outcome::Good);
    let one_way = with(|picture| {
        node(picture, "cas3").links.remove("cas2");
    });
    let says = only(links(&one_way), "no-link");
    assert_eq!(says, "Both nodes run, but cas3 has no link to cas2.");
    // The asked node takes for dead what another one reaches.
    let cut = with(|picture| {
        picture.status.members[1].state = "dead".to_owned();
        node(picture, "cas1").links.remove("cas3");
        picture.nodes.remove("cas3");
    });
    assert_eq!(states(&cut), Outcome::Good);
    assert!(only(links(&cut), "no-link").contains("cas1 has no link to cas3"));
    let alone = with(|picture| picture.status.members.clear());
    assert!(matches!(links(&alone), Outcome::Untested(_)));
}

#[test]
fn a_path_for_small_datagrams_only_is_found_and_a_young_link_is_not_judged() {
    assert_eq!(datagrams(&good()), Outcome::Good);
    let sized = |size| {
        with(|picture| {
            let links = &mut node(picture, "cas2").links;
            links.insert("cas1".to_owned(), size);
        })
    };
    let says = only(datagrams(&sized(1_200)), "small-datagrams");
    assert!(says.contains("from cas2 to cas1"), "{says}");
    assert!(matches!(datagrams(&sized(0)), Outcome::Untested(_)));
}

#[test]
fn the_one_wrong_clock_is_named_even_if_it_is_the_asked_nodes() {
    assert_eq!(clocks(&good().status), Outcome::Good);
    let offsets = |second: f64, third: f64| {
        let members = vec![member("cas2", second), member("cas3", third)];
        Status {
            members,
            ..good().status
        }
    };
    let says = only(clocks(&offsets(0.0, -12.0)), "clock-offset");
    assert!(
        says.starts_with("The clock of cas3 differs by 12.0 s"),
        "{says}"
    );
    let says = only(clocks(&offsets(60.0, 60.0)), "clock-offset");
    assert!(
        says.starts_with("The clock of cas1 differs by 60.0 s"),
        "{says}"
    );
}

#[test]
fn clocks_of_which_nobody_knows_the_right_one_are_named_together() {
    let mut status = good().status;
    status.members = vec![member("cas2", 3600.0)];
    let says = only(clocks(&status), "clock-offset");
    assert!(
        says.starts_with("The clocks of cas1 and cas2 differ by 3600.0 s, and no majority"),
        "{says}"
    );
}

#[test]
fn nodes_with_other_keys_are_found() {
    assert_eq!(keys(&good()), Outcome::Good);
    let other = with(|picture| node(picture, "cas2").keys = "0000000b 22222222".to_owned());
    let says = only(keys(&other), "keys-differ");
    assert!(
        says.contains("cas1 and cas3 (current key 0000000a), cas2 (current key 0000000b)"),
        "{says}"
    );
}

#[test]
fn releases_that_differ_and_an_open_upgrade_are_found() {
    assert_eq!(versions(&good()), Outcome::Good);
    let mixed = with(|picture| {
        let about = node(picture, "cas3").about.as_mut().unwrap();
        about.version = "0.9.0".to_owned();
    });
    assert!(only(versions(&mixed), "versions-differ").contains("0.9.0 () on cas3"));
    let open = with(|picture| picture.status.upgrade = Some("open".to_owned()));
    only(versions(&open), "upgrade-open");
    let silent = with(|picture| node(picture, "cas3").about = None);
    assert!(matches!(versions(&silent), Outcome::Untested(why) if why.starts_with("cas3 ")));
}

#[test]
fn a_node_that_runs_an_older_program_than_the_installed_one_is_found() {
    let status = good().status;
    assert_eq!(installed(&status, "1.0.0", "abc"), Outcome::Good);
    let says = only(installed(&status, "1.1.0", "def"), "restart-needed");
    assert_eq!(says, "cas1 runs 1.0.0 (abc), but 1.1.0 (def) is installed.");
}

#[test]
fn what_differs_between_nodes_is_told_with_its_place() {
    assert_eq!(alike(&good()), Outcome::Good);
    let differs = |what, names: &[&str]| {
        with(|picture| {
            picture.differences = vec![Difference {
                what,
                names: names.iter().map(|name| (*name).to_owned()).collect(),
                nodes: vec!["cas2".to_owned()],
            }];
        })
    };
    let says = only(
        alike(&differs(What::Definitions, &["App-1.json"])),
        "definitions-differ",
    );
    assert_eq!(
        says,
        "cas2 and cas1 have different service definitions; look at App-1.json."
    );
    let says = only(alike(&differs(What::Settings, &[])), "settings-differ");
    assert!(says.ends_with("with something that cas1 lacks."), "{says}");
    let says = only(alike(&differs(What::Users, &["users"])), "users-differ");
    assert_eq!(says, "cas2 and cas1 have different users files.");
}

#[test]
fn a_setting_that_a_node_lacks_is_named_with_the_node() {
    let owned = |names: &[&str]| names.iter().map(|name| (*name).to_owned()).collect();
    let lacks = |with_it: &[&str], differing: &[&str]| {
        alike(&with(|picture| {
            picture.lacking = vec![Lacking {
                key: "authn.ldap".to_owned(),
                without: owned(&["cas3"]),
                with: owned(with_it),
            }];
            picture.differences = vec![Difference {
                what: What::Settings,
                names: owned(differing),
                nodes: owned(&["cas3"]),
            }];
        }))
    };
    let says = only(lacks(&["cas1", "cas2"], &["authn.ldap"]), "settings-differ");
    assert_eq!(says, "cas3 has no `authn.ldap`; the others have.");
    let says = only(lacks(&["cas1"], &["authn.ldap"]), "settings-differ");
    assert_eq!(says, "cas3 has no `authn.ldap`; cas1 has.");
    let Outcome::Bad(findings) = lacks(&["cas1"], &["authn.ldap", "web.x"]) else {
        panic!("nothing was found");
    };
    assert_eq!(findings.len(), 2);
    assert!(findings[0].says.ends_with("look at web.x."), "{findings:?}");
}

#[test]
fn nodes_that_lack_documents_or_use_files_instead_are_named() {
    assert_eq!(documents(&good()), Outcome::Good);
    let behind = with(|picture| picture.behind = vec!["cas3".to_owned()]);
    assert!(only(documents(&behind), "documents-differ").starts_with("cas3 and cas1 have"));
    let hidden = with(|picture| {
        let nodes = vec!["cas1".to_owned(), "cas2".to_owned()];
        picture.hidden.insert("7 (Wiki-7.json)".to_owned(), nodes);
    });
    let says = only(documents(&hidden), "definition-hidden");
    assert!(
        says.starts_with("On cas1 and cas2, files override"),
        "{says}"
    );
    assert!(says.contains("7 (Wiki-7.json)"), "{says}");
}

#[test]
fn one_time_codes_need_most_of_the_voters() {
    let voters = crate::doctor::voters::check_quorum;
    let among = |names: &[&str]| {
        let names = names.iter().map(|name| (*name).to_owned()).collect();
        voters(&with(|picture| picture.voters = Some(Vec::clone(&names))))
    };
    assert!(matches!(voters(&good()), Outcome::Untested(_)));
    assert_eq!(among(&["cas1", "cas2", "gone"]), Outcome::Good);
    only(among(&[]), "no-voters");
    assert!(only(among(&["cas1", "cas9"]), "too-few-voters").contains("cas9"));
    let lost = with(|picture| {
        picture.voters = Some(["cas1", "cas8", "cas9"].map(str::to_owned).to_vec());
        picture.status.members.clear();
        picture.nodes.retain(|node, _| node == "cas1");
    });
    let Outcome::Bad(findings) = voters(&lost) else {
        panic!("nothing was found");
    };
    assert!(
        findings[0].remedy.contains("castor voters recover"),
        "{findings:?}"
    );
    let started = |nodes: &[(&str, u64)]| {
        voters(&with(|picture| {
            picture.voters = Some(["cas1", "cas2", "cas3"].map(str::to_owned).to_vec());
            let nodes = nodes.iter();
            picture.silent = nodes
                .map(|(node, wait)| ((*node).to_owned(), *wait))
                .collect();
        }))
    };
    assert_eq!(started(&[("cas2", 40)]), Outcome::Good);
    let says = only(started(&[("cas2", 40), ("cas3", 12)]), "silent-voters");
    assert!(says.contains("another 12 s"), "{says}");
    let says = only(
        started(&[("cas2", 3_000), ("cas3", 3_000)]),
        "silent-voters",
    );
    assert!(says.contains("set back"), "{says}");
}

#[test]
fn applications_with_openid_connect_need_an_address_and_a_key() {
    let judged = |signs: bool, has_address: bool| {
        let mut picture = good();
        assert!(matches!(provider(&picture), Outcome::Untested(_)));
        picture.oidc_clients = 1;
        picture.oidc_provider.signs = signs;
        picture.oidc_provider.addresses = has_address.then(Default::default);
        provider(&picture)
    };
    assert_eq!(judged(true, true), Outcome::Good);
    let says = only(judged(false, true), "openid-connect");
    assert!(says.contains("there is no signing key"), "{says}");
    let says = only(judged(true, false), "openid-connect");
    assert!(says.contains("http.public_url"), "{says}");
}

#[test]
fn what_concerns_many_of_thirty_nodes_is_one_short_finding() {
    let names: Vec<String> = (1..=30).map(|number| format!("cas{number}")).collect();
    let mut picture = good();
    picture.status.members = names[1..].iter().map(|name| member(name, 0.0)).collect();
    for name in &names {
        let linked = |other: &&String| *other != name && *other != "cas7" && name != "cas7";
        let links = names.iter().filter(linked);
        let said = Said {
            keys: format!("0000000a {}", name == "cas9"),
            links: links.map(|other| (other.clone(), 1_200)).collect(),
            about: None,
        };
        picture.nodes.insert(name.clone(), said);
    }
    let says = only(links(&picture), "no-link");
    assert!(
        says.ends_with("29 such cases among 30 nodes; cas7 is part of 29."),
        "{says}"
    );
    assert!(only(datagrams(&picture), "small-datagrams").contains("812 such cases"));
    let says = only(keys(&picture), "keys-differ");
    assert!(
        says.contains(" and 24 more (") && says.contains(", cas9 ("),
        "{says}"
    );
}
