//! Runs each check against a healthy and a faulty cluster.

use super::super::finding::expect_single_finding;
use super::*;
use crate::doctor::NodeDifference;
use crate::status::MemberStatus;

const NODES: [&str; 3] = ["cas1", "cas2", "cas3"];

fn member(node: &str, clock_offset: f64) -> MemberStatus {
    MemberStatus {
        node: node.to_owned(),
        state: "ready".to_owned(),
        clock_offset_seconds: Some(Some(clock_offset)),
        ..MemberStatus::default()
    }
}

fn healthy_cluster() -> ClusterDiagnostics {
    let report = |node: &str| {
        let others = NODES.into_iter().filter(|other| *other != node);
        NodeReport {
            keys: "0000000a 11111111".to_owned(),
            links: others.map(|other| (other.to_owned(), 1_452)).collect(),
            info: Some(NodeInfo::default()),
        }
    };
    ClusterDiagnostics {
        status: NodeStatus {
            node: "cas1".to_owned(),
            state: "ready".to_owned(),
            upgrade: Some("none".to_owned()),
            version: Some("1.0.0".to_owned()),
            revision: Some("abc".to_owned()),
            members: vec![member("cas2", 0.1), member("cas3", 0.1)],
            ..NodeStatus::default()
        },
        nodes: NODES.map(|node| (node.to_owned(), report(node))).into(),
        ..ClusterDiagnostics::default()
    }
}

fn cluster_with(change: impl Fn(&mut ClusterDiagnostics)) -> ClusterDiagnostics {
    let mut diagnostics = healthy_cluster();
    change(&mut diagnostics);
    diagnostics
}

fn report_mut<'a>(diagnostics: &'a mut ClusterDiagnostics, name: &str) -> &'a mut NodeReport {
    diagnostics.nodes.get_mut(name).unwrap()
}

fn kill_cas3(diagnostics: &mut ClusterDiagnostics) {
    diagnostics.status.members[1].state = "dead".to_owned();
    diagnostics.nodes.remove("cas3");
    for report in diagnostics.nodes.values_mut() {
        report.links.remove("cas3");
    }
}

#[test]
fn reports_dead_and_unready_nodes() {
    assert_eq!(check_states(&healthy_cluster()), CheckOutcome::Passed);
    assert!(
        expect_single_finding(check_states(&cluster_with(kill_cas3)), "node-down")
            .contains("cas3 is dead")
    );
    let draining = cluster_with(|diagnostics| diagnostics.status.state = "draining".to_owned());
    let message = expect_single_finding(check_states(&draining), "node-not-ready");
    assert_eq!(message, "cas1 accepts no requests: it is draining.");
}

#[test]
fn reports_missing_link_from_either_end_unless_node_is_dead() {
    assert_eq!(check_links(&healthy_cluster()), CheckOutcome::Passed);
    assert_eq!(check_links(&cluster_with(kill_cas3)), CheckOutcome::Passed);
    let one_way = cluster_with(|diagnostics| {
        report_mut(diagnostics, "cas3").links.remove("cas2");
    });
    let message = expect_single_finding(check_links(&one_way), "no-link");
    assert_eq!(message, "Both nodes run, but cas3 has no link to cas2.");
    // The queried node considers cas3 dead, but cas2 still reaches it.
    let partitioned = cluster_with(|diagnostics| {
        diagnostics.status.members[1].state = "dead".to_owned();
        report_mut(diagnostics, "cas1").links.remove("cas3");
        diagnostics.nodes.remove("cas3");
    });
    assert_eq!(check_states(&partitioned), CheckOutcome::Passed);
    assert!(
        expect_single_finding(check_links(&partitioned), "no-link")
            .contains("cas1 has no link to cas3")
    );
    let alone = cluster_with(|diagnostics| diagnostics.status.members.clear());
    assert!(matches!(check_links(&alone), CheckOutcome::Untested(_)));
}

#[test]
fn reports_small_datagrams_and_skips_new_links() {
    assert_eq!(
        check_datagram_sizes(&healthy_cluster()),
        CheckOutcome::Passed
    );
    let with_size = |size| {
        cluster_with(|diagnostics| {
            let links = &mut report_mut(diagnostics, "cas2").links;
            links.insert("cas1".to_owned(), size);
        })
    };
    let message = expect_single_finding(check_datagram_sizes(&with_size(1_200)), "small-datagrams");
    assert!(message.contains("from cas2 to cas1"), "{message}");
    assert!(matches!(
        check_datagram_sizes(&with_size(0)),
        CheckOutcome::Untested(_)
    ));
}

#[test]
fn reports_outlier_clock_even_on_queried_node() {
    assert_eq!(
        check_clocks(&healthy_cluster().status),
        CheckOutcome::Passed
    );
    let offsets = |second: f64, third: f64| {
        let members = vec![member("cas2", second), member("cas3", third)];
        NodeStatus {
            members,
            ..healthy_cluster().status
        }
    };
    let message = expect_single_finding(check_clocks(&offsets(0.0, -12.0)), "clock-offset");
    assert!(
        message.starts_with("The clock of cas3 differs by 12.0 s"),
        "{message}"
    );
    let message = expect_single_finding(check_clocks(&offsets(60.0, 60.0)), "clock-offset");
    assert!(
        message.starts_with("The clock of cas1 differs by 60.0 s"),
        "{message}"
    );
}

