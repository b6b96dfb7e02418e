//! Carries vote reports between voters, so that one that has restarted votes again within seconds (rule 41).

use std::time::Duration;

use castor_proto::codec;
use castor_proto::ids::{NodeName, WallMs};
use castor_replication::driver::Handle;
use castor_replication::engine::{Code, Once, Value, VoteReport};
use serde::{Deserialize, Serialize};

use crate::questions::Questions;

const ABOUT: &str = "votes";
const TIMEOUT: Duration = Duration::from_secs(2);
/// Time between two rounds while this node does not vote, and while it does.
const WHILE_SILENT: Duration = Duration::from_millis(200);
const WHILE_VOTING: Duration = Duration::from_secs(1);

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
        for once in report.voted {
            match once {
                Once::Code(Code { of, step }) => codes.push((of, step)),
                Once::Value(Value { of, since, until }) => values.push((of, since, until)),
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
        let code = |(of, step)| Once::Code(Code { of, step });
        let value = |(of, since, until)| Once::Value(Value { of, since, until });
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

/// Answers the other voters from now on.
pub fn answer(questions: &Questions, handle: &Handle) {
    let handle = handle.clone();
    questions.answer(ABOUT, move |from, (): ()| {
        let handle = handle.clone();
        async move { handle.report_votes(from).await.map(WireReport::encode) }
    });
}

/// Fetches the reports that this node wants, until it is aborted.
pub async fn follow(questions: Questions, handle: Handle) {
    loop {
        let status = handle.status().await.ok();
        let is_silent = status.as_ref().and_then(|it| it.votes_in_ms) > Some(0);
        let mut wanted = status.map(|it| it.wanted_reports).unwrap_or_default();
        if !wanted.is_empty() {
            let answering = questions.nodes(ABOUT);
            wanted.retain(|node| answering.contains(node));
            fetch(&questions, &handle, wanted).await;
        }
        tokio::time::sleep(if is_silent {
            WHILE_SILENT
        } else {
            WHILE_VOTING
        })
        .await;
    }
}

async fn fetch(questions: &Questions, handle: &Handle, voters: Vec<NodeName>) {
    let answers = questions.ask_each::<Option<WireReport>>(voters, ABOUT, &(), TIMEOUT);
    for (from, answer) in answers.await {
        if let Some(report) = answer.ok().flatten().and_then(WireReport::decode) {
            // A report that is not taken is asked for again.
            let _ = handle.recover_votes(from, report).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use castor_proto::ids::{Incarnation, Member};

    use super::*;

    #[test]
    fn a_report_arrives_as_it_was_sent() {
        let (of, step, since, until) = (u128::MAX, 60_000_000, 1, 2);
        let report = VoteReport {
            to: Member {
                node: NodeName::parse("cas1").unwrap(),
                incarnation: Incarnation([7; 16]),
            },
            voters: u64::MAX,
            horizon: 3,
            deleted: (4, 5),
            voted: vec![
                Once::Code(Code { of, step }),
                Once::Value(Value { of, since, until }),
            ],
        };
        let json = serde_json::to_vec(&WireReport::encode(report.clone())).unwrap();
        let read: WireReport = serde_json::from_slice(&json).unwrap();
        assert_eq!(read.decode(), Some(report));
    }
}
