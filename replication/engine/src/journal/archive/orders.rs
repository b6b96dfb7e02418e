//! An operator's decisions about the journals that are set aside. The node that gets a decision
//! repeats it in its reports until each holder has recorded it.

use castor_proto::archive::{
    ArchiveOrder, ArchiveState, ArchivedJournal, JournalArchive, RestoreObstacle,
};

use crate::{Engine, Reply};

impl Engine {
    pub(crate) fn approve_restore(&mut self, command_id: u64) {
        let peers = self.reached_peers();
        let reports = peers.filter_map(|peer| peer.journal.archive_report.as_ref());
        let reports = reports.chain([&self.journal.archive.report]);
        let succeeded = reports
            .filter_map(|report| report.pending.as_ref())
            .any(|pending| pending.tickets > 0 && pending.obstacle != RestoreObstacle::Memory);

        if succeeded {
            self.order_all(ArchiveState::Approved);
            self.poll_journal();
        }
        self.reply(command_id, Reply::Journal { succeeded });
    }

    pub(in crate::journal) fn discard_archives(&mut self, command_id: u64) {
        let pending = self.journal.archive.status.pending.as_ref();
        let is_pending = pending.is_some_and(|it| it.obstacle != RestoreObstacle::InProgress);
        if is_pending {
            self.order_all(ArchiveState::Discarded);
            self.record_discard();
            self.outdate_pending_reports();
        }

        let writer = &mut self.journal.writer;
        writer.may_delete = writer.open_error.is_some();
        if writer.may_delete {
            writer.retry_now();
        }
        let was_lost = self.journal.archive.loss.take().is_some();
        let succeeded = is_pending || was_lost || writer.may_delete;

        self.poll_journal();
        self.reply(command_id, Reply::Journal { succeeded });
    }

    /// Discards this node's archive, and adds a record that makes the journals of absent nodes follow
    /// when they return.
    pub(super) fn record_discard(&mut self) {
        let record = ArchivedJournal {
            contents: self.describe_anonymous(self.ticket_time()),
            stop: Vec::new(),
            state: ArchiveState::Discarded,
            has_entries: false,
            is_complete: true,
            is_exposed: false,
            set_aside_at: self.ticket_time(),
        };

        let archive = &mut self.journal.writer.archive;
        archive.discard_all();
        archive.push(record);
    }

    /// The order names the journals, so that it cannot apply to those of a later outage.
    fn order_all(&mut self, state: ArchiveState) {
        let archives = self.list_archives();
        let journals = archives.into_iter().flat_map(|archive| &archive.journals);
        let orders = journals.map(|journal| ArchiveOrder {
            writer: journal.contents.writer,
            state,
        });
        self.journal.archive.orders = orders.collect();
    }

    pub(super) fn follow_orders(&mut self) {
        let reports = self
            .peers
            .iter()
            .filter_map(|peer| peer.journal.archive_report.as_ref());
        let orders = reports.flat_map(|report| &report.orders);
        let own = &self.journal.writer.archive;
        let due = orders
            .chain(&self.journal.archive.orders)
            .filter(|order| is_unrecorded(order, own));

        for order in due.cloned().collect::<Vec<_>>() {
            self.set_archive_state(order.writer, order.state);
        }

        let mut orders = std::mem::take(&mut self.journal.archive.orders);
        if !orders.is_empty() {
            let archives = self.list_archives();
            orders.retain(|order| archives.iter().any(|archive| is_unrecorded(order, archive)));
        }
        self.journal.archive.orders = orders;
    }

    fn list_archives(&self) -> Vec<&JournalArchive> {
        let peers = self.peers.iter().filter(|peer| peer.is_reachable());
        let archives = peers.filter_map(|peer| peer.journal.archive());
        archives.chain([&*self.journal.writer.archive]).collect()
    }
}

fn is_unrecorded(order: &ArchiveOrder, archive: &JournalArchive) -> bool {
    archive.journals.iter().any(|journal| {
        let can_change = matches!(
            (journal.state, order.state),
            (
                ArchiveState::Pending,
                ArchiveState::Approved | ArchiveState::Discarded
            ) | (ArchiveState::Approved, ArchiveState::Discarded)
        );
        journal.contents.writer == order.writer && can_change
    })
}
