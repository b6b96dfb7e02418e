//! The history recorded in a key file. It is stored in comments, which every release ignores when
//! parsing the keys.

use std::collections::BTreeSet;
use std::fmt;

use super::KeyId;
use crate::time::WallMs;

const FORMER_KEYS: &str = "# former keys:";
const TOKEN_ROUND: &str = "# token replacement round:";

/// The history of a key file.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct KeyLineage {
    /// The ids of earlier keys. They let a node that missed rotations recognize the file as
    /// belonging to its cluster.
    pub former_keys: BTreeSet<KeyId>,
    /// For join keys, the round of `castor token renew` that wrote them, and when it ran.
    pub token_round: Option<(u8, WallMs)>,
}

impl KeyLineage {
    /// The round that removes the old token's CA and keys.
    pub const LAST_ROUND: u8 = 3;

    /// Reads the comments of a key file.
    pub fn parse(text: &str) -> Self {
        let values = |prefix| {
            text.lines()
                .filter_map(move |line| line.strip_prefix(prefix))
                .flat_map(str::split_whitespace)
        };
        Self {
            former_keys: values(FORMER_KEYS)
                .filter_map(|id| u32::from_str_radix(id, 16).ok())
                .map(KeyId)
                .collect(),
            token_round: values(TOKEN_ROUND).find_map(|value| {
                let (round, date) = value.split_once('@')?;
                Some((round.parse().ok()?, date.parse().ok()?))
            }),
        }
    }
}

/// The lines to append to a key file.
impl fmt::Display for KeyLineage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if !self.former_keys.is_empty() {
            let ids: Vec<String> = self.former_keys.iter().map(ToString::to_string).collect();
            writeln!(f, "{FORMER_KEYS} {}", ids.join(" "))?;
        }
        self.token_round.map_or(Ok(()), |(round, date)| {
            writeln!(f, "{TOKEN_ROUND} {round}@{date}")
        })
    }
}
