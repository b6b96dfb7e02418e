//! Checks the connectivity of the queried node, and whether its startup is blocked.

use super::finding::{CheckOutcome, finding};
use crate::status::{NodeStatus, UnreachableSeedInfo};

/// Checks that every seed has responded, and that the node is neither isolated nor blocked.
pub(super) fn check(status: &NodeStatus) -> CheckOutcome {
    let node = &status.node;
    let seeds = status.seeds.iter().flatten().map(|seed| {
        let message = format!(
            "{node} has no link to its seed {}: {}.",
            seed.seed, seed.detail
        );
        finding("seed-unreachable", message, remedy(seed))
    });
    let blocked = status.explain_block().map(|(reason, advice)| {
        let remedy = format!("{advice}.");
        finding(
            "start-blocked",
            format!("{node} does not become ready: {reason}."),
            remedy,
        )
    });
    let is_cut_off = matches!(
        status.connectivity.as_deref(),
        Some("isolated" | "minority")
    );
    let cut_off = (is_cut_off && status.state == "ready").then(|| {
        let missing = status.unreachable_peers().join(", ");
        let message = format!("{node} reaches no majority of the cluster. It lacks {missing}.");
        let remedy = "If they run, open the UDP port of `cluster.listen` between them and this node in both directions. \
                      If they refuse this node, `castor status` says why.";
        finding("node-isolated", message, remedy)
    });
    CheckOutcome::from_findings(blocked.into_iter().chain(cut_off).chain(seeds).collect())
}

fn remedy(seed: &UnreachableSeedInfo) -> &'static str {
    match seed.problem.as_str() {
        "unresolved" => "Correct the name in `cluster.seeds`, or repair DNS.",
        "refused" => {
            "Compare CA, certificate, key ring, `cluster.name` and `cluster.advertise` with those of that node. With a join token, check \
             that it has not been replaced, and that the other node trusts it (`castor join --trust-only`)."
        }
        _ => {
            "Start that node, open the cluster port in both directions, or remove it from `cluster.seeds`."
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn finding_codes(status: serde_json::Value) -> Vec<&'static str> {
        match check(&serde_json::from_value(status).unwrap()) {
            CheckOutcome::Failed(findings) => {
                findings.iter().map(|reported| reported.code).collect()
            }
            _ => Vec::new(),
        }
    }

    #[test]
    fn reports_isolated_and_refused_nodes() {
        let seeds = json!([{"seed": "10.0.0.1:8445", "problem": "silent"}]);
        let isolated = json!({"state": "ready", "connectivity": "isolated", "seeds": seeds});
        assert_eq!(
            finding_codes(isolated),
            ["node-isolated", "seed-unreachable"]
        );
        let refused = json!({"connectivity": "isolated", "bootstrap": {"blocked": "refused"}});
        assert_eq!(finding_codes(refused), ["start-blocked"]);
        assert_eq!(
            finding_codes(json!({"state": "ready"})),
            [""; 0],
            "an older release reports no connectivity"
        );
    }
}
