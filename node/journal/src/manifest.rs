//! The manifest, which lists the current blocks so that none can be removed unnoticed.

use std::ops::Range;

use castor_proto::journal::JournalHeader;
use castor_proto::seal::KeyId;
use castor_replication::engine::JournalSection;

pub(crate) const SECTIONS: [JournalSection; 2] =
    [JournalSection::Revocations, JournalSection::Sessions];

/// What even an empty block counts for, in bytes, in work that is done in steps.
pub(crate) const MIN_BLOCK_COST: u64 = 4 << 10;

/// A journal is compacted when it has twice the necessary size plus this.
const SLACK: Usage = Usage {
    bytes: 1 << 20,
    entries: 1_000,
};

/// The numbers of some blocks, by section.
#[derive(Debug, Clone, Default)]
pub(crate) struct BlockRanges(pub(crate) [Range<i64>; 2]);

impl BlockRanges {
    pub(crate) fn section(&self, section: JournalSection) -> Range<i64> {
        self.0[section as usize].clone()
    }

    pub(crate) fn starts(&self) -> [i64; 2] {
        self.0.each_ref().map(|blocks| blocks.start)
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.iter().all(Range::is_empty)
    }

    pub(crate) fn to_record(&self) -> [i64; 4] {
        let [revocations, sessions] = &self.0;
        [
            revocations.start,
            revocations.end,
            sessions.start,
            sessions.end,
        ]
    }

    pub(crate) fn from_record(bounds: [i64; 4]) -> Self {
        Self([bounds[0]..bounds[1], bounds[2]..bounds[3]])
    }
}

#[derive(Debug, Clone, Copy, Default)]
struct Usage {
    bytes: u64,
    entries: u64,
}

/// The end of the current blocks at some time.
#[derive(Clone, Copy)]
pub(crate) struct LogPosition {
    blocks: [i64; 2],
    usage: Usage,
}

pub(crate) struct Manifest {
    /// The number of the last commit.
    pub(crate) commit: u64,
    pub(crate) blocks: BlockRanges,
    usage: Usage,
    /// The size after the last compaction.
    compacted_bytes: u64,
    /// The current key when that compaction began.
    pub(crate) oldest_key: KeyId,
}

/// The stored form of the manifest, with the header.
pub(crate) type ManifestRecord = (JournalHeader, [i64; 4], [u64; 4], u32);

impl Manifest {
    pub(crate) fn new(blocks: BlockRanges, oldest_key: KeyId) -> Self {
        Self {
            commit: 0,
            blocks,
            usage: Usage::default(),
            compacted_bytes: 0,
            oldest_key,
        }
    }

    pub(crate) fn to_record(&self, header: JournalHeader) -> ManifestRecord {
        let counts = [
            self.commit,
            self.usage.bytes,
            self.usage.entries,
            self.compacted_bytes,
        ];
        (header, self.blocks.to_record(), counts, self.oldest_key.0)
    }

    pub(crate) fn from_record(record: ManifestRecord) -> (Self, JournalHeader) {
        let (header, blocks, [commit, bytes, entries, compacted_bytes], key) = record;
        let manifest = Self {
            commit,
            blocks: BlockRanges::from_record(blocks),
            usage: Usage { bytes, entries },
            compacted_bytes,
            oldest_key: KeyId(key),
        };
        (manifest, header)
    }

    /// Returns whether the blocks take much more space than a copy of the store would.
    pub(crate) fn is_oversized(&self, store_entries: usize) -> bool {
        self.usage.bytes > 2 * self.compacted_bytes + SLACK.bytes
            || self.usage.entries > 2 * store_entries as u64 + SLACK.entries
    }

    pub(crate) fn add_block(&mut self, section: JournalSection, bytes: u64, entries: usize) {
        self.blocks.0[section as usize].end += 1;
        self.usage.bytes += bytes;
        self.usage.entries += entries as u64;
    }

    pub(crate) fn end(&self) -> LogPosition {
        LogPosition {
            blocks: self.blocks.0.each_ref().map(|blocks| blocks.end),
            usage: self.usage,
        }
    }

    pub(crate) fn drop_all(&mut self) {
        self.drop_before(self.end());
    }

    /// Drops the blocks that are older than a copy of the store, which began at `start` with `key`.
    pub(crate) fn finish_compaction(&mut self, start: LogPosition, key: KeyId) {
        self.drop_before(start);
        self.compacted_bytes = self.usage.bytes;
        self.oldest_key = key;
    }

    fn drop_before(&mut self, position: LogPosition) {
        for (blocks, first) in self.blocks.0.iter_mut().zip(position.blocks) {
            blocks.start = first;
        }
        self.usage.bytes -= position.usage.bytes;
        self.usage.entries -= position.usage.entries;
    }
}
