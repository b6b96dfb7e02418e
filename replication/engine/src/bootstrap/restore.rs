//! Restores the sessions that the host saved while the whole cluster was stopped.

use castor_proto::delta::Entry;

use crate::{Engine, Reply};

impl Engine {
    /// Joins saved entries into the store. `done` marks the last batch, and unblocks a bootstrap
    /// that waits for the restore.
    pub(crate) fn restore(&mut self, command_id: u64, entries: &[Entry], done: bool) {
        for entry in entries {
            if self.apply(entry).newly_destroyed {
                self.record_pending_logout(entry);
            }
        }
        if done {
            self.on_restore_finished();
        }
        self.reply(command_id, Reply::Done);
    }
}
