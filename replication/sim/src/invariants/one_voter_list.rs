//! Each epoch has one voter list, and no majority still votes under a list that has a successor (rules 43 to 45).

use std::collections::BTreeMap;

use castor_proto::voters::VoterList;

use super::{Invariant, InvariantResult};
use crate::ledger::Ledger;
use crate::world::World;

#[derive(Default)]
pub(super) struct OneVoterList {
    /// Successors that a majority has accepted at one ballot, by epoch.
    chosen: BTreeMap<u64, VoterList>,
    epochs: BTreeMap<u64, VoterList>,
}

impl Invariant for OneVoterList {
    fn name(&self) -> &'static str {
        "one_voter_list"
    }

    fn on_tick(&mut self, world: &World, _: &Ledger) -> InvariantResult {
        for record in world.voter_disks.iter().flatten() {
            let agrees = |name: &_| {
                (0..world.size()).any(|i| {
                    World::name(i) == *name
                        && world.voter_disks[i]
                            .as_ref()
                            .is_some_and(|other| other.accepted == record.accepted)
                })
            };
            if let (Some(list), Some((_, next))) = (&record.list, &record.accepted)
                && list.names.has_majority(agrees)
            {
                self.chosen
                    .entry(next.epoch)
                    .or_insert_with(|| next.clone());
            }
        }
        for list in world
            .voter_disks
            .iter()
            .flatten()
            .filter_map(|record| record.list.as_ref())
        {
            let expected = self
                .epochs
                .entry(list.epoch)
                .or_insert_with(|| self.chosen.get(&list.epoch).unwrap_or(list).clone());
            if expected.names != list.names {
                return Err(format!(
                    "epoch {} has the voters {} and also {}",
                    list.epoch, expected.names, list.names
                ));
            }
        }
        for old in self.epochs.values().rev().skip(1) {
            let voting = world.running().filter(|(_, node)| {
                let voters = node.engine.status().reachability.voters;
                voters.is_in_force && voters.list.is_some_and(|list| list.epoch == old.epoch)
            });
            let voting: Vec<_> = voting.map(|(i, _)| World::name(i)).collect();
            if old.names.has_majority(|name| voting.contains(name)) {
                return Err(format!(
                    "epoch {} has a successor, and {voting:?} still vote in it",
                    old.epoch
                ));
            }
        }
        Ok(())
    }
}
