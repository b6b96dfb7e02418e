//! Tests that a one-time code is accepted once across all nodes.

use std::time::Duration;

use castor_cluster::tickets::{AcceptorSet, SingleUseOutcome};

use crate::util::{ClusterOptions, THREE_VOTERS, TestCluster};

/// Shorter than a real TOTP step, so that newly started nodes can vote soon.
const STEP_MS: u64 = 2_000;

async fn start_cluster() -> TestCluster {
    let options = ClusterOptions {
        settings: vec![THREE_VOTERS],
        tune: Some(|config| {
            config.first_start = false;
            config.step_ms = STEP_MS;
            config.tolerance_ms = 500;
        }),
        ..ClusterOptions::default()
    };
    let cluster = TestCluster::start(3, options).await;
    let voting = async {
        while claim_current_code(&cluster, 0, "first", "any").await == SingleUseOutcome::Undecided {
        }
    };
    let voting = tokio::time::timeout(Duration::from_secs(30), voting).await;
    voting.expect("the nodes start voting within a few steps");
    cluster
}

async fn claim_current_code(
    cluster: &TestCluster,
    node: usize,
    credential: &str,
    attempt: &str,
) -> SingleUseOutcome {
    let step = cluster.nodes[0].tickets.wall_now().as_millis() / STEP_MS;
    claim_code(cluster, node, credential, step, attempt).await
}

async fn claim_code(
    cluster: &TestCluster,
    node: usize,
    credential: &str,
    step: u64,
    attempt: &str,
) -> SingleUseOutcome {
    let tickets = &cluster.nodes[node].tickets;
    tickets
        .use_code_once(credential.as_bytes(), step, attempt, &AcceptorSet::Voters)
        .await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn concurrent_claims_have_exactly_one_winner() {
    let cluster = start_cluster().await;
    for race in 0..1_000 {
        let credential = format!("code of {race}");
        let step = cluster.nodes[0].tickets.wall_now().as_millis() / STEP_MS;
        let claim = |node, attempt| claim_code(&cluster, node, &credential, step, attempt);
        let attempts = ["a", "b", "c"];
        let (a, b, c) = tokio::join!(claim(0, "a"), claim(1, "b"), claim(2, "c"));
        let results = [a, b, c];
        let winners: Vec<usize> = (0..3)
            .filter(|i| results[*i] == SingleUseOutcome::Accepted)
            .collect();
        let [winner] = winners[..] else {
            panic!("race {race}: {results:?}");
        };
        assert!(
            !results.contains(&SingleUseOutcome::Undecided),
            "race {race}: {results:?}"
        );
        let other_node = (winner + 1) % 3;
        assert_eq!(
            claim(other_node, attempts[winner]).await,
            SingleUseOutcome::Accepted,
            "a retry of the winning attempt is accepted"
        );
        assert_eq!(claim(other_node, "late").await, SingleUseOutcome::Rejected);
    }
}

#[tokio::test]
async fn claim_is_undecided_without_voters() {
    let options = ClusterOptions {
        // A node that advertises no address would be its own voter.
        settings: vec![
            ("factors.voters", ""),
            ("cluster.advertise", "127.0.0.1:8445"),
        ],
        ..ClusterOptions::default()
    };
    let cluster = TestCluster::start(1, options).await;
    assert_eq!(
        claim_current_code(&cluster, 0, "code", "a").await,
        SingleUseOutcome::Undecided
    );
}
