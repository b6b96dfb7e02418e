//! Hands a request back to the reverse proxy, if the proxy has said that it will ask the other nodes.
//!
//! The proxy names the status in the header `Castor-Hand-Back`, and leaves the header out in its last attempt. A client
//! that sends it past a proxy only gets a worse answer for itself.

use axum::response::Response;
use http::{HeaderMap, StatusCode};
use prometheus::{IntCounter, Registry};

use castor_cluster::tickets::{Retry, TicketError};
use castor_proto::ticket::{TicketId, Tst};

use super::request::RequestContext;

const HEADER: &str = "castor-hand-back";

/// The status with which a request may be handed back.
pub(super) fn status_of(headers: &HeaderMap) -> Option<StatusCode> {
    match headers.get(HEADER)?.as_bytes() {
        b"404" => Some(StatusCode::NOT_FOUND),
        b"503" => Some(StatusCode::SERVICE_UNAVAILABLE),
        _ => None,
    }
}

/// Whether another node gets this request if this one answers 503.
pub fn retry_of(headers: &HeaderMap) -> Retry {
    status_of(headers).map_or(Retry::Unknown, |_| Retry::ByProxy)
}

impl RequestContext<'_> {
    /// Consumes the stored state of an unfinished login or form. Returns `None` if the user has to start again.
    ///
    /// The nodes that store the state may be down for longer than it lives. So when no other node gets the request, an
    /// undecided state is treated like an expired one. That grants nothing and ends no session.
    ///
    /// # Errors
    /// [`TicketError::NotNow`]: the reverse proxy should ask another node.
    pub async fn take_state(
        &self,
        id: &TicketId,
        claimant: &str,
    ) -> Result<Option<Tst>, TicketError> {
        match self.sso.tickets.take_state(id, claimant).await {
            Err(TicketError::NotNow) if self.retry() != Retry::ByProxy => Ok(None),
            taken => taken,
        }
    }
}

/// Counts the requests that were handed back.
#[derive(Debug)]
pub struct HandBack(IntCounter);

impl HandBack {
    /// Registers the counter.
    ///
    /// # Errors
    /// The metric is registered already.
    pub fn register(registry: &Registry) -> prometheus::Result<Self> {
        let counter = IntCounter::new(
            "castor_http_handed_back_total",
            "Requests handed back to the reverse proxy.",
        )?;
        registry.register(Box::new(counter.clone()))?;
        Ok(Self(counter))
    }

    /// Gives a 503 the status that the proxy has asked for.
    pub(super) fn apply(&self, wanted: Option<StatusCode>, response: &mut Response) {
        if let Some(wanted) = wanted
            && response.status() == StatusCode::SERVICE_UNAVAILABLE
        {
            *response.status_mut() = wanted;
            self.0.inc();
        }
    }
}