#[test]
fn reports_all_clocks_if_no_majority_agrees() {
    let mut status = healthy_cluster().status;
    status.members = vec![member("cas2", 3600.0)];
    let message = expect_single_finding(check_clocks(&status), "clock-offset");
    assert!(
        message.starts_with("The clocks of cas1 and cas2 differ by 3600.0 s, and no majority"),
        "{message}"
    );
}

#[test]
fn reports_different_key_rings() {
    assert_eq!(check_key_rings(&healthy_cluster()), CheckOutcome::Passed);
    let diverged = cluster_with(|diagnostics| {
        report_mut(diagnostics, "cas2").keys = "0000000b 22222222".to_owned()
    });
    let message = expect_single_finding(check_key_rings(&diverged), "keys-differ");
    assert!(
        message.contains("cas1 and cas3 (current key 0000000a), cas2 (current key 0000000b)"),
        "{message}"
    );
}

#[test]
fn reports_mixed_releases_and_unfinished_upgrade() {
    assert_eq!(check_versions(&healthy_cluster()), CheckOutcome::Passed);
    let mixed = cluster_with(|diagnostics| {
        let info = report_mut(diagnostics, "cas3").info.as_mut().unwrap();
        info.version = "0.9.0".to_owned();
    });
    assert!(
        expect_single_finding(check_versions(&mixed), "versions-differ")
            .contains("0.9.0 () on cas3")
    );
    let open = cluster_with(|diagnostics| diagnostics.status.upgrade = Some("open".to_owned()));
    expect_single_finding(check_versions(&open), "upgrade-open");
    let silent = cluster_with(|diagnostics| report_mut(diagnostics, "cas3").info = None);
    assert!(
        matches!(check_versions(&silent), CheckOutcome::Untested(reason) if reason.starts_with("cas3 "))
    );
}

#[test]
fn reports_node_that_needs_restart() {
    let status = healthy_cluster().status;
    assert_eq!(
        check_installed_version(&status, "1.0.0", "abc"),
        CheckOutcome::Passed
    );
    let message = expect_single_finding(
        check_installed_version(&status, "1.1.0", "def"),
        "restart-needed",
    );
    assert_eq!(
        message,
        "cas1 runs 1.0.0 (abc), but 1.1.0 (def) is installed."
    );
}

#[test]
fn reports_differences_with_their_location() {
    assert_eq!(check_consistency(&healthy_cluster()), CheckOutcome::Passed);
    let with_difference = |kind, names: &[&str]| {
        cluster_with(|diagnostics| {
            diagnostics.differences = vec![NodeDifference {
                kind,
                names: names.iter().map(|name| (*name).to_owned()).collect(),
                nodes: vec!["cas2".to_owned()],
            }];
        })
    };
    let message = expect_single_finding(
        check_consistency(&with_difference(
            DifferenceKind::Definitions,
            &["App-1.json"],
        )),
        "definitions-differ",
    );
    assert_eq!(
        message,
        "cas2 and cas1 have different service definitions; look at App-1.json."
    );
    let message = expect_single_finding(
        check_consistency(&with_difference(DifferenceKind::Settings, &[])),
        "settings-differ",
    );
    assert!(
        message.ends_with("with something that cas1 lacks."),
        "{message}"
    );
    let message = expect_single_finding(
        check_consistency(&with_difference(DifferenceKind::Users, &["users"])),
        "users-differ",
    );
    assert_eq!(message, "cas2 and cas1 have different users files.");
}

#[test]
fn reports_missing_setting_with_its_node() {
    let owned = |names: &[&str]| names.iter().map(|name| (*name).to_owned()).collect();
    let check_missing = |holders: &[&str], differing: &[&str]| {
        check_consistency(&cluster_with(|diagnostics| {
            diagnostics.missing_settings = vec![MissingSetting {
                key: "authn.ldap".to_owned(),
                missing_on: owned(&["cas3"]),
                present_on: owned(holders),
            }];
            diagnostics.differences = vec![NodeDifference {
                kind: DifferenceKind::Settings,
                names: owned(differing),
                nodes: owned(&["cas3"]),
            }];
        }))
    };
    let message = expect_single_finding(
        check_missing(&["cas1", "cas2"], &["authn.ldap"]),
        "settings-differ",
    );
    assert_eq!(message, "cas3 has no `authn.ldap`; the others have.");
    let message =
        expect_single_finding(check_missing(&["cas1"], &["authn.ldap"]), "settings-differ");
    assert_eq!(message, "cas3 has no `authn.ldap`; cas1 has.");
    let CheckOutcome::Failed(findings) = check_missing(&["cas1"], &["authn.ldap", "web.x"]) else {
        panic!("expected the check to fail");
    };
    assert_eq!(findings.len(), 2);
    assert!(
        findings[0].message.ends_with("look at web.x."),
        "{findings:?}"
    );
}

