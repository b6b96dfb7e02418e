//! Destroys sessions. Once a logout is acknowledged, no node accepts the session (rule 15).

use castor_proto::delta::{DestroyReason, Entry, ServiceKey, ServiceUse};
use castor_proto::limits;
use castor_proto::ticket::{TicketKey, TicketKind};
use castor_proto::time::TicketTime;

use crate::stream::awaiting_acks::{AckOp, AwaitedChange};
use crate::{Durability, Engine, Reply};

impl Engine {
    pub(crate) fn destroy(
        &mut self,
        command_id: u64,
        key: TicketKey,
        kind: TicketKind,
        hard_expiry: TicketTime,
        reason: DestroyReason,
        durability: Durability,
    ) {
        let mut entry = Entry::bottom(key, kind, hard_expiry);
        entry.destroyed = Some(reason);
        self.publish_tombstone(command_id, entry, durability);
    }

    pub(crate) fn publish_tombstone(
        &mut self,
        command_id: u64,
        entry: Entry,
        durability: Durability,
    ) {
        let key = entry.key;
        let already = self.store.is_destroyed(&key);
        let seq = self.publish(entry);
        let me = self.config.me.clone();
        self.record_logout_owner(key, &me);

        let (required_acks, skipped) = self.peers.required_acks(true);
        let condition = self.write_revocation(key, seq, &required_acks);
        let durability = condition.filter(|_| durability == Durability::Journaled);
        let change = AwaitedChange::Destroy {
            key,
            already,
            durability,
        };
        self.await_acks(
            AckOp {
                command_id,
                seq,
                expected: required_acks.len(),
                skipped: skipped + self.count_absent(),
                change,
            },
            required_acks,
        );
    }

    pub(crate) fn adopt_services(
        &mut self,
        command_id: u64,
        key: TicketKey,
        mut services: Vec<(ServiceKey, ServiceUse)>,
    ) {
        if let Some(outline) = self.store.outline(&key) {
            let mut entry = Entry::bottom(key, outline.kind, outline.hard_expiry);
            services.sort_unstable();
            services.dedup_by_key(|(key, _)| *key);
            services.truncate(limits::MAX_VISITED_SERVICES);
            entry.services = services;
            self.publish(entry);
        }
        self.reply(command_id, Reply::Done);
    }
}
