//! Exchanges vote reports, so that a restarted voter can vote again within seconds (rule 41 in
//! `docs/internals/claims.md`).

use std::time::Duration;

use castor_proto::codec;
use castor_proto::ids::NodeName;
use castor_proto::time::WallMs;
use castor_replication::driver::ReplicationHandle;
use castor_replication::engine::{Code, OneTimeToken, OneTimeValue, VoteReport};
use serde::{Deserialize, Serialize};

use crate::peer_query::PeerQueries;

const TOPIC: &str = "votes";
const TIMEOUT: Duration = Duration::from_secs(2);
/// The polling interval while this node cannot vote.
const RECOVERY_INTERVAL: Duration = Duration::from_millis(200);
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// A [`VoteReport`] on the wire.
#[derive(Serialize, Deserialize)]
struct WireReport {
    to: Vec<u8>,
    voters: u64,
    horizon: u64,
    deleted: (u64, WallMs),
    codes: Vec<(u128, u64)>,
    values: Vec<(u128, WallMs, WallMs)>,
}

impl WireReport {
    fn encode(report: VoteReport) -> Self {
        let (mut codes, mut values) = (Vec::new(), Vec::new());
        for token in report.voted {
            match token {
                OneTimeToken::Code(Code { of: digest, step }) => codes.push((digest, step)),
                OneTimeToken::Value(OneTimeValue {
                    digest,
                    since,
                    until,
                }) => values.push((digest, since, until)),
            }
        }
        Self {
            to: codec::encode(&report.to),
            voters: report.voters,
            horizon: report.horizon,
            deleted: report.deleted,
            codes,
            values,
        }
    }

    fn decode(self) -> Option<VoteReport> {
        let code = |(digest, step)| OneTimeToken::Code(Code { of: digest, step });
        let value = |(digest, since, until)| {
            OneTimeToken::Value(OneTimeValue {
                digest,
                since,
                until,
            })
        };
        let codes = self.codes.into_iter().map(code);
        Some(VoteReport {
            to: codec::decode(&self.to).ok()?,
            voters: self.voters,
            horizon: self.horizon,
            deleted: self.deleted,
            voted: codes.chain(self.values.into_iter().map(value)).collect(),
        })
    }
}

/// Registers the handler that serves vote reports to other voters.
pub fn register_handler(queries: &PeerQueries, handle: &ReplicationHandle) {
    let handle = handle.clone();
    queries.register(TOPIC, move |from, (): ()| {
        let handle = handle.clone();
        async move { handle.report_votes(from).await.map(WireReport::encode) }
    });
}

/// Fetches the reports that the engine needs. Runs until it is aborted.
pub async fn run(queries: PeerQueries, handle: ReplicationHandle) {
    loop {
        let status = handle.status().await.ok();
        let is_recovering = status.as_ref().and_then(|status| status.voting_delay_ms) > Some(0);
        let mut pending = status
            .map(|status| status.wanted_reports)
            .unwrap_or_default();
        if !pending.is_empty() {
            let supporting = queries.peers_supporting(TOPIC);
            pending.retain(|node| supporting.contains(node));
            fetch_reports(&queries, &handle, pending).await;
        }
        tokio::time::sleep(if is_recovering {
            RECOVERY_INTERVAL
        } else {
            POLL_INTERVAL
        })
        .await;
    }
}

async fn fetch_reports(queries: &PeerQueries, handle: &ReplicationHandle, voters: Vec<NodeName>) {
    let responses = queries.query_each::<Option<WireReport>>(voters, TOPIC, &(), TIMEOUT);
    for (from, response) in responses.await {
        if let Some(report) = response.ok().flatten().and_then(WireReport::decode) {
            // A rejected report is requested again.
            let _ = handle.recover_votes(from, report).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use castor_proto::ids::{Incarnation, Member};

    use super::*;

    #[test]
    fn report_round_trips() {
        let (digest, step, since, until) = (u128::MAX, 60_000_000, 1, 2);
        let report = VoteReport {
            to: Member {
                node: NodeName::parse("cas1").unwrap(),
                incarnation: Incarnation([7; 16]),
            },
            voters: u64::MAX,
            horizon: 3,
            deleted: (4, WallMs::from_millis(5)),
            voted: vec![
                OneTimeToken::Code(Code { of: digest, step }),
                OneTimeToken::Value(OneTimeValue {
                    digest,
                    since: WallMs::from_millis(since),
                    until: WallMs::from_millis(until),
                }),
            ],
        };
        let json = serde_json::to_vec(&WireReport::encode(report.clone())).unwrap();
        let decoded: WireReport = serde_json::from_slice(&json).unwrap();
        assert_eq!(decoded.decode(), Some(report));
    }
}
