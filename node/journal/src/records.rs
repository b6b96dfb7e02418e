//! Reads and writes the records of a journal, each encrypted and bound to its place.

use castor_proto::codec::{self, Decode, Encode};
use castor_proto::ids::NodeName;
use castor_proto::seal::KeyRing;
use castor_replication::engine::JournalSection;
use castor_util::clock::Rng;
use zeroize::Zeroizing;

use crate::JournalError;
use crate::database::{Database, Table};
use crate::seal::{self, KnownKeys};
use crate::stamp::JournalId;

/// The row of the table `manifest` that has the [`Owner`].
const OWNER_ROW: i64 = 2;
const OWNER_PREFIX: &str = "castor-journal-owner-v1 ";

/// The place of an encrypted record.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Place {
    Manifest,
    Archive,
    Block(JournalSection, i64),
}

impl Place {
    pub(crate) fn row(self) -> (Table, i64) {
        match self {
            Self::Manifest => (Table::Manifest, 0),
            Self::Archive => (Table::Manifest, 1),
            Self::Block(section, number) => (Table::Blocks(section), number),
        }
    }
}

/// What all records of a journal are bound to. It is also stored in the clear, because a record of
/// another node fails authentication just as a damaged one does. Release 0.3 does not store it.
#[derive(Debug, Clone)]
pub(crate) struct Owner {
    pub(crate) node: NodeName,
    pub(crate) journal: JournalId,
}

impl Owner {
    pub(crate) fn read(database: &Database) -> Result<Option<Self>, JournalError> {
        match database.get(Table::Manifest, OWNER_ROW) {
            Ok(record) => Ok(record.as_deref().and_then(Self::parse)),
            Err(error) if error.is_damage() => Ok(None),
            Err(error) => Err(error),
        }
    }

    fn parse(record: &[u8]) -> Option<Self> {
        let text = str::from_utf8(record).ok()?.strip_prefix(OWNER_PREFIX)?;
        let (node, journal) = text.split_once(' ')?;
        Some(Self {
            node: NodeName::parse(node).ok()?,
            journal: JournalId::parse(journal)?,
        })
    }
}

/// What a record is encrypted with.
#[derive(Clone, Copy)]
pub(crate) struct Sealer<'a> {
    pub(crate) ring: &'a KeyRing,
    pub(crate) rng: &'a Rng,
}

/// The records of one journal.
pub(crate) struct Records {
    pub(crate) database: Database,
    pub(crate) owner: Owner,
}

impl Records {
    pub(crate) fn read<T: Decode>(
        &self,
        place: Place,
        keys: &KnownKeys,
    ) -> Result<T, JournalError> {
        // A record that authenticates is not damaged.
        codec::decode(&self.decrypt(place, keys)?).map_err(|_| JournalError::UnknownFormat)
    }

    pub(crate) fn decrypt(
        &self,
        place: Place,
        keys: &KnownKeys,
    ) -> Result<Zeroizing<Vec<u8>>, JournalError> {
        let (table, number) = place.row();
        let record = self.database.get(table, number)?;
        seal::open(
            &record.ok_or(JournalError::Damaged)?,
            &self.context(place),
            keys,
        )
    }

    /// Returns the size of the record.
    pub(crate) fn write(
        &self,
        place: Place,
        value: &impl Encode,
        sealer: Sealer<'_>,
    ) -> Result<u64, JournalError> {
        self.encrypt(place, codec::encode(value), sealer)
    }

    /// Encrypts a record again with the current key, and returns its size.
    pub(crate) fn reseal(
        &self,
        place: Place,
        keys: &KnownKeys,
        sealer: Sealer<'_>,
    ) -> Result<u64, JournalError> {
        let mut text = self.decrypt(place, keys)?;
        self.encrypt(place, std::mem::take(&mut *text), sealer)
    }

    pub(crate) fn write_owner(&self) -> Result<(), JournalError> {
        let Owner { node, journal } = &self.owner;
        let text = format!("{OWNER_PREFIX}{node} {journal}");
        self.database
            .put(Table::Manifest, OWNER_ROW, text.as_bytes())
    }

    fn encrypt(
        &self,
        place: Place,
        text: Vec<u8>,
        sealer: Sealer<'_>,
    ) -> Result<u64, JournalError> {
        let key = sealer.ring.current();
        let record = seal::seal(text, &self.context(place), key, sealer.rng.bytes())?;

        let (table, number) = place.row();
        self.database.put(table, number, &record)?;
        Ok(record.len() as u64)
    }

    fn context(&self, place: Place) -> Vec<u8> {
        let format = match place {
            Place::Archive => "castor-journal-archive-v1",
            Place::Manifest | Place::Block(..) => "castor-journal-v1",
        };
        let Owner { node, journal } = &self.owner;
        let (table, number) = place.row();
        format!("{format} {node} {journal} {} {number}", table.name()).into_bytes()
    }
}
