//! The encoded messages that wait in one lane to one peer, limited in number and bytes.

use std::collections::VecDeque;
use std::sync::{Mutex, MutexGuard, PoisonError};

use bytes::Bytes;
use castor_proto::limits::{MAX_BATCH_BYTES, MAX_BATCH_MESSAGES};
use tokio::sync::Notify;

const MAX_QUEUED_MESSAGES: usize = 16_384;
/// 8 MiB.
const MAX_QUEUED_BYTES: usize = 8 << 20;

/// The queue is full: the peer, or the network to it, is slower than this node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct QueueFullError;

/// Encoded messages waiting for the writer.
#[derive(Default)]
pub(super) struct LaneQueue {
    state: Mutex<QueuedMessages>,
    ready: Notify,
}

#[derive(Default)]
struct QueuedMessages {
    messages: VecDeque<Bytes>,
    bytes: usize,
}

impl LaneQueue {
    pub(super) fn push(&self, message: Bytes) -> Result<(), QueueFullError> {
        let mut state = self.lock();
        let full = state.messages.len() >= MAX_QUEUED_MESSAGES
            || (state.bytes > 0 && state.bytes + message.len() > MAX_QUEUED_BYTES);
        if full {
            return Err(QueueFullError);
        }
        state.bytes += message.len();
        state.messages.push_back(message);
        let first = state.messages.len() == 1;
        drop(state);
        // Wake only one writer, which takes everything queued by then.
        if first {
            self.ready.notify_one();
        }
        Ok(())
    }

    /// Waits until there are messages, then takes up to a batch of them.
    ///
    /// Cancel safe: nothing is taken before it is returned.
    pub(super) async fn next_batch(&self) -> Vec<Bytes> {
        loop {
            let batch = self.take_batch();
            if !batch.is_empty() {
                return batch;
            }
            self.ready.notified().await;
        }
    }

    pub(super) fn take_batch(&self) -> Vec<Bytes> {
        let mut state = self.lock();
        let (mut bytes, mut count) = (0, 0);
        for message in state.messages.iter().take(MAX_BATCH_MESSAGES) {
            if count > 0 && bytes + message.len() > MAX_BATCH_BYTES {
                break;
            }
            bytes += message.len();
            count += 1;
        }
        state.bytes -= bytes;
        let batch = state.messages.drain(..count).collect();
        // Wake another writer for the remaining messages.
        if !state.messages.is_empty() {
            self.ready.notify_one();
        }
        batch
    }

    fn lock(&self) -> MutexGuard<'_, QueuedMessages> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn queue_is_bounded_and_yields_batches_in_order() {
        let queue = LaneQueue::default();
        for number in 0..MAX_QUEUED_MESSAGES {
            queue.push(vec![number as u8].into()).unwrap();
        }
        assert_eq!(queue.push(vec![0].into()), Err(QueueFullError));
        let batch = queue.take_batch();
        assert_eq!(batch.len(), MAX_BATCH_MESSAGES);
        assert_eq!(batch[255], [255].as_slice());
        assert_eq!(queue.push(vec![0].into()), Ok(()));
    }

    #[test]
    fn byte_limit_admits_one_message_of_any_size() {
        let queue = LaneQueue::default();
        queue.push(vec![0; MAX_QUEUED_BYTES + 1].into()).unwrap();
        assert_eq!(queue.push(vec![0].into()), Err(QueueFullError));
        assert_eq!(queue.take_batch().len(), 1);
        assert!(queue.take_batch().is_empty());
        for _ in 0..3 {
            queue.push(vec![0; MAX_BATCH_BYTES / 2].into()).unwrap();
        }
        assert_eq!(queue.take_batch().len(), 2);
        assert_eq!(queue.take_batch().len(), 1);
        assert_eq!(queue.lock().bytes, 0);
    }
}
