//! Makes connections and large request bodies wait while their share of the memory is in use.

use std::sync::Arc;

use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::capacity::MemoryBudget;

/// A body up to this size is part of its connection's share, so logins never wait behind slow uploads.
const SMALL_BODY: u64 = 16 << 10;
/// The longest SAML response, which may exceed `http.max_body`.
const SAML_BODY_MAX: u64 = 1 << 20;
/// A body exists raw, decoded and parsed.
const COPIES: u64 = 3;

/// What the listeners for users share.
#[derive(Debug)]
pub struct Admission {
    connections: Arc<Semaphore>,
    spare_connections: usize,
    /// A permit is one KiB.
    bodies: Arc<Semaphore>,
    body_kib_max: u32,
}

impl Admission {
    /// `max_body` is `http.max_body`.
    pub fn new(budget: &MemoryBudget, max_body: usize) -> Self {
        let total = to_kib(budget.body_bytes);
        Self {
            connections: Arc::new(Semaphore::new(budget.connections)),
            spare_connections: budget.connections / 4,
            bodies: Arc::new(Semaphore::new(total as usize)),
            body_kib_max: to_kib(COPIES * SAML_BODY_MAX.max(max_body as u64)).min(total),
        }
    }

    pub(super) async fn admit_connection(&self) -> Option<OwnedSemaphorePermit> {
        Arc::clone(&self.connections).acquire_owned().await.ok()
    }

    /// Whether keep-alive must stop, because idle connections would lock out new ones.
    pub(super) fn is_crowded(&self) -> bool {
        self.connections.available_permits() < self.spare_connections
    }

    /// `None` for a small body. One of unknown length is taken for the longest.
    pub(super) fn admit_body(
        &self,
        length: Option<u64>,
    ) -> Option<impl Future<Output = Option<OwnedSemaphorePermit>> + use<>> {
        let length = Some(length.unwrap_or(u64::MAX)).filter(|length| *length > SMALL_BODY)?;
        let (bodies, kib) = (
            Arc::clone(&self.bodies),
            to_kib(length.saturating_mul(COPIES)).min(self.body_kib_max),
        );
        Some(async move { bodies.acquire_many_owned(kib).await.ok() })
    }
}

fn to_kib(bytes: u64) -> u32 {
    u32::try_from(bytes >> 10).unwrap_or(u32::MAX)
}
