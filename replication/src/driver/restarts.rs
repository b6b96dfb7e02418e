//! Notices nodes that start again and again, so that the other nodes can name them in the log.

use std::collections::BTreeMap;
use std::time::Duration;

use castor_proto::ids::NodeName;
use tokio::time::Instant;

/// More starts than this within [`WITHIN`] are not explained by upgrades and reboots.
const OFTEN: usize = 5;
const WITHIN: Duration = Duration::from_secs(600);

/// Starts of each node; as many names as there are members.
#[derive(Debug, Default)]
pub(super) struct Restarts(BTreeMap<NodeName, (Instant, usize)>);

impl Restarts {
    /// Notes that a node has a new incarnation, and warns, once in [`WITHIN`], when that happens often. Returns
    /// whether it warned.
    pub(super) fn note(&mut self, node: &NodeName, now: Instant) -> bool {
        self.0
            .retain(|_, (since, _)| now.duration_since(*since) < WITHIN);
        let (_, starts) = self.0.entry(node.clone()).or_insert((now, 0));
        *starts += 1;
        if *starts == OFTEN {
            // Log reference: cluster/restart-loop | A node is in a restart loop | Read that node's log
            tracing::warn!(
                %node, starts = OFTEN, minutes = WITHIN.as_secs() / 60,
                "this node starts again and again: its own log says why"
            );
        }
        *starts == OFTEN
    }
}

#[cfg(test)]
mod tests {
    use super::super::clock;
    use super::*;

    #[test]
    fn a_node_that_starts_again_and_again_is_named_once_in_ten_minutes() {
        let (mut restarts, start) = (Restarts::default(), clock::instant());
        let (often, seldom) = (
            NodeName::parse("n1").unwrap(),
            NodeName::parse("n2").unwrap(),
        );
        let mut warned = 0;
        for second in 0..3_600 {
            let now = start + Duration::from_secs(second);
            warned += usize::from(second % 4 == 0 && restarts.note(&often, now));
            assert!(second % 300 != 0 || !restarts.note(&seldom, now));
        }
        assert_eq!(warned, 6);
    }
}