#[test]
fn reports_lagging_and_overridden_documents() {
    assert_eq!(check_documents(&healthy_cluster()), CheckOutcome::Passed);
    let lagging = cluster_with(|diagnostics| diagnostics.lagging_nodes = vec!["cas3".to_owned()]);
    assert!(
        expect_single_finding(check_documents(&lagging), "documents-differ")
            .starts_with("cas3 and cas1 have")
    );
    let overridden = cluster_with(|diagnostics| {
        let nodes = vec!["cas1".to_owned(), "cas2".to_owned()];
        diagnostics
            .overridden_definitions
            .insert("7 (Wiki-7.json)".to_owned(), nodes);
    });
    let message = expect_single_finding(check_documents(&overridden), "definition-hidden");
    assert!(
        message.starts_with("On cas1 and cas2, files override"),
        "{message}"
    );
    assert!(message.contains("7 (Wiki-7.json)"), "{message}");
}

#[test]
fn one_time_codes_need_voter_quorum() {
    let check = crate::doctor::voters::check_quorum;
    let check_with_voters = |names: &[&str]| {
        let names = names.iter().map(|name| (*name).to_owned()).collect();
        check(&cluster_with(|diagnostics| {
            diagnostics.voters = Some(Vec::clone(&names))
        }))
    };
    assert!(matches!(
        check(&healthy_cluster()),
        CheckOutcome::Untested(_)
    ));
    assert_eq!(
        check_with_voters(&["cas1", "cas2", "gone"]),
        CheckOutcome::Passed
    );
    expect_single_finding(check_with_voters(&[]), "no-voters");
    assert!(
        expect_single_finding(check_with_voters(&["cas1", "cas9"]), "too-few-voters")
            .contains("cas9")
    );
    let lost = cluster_with(|diagnostics| {
        diagnostics.voters = Some(["cas1", "cas8", "cas9"].map(str::to_owned).to_vec());
        diagnostics.status.members.clear();
        diagnostics.nodes.retain(|node, _| node == "cas1");
    });
    let CheckOutcome::Failed(findings) = check(&lost) else {
        panic!("expected the check to fail");
    };
    assert!(
        findings[0].remedy.contains("castor voters recover"),
        "{findings:?}"
    );
    let check_with_delays = |nodes: &[(&str, u64)]| {
        check(&cluster_with(|diagnostics| {
            diagnostics.voters = Some(["cas1", "cas2", "cas3"].map(str::to_owned).to_vec());
            let nodes = nodes.iter();
            diagnostics.voting_delays = nodes
                .map(|(node, wait)| ((*node).to_owned(), *wait))
                .collect();
        }))
    };
    assert_eq!(check_with_delays(&[("cas2", 40)]), CheckOutcome::Passed);
    let message = expect_single_finding(
        check_with_delays(&[("cas2", 40), ("cas3", 12)]),
        "silent-voters",
    );
    assert!(message.contains("another 12 s"), "{message}");
    let message = expect_single_finding(
        check_with_delays(&[("cas2", 3_000), ("cas3", 3_000)]),
        "silent-voters",
    );
    assert!(message.contains("set back"), "{message}");
}

#[test]
fn oidc_clients_need_public_url_and_signing_key() {
    let check = |signs: bool, has_address: bool| {
        let mut diagnostics = healthy_cluster();
        assert!(matches!(
            check_oidc_provider(&diagnostics),
            CheckOutcome::Untested(_)
        ));
        diagnostics.oidc_clients = 1;
        diagnostics.oidc_provider.signs = signs;
        diagnostics.oidc_provider.addresses = has_address.then(Default::default);
        check_oidc_provider(&diagnostics)
    };
    assert_eq!(check(true, true), CheckOutcome::Passed);
    let message = expect_single_finding(check(false, true), "openid-connect");
    assert!(message.contains("there is no signing key"), "{message}");
    let message = expect_single_finding(check(true, false), "openid-connect");
    assert!(message.contains("http.public_url"), "{message}");
}

#[test]
fn findings_in_large_cluster_are_summarized() {
    let names: Vec<String> = (1..=30).map(|number| format!("cas{number}")).collect();
    let mut diagnostics = healthy_cluster();
    diagnostics.status.members = names[1..].iter().map(|name| member(name, 0.0)).collect();
    for name in &names {
        let linked = |other: &&String| *other != name && *other != "cas7" && name != "cas7";
        let links = names.iter().filter(linked);
        let report = NodeReport {
            keys: format!("0000000a {}", name == "cas9"),
            links: links.map(|other| (other.clone(), 1_200)).collect(),
            info: None,
        };
        diagnostics.nodes.insert(name.clone(), report);
    }
    let message = expect_single_finding(check_links(&diagnostics), "no-link");
    assert!(
        message.ends_with("29 such cases among 30 nodes; cas7 is part of 29."),
        "{message}"
    );
    assert!(
        expect_single_finding(check_datagram_sizes(&diagnostics), "small-datagrams")
            .contains("812 such cases")
    );
    let message = expect_single_finding(check_key_rings(&diagnostics), "keys-differ");
    assert!(
        message.contains(" and 24 more (") && message.contains(", cas9 ("),
        "{message}"
    );
}
