//! One-time codes: whichever nodes get them, each is used once.

use std::time::Duration;

use castor_cluster::tickets::{Deciders, UsedOnce};
use castor_proto::ids::NodeName;
use castor_proto::voters::VoterSet;

use crate::util::{Cluster, Options};

/// Shorter than people know it, so that nodes that have just started vote soon.
const STEP_MS: u64 = 2_000;

async fn cluster() -> Cluster {
    let options = Options {
        tune: Some(|config| {
            config.voters = ["n1", "n2", "n3"]
                .map(|n| NodeName::parse(n).unwrap())
                .into_iter()
                .collect();
            config.first_start = false;
            config.step_ms = STEP_MS;
            config.tolerance_ms = 500;
        }),
        ..Options::default()
    };
    let cluster = Cluster::start(3, options).await;
    let voting = async { while enter(&cluster, 0, "first", "any").await == UsedOnce::Undecided {} };
    let voting = tokio::time::timeout(Duration::from_secs(30), voting).await;
    voting.expect("all vote after some steps");
    cluster
}

/// Uses the present code of a credential at a node.
async fn enter(cluster: &Cluster, node: usize, what: &str, attempt: &str) -> UsedOnce {
    let step = cluster.nodes[0].tickets.date_now() / STEP_MS;
    enter_of(cluster, node, what, step, attempt).await
}

async fn enter_of(cluster: &Cluster, node: usize, what: &str, step: u64, by: &str) -> UsedOnce {
    let tickets = &cluster.nodes[node].tickets;
    tickets
        .use_once(what.as_bytes(), step, by, &Deciders::Voters)
        .await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_thousand_races_for_a_code_have_one_winner_each() {
    let cluster = cluster().await;
    for race in 0..1_000 {
        let what = format!("code of {race}");
        let step = cluster.nodes[0].tickets.date_now() / STEP_MS;
        let enter = |node, by| enter_of(&cluster, node, &what, step, by);
        let rivals = ["a", "b", "c"];
        let (a, b, c) = tokio::join!(enter(0, "a"), enter(1, "b"), enter(2, "c"));
        let answers = [a, b, c];
        let winners: Vec<usize> = (0..3).filter(|i| answers[*i] == UsedOnce::Won).collect();
        let [winner] = winners[..] else {
            panic!("race {race}: {answers:?}");
        };
        assert!(
            !answers.contains(&UsedOnce::Undecided),
            "race {race}: {answers:?}"
        );
        let elsewhere = (winner + 1) % 3;
        assert_eq!(
            enter(elsewhere, rivals[winner]).await,
            UsedOnce::Won,
            "sent again"
        );
        assert_eq!(enter(elsewhere, "late").await, UsedOnce::Lost);
    }
}

#[tokio::test]
async fn without_voters_no_code_is_used() {
    let options = Options {
        tune: Some(|config| config.voters = VoterSet::default()),
        ..Options::default()
    };
    let cluster = Cluster::start(1, options).await;
    assert_eq!(enter(&cluster, 0, "code", "a").await, UsedOnce::Undecided);
}
