//! Takes back the sessions that the application kept while the whole cluster was stopped.

use castor_proto::delta::Entry;

use crate::{Engine, Reply};

impl Engine {
    /// Joins kept entries. With `done`, a node that was told to wait for them goes on to start.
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
