//! The trace of a run: timestamped lines for reading, and a hash for comparing two runs.

use castor_proto::message::PeerMessage;

use super::{MS, START_TIME};

/// Describes a message in one line, for readers of a trace.
pub(super) fn describe(message: &PeerMessage) -> String {
    match message {
        PeerMessage::Ping { phase, .. } => format!("ping, {phase:?}"),
        PeerMessage::Pong { wall, phase, .. } => format!("pong, {phase:?}, wall {wall}"),
        PeerMessage::Subscribe { nonce, have } => format!("subscribe {nonce:x} after {have}"),
        PeerMessage::StreamStart { nonce, next, head } => {
            format!("stream {nonce:x} starts at {next}, head {head}")
        }
        PeerMessage::Deltas {
            first,
            head,
            entries,
        } => {
            let tombstones = entries.iter().filter(|e| e.destroyed.is_some()).count();
            format!(
                "{} deltas from {first}, head {head}, {tombstones} ends",
                entries.len()
            )
        }
        PeerMessage::DeltasAck { applied, .. } => format!("has up to {applied}"),
        PeerMessage::Store { rpc, .. } => format!("store {rpc:x}"),
        PeerMessage::Stored { rpc, refused } => format!("stored {rpc:x}, refused {refused:?}"),
        PeerMessage::Ask { rpc, key, ask, .. } => format!("ask {rpc:x} for {key:?}: {ask:?}"),
        PeerMessage::Answer { rpc, vote } => format!("vote {rpc:x}: {vote:?}"),
        PeerMessage::Decided { key, claim, .. } => format!("decided {key:?}: {claim:?}"),
        PeerMessage::ClaimRequest { rpc, key, claim } => {
            format!("forwards {rpc:x} for {key:?}: {claim:?}")
        }
        PeerMessage::ClaimReply { rpc, progress, .. } => format!("forwarded {rpc:x}: {progress:?}"),
        PeerMessage::Find { rpc, key } => format!("find {rpc:x}: {key:?}"),
        PeerMessage::Found { rpc, entry } => format!("found {rpc:x}: {entry:?}"),
        PeerMessage::ShardRequest { rpc, shard, .. } => format!("wants shard {shard} ({rpc:x})"),
        PeerMessage::ShardPart { rpc, entries, more } => {
            let entries = entries.as_ref().map(Vec::len);
            format!("part of a shard ({rpc:x}): {entries:?}, more {more}")
        }
        PeerMessage::Failures { counters } => format!("{} counters of failures", counters.len()),
        PeerMessage::Journal(report) => format!("{report:?}"),
        PeerMessage::Archive(report) => format!("{report:?}"),
        PeerMessage::CompareRequest { rpc, .. } => format!("compares ({rpc:x})"),
        PeerMessage::CompareReply { rpc, .. } => format!("compared ({rpc:x})"),
        PeerMessage::EntriesRequest { rpc, keys } => {
            format!("wants {} entries ({rpc:x})", keys.len())
        }
        PeerMessage::Entries { rpc, entries, .. } => format!("{} entries ({rpc:x})", entries.len()),
        PeerMessage::EntriesTaken { rpc } => format!("took entries ({rpc:x})"),
        PeerMessage::RoundRequest {
            rpc,
            query: request,
        } => {
            format!("asks for digests ({rpc:x}): {request:?}")
        }
        PeerMessage::RoundReply { rpc, .. } => format!("tells digests ({rpc:x})"),
        PeerMessage::Fenced => "fenced".into(),
    }
}

/// Records events while a world runs. Printing and hashing are off by default, and then cost
/// nothing.
#[derive(Default)]
pub struct SimTrace {
    /// Whether to print each event to standard output.
    pub print: bool,
    hasher: Option<Box<blake3::Hasher>>,
}

impl SimTrace {
    /// Keeps a hash of everything that happens.
    pub fn hashed() -> Self {
        Self {
            print: false,
            hasher: Some(Box::default()),
        }
    }

    /// The hash so far; `None` if it is not recorded.
    pub fn hash(&self) -> Option<String> {
        let hasher = self.hasher.as_ref()?;
        Some(hasher.finalize().to_hex().to_string())
    }

    pub(crate) fn log(&self, now: u64, text: impl FnOnce() -> String) {
        if self.print {
            let time = now.saturating_sub(START_TIME);
            println!("{:>8}.{:03} {}", time / MS, time % MS, text());
        }
    }

    pub(crate) fn hash_event(&mut self, numbers: &[u64], text: impl FnOnce() -> String) {
        if let Some(hasher) = &mut self.hasher {
            for number in numbers {
                hasher.update(&number.to_le_bytes());
            }
            hasher.update(text().as_bytes());
        }
    }

    pub(crate) fn hash_bytes(&mut self, bytes: &[u8]) {
        if let Some(hasher) = &mut self.hasher {
            hasher.update(bytes);
        }
    }
}
