//! Tracks which services have been notified that a session has ended (rules 15 and 15b in
//! `docs/internals/replication.md`).

use castor_proto::delta::{Entry, ServiceKey, ServiceUse};
use castor_proto::seal::keyring::KeyPurpose;
use castor_proto::ticket::{Payload, TicketBody, TicketId, TicketKey};
use castor_proto::time::TicketTime;
use castor_user::User;

use super::{Session, TicketError, Tickets};

/// Marks a visit whose ticket field holds the key of a replaced session instead of a ticket id.
const ORIGIN_PREFIX: &str = "session:";
/// Length of the id of a logout request in bytes, before hexadecimal encoding.
const REQUEST_ID_BYTES: usize = 12;

/// The services visited in a session, each with its newest service ticket.
pub type VisitedServices = Vec<(ServiceKey, ServiceUse)>;

/// Returns the session in which the user logged in to a service: `session`, or one that it
/// replaced.
///
/// The identifiers that SAML and OIDC services hold are derived from that session's key.
pub fn original_session(visit: &ServiceUse, session: &TicketKey) -> TicketKey {
    let digits = visit.ticket.strip_prefix(ORIGIN_PREFIX);
    let key = digits.and_then(|digits| u128::from_str_radix(digits, 16).ok());
    key.map_or(*session, |key| TicketKey(key.to_be_bytes()))
}

/// Records the original session in a visit, before the visit is transferred to a new session.
pub fn record_original_session(visit: &mut ServiceUse, session: &TicketKey) {
    let TicketKey(key) = original_session(visit, session);
    visit.ticket = format!("{ORIGIN_PREFIX}{:032x}", u128::from_be_bytes(key));
}

/// An ended session whose services this node must notify.
#[derive(Debug, Clone)]
pub struct PendingLogout {
    /// The key of the session in the replicas.
    pub key: TicketKey,
    /// Its masked id; empty if this node knows only that the session has ended.
    pub masked_id: String,
    /// The user, if known.
    pub principal: Option<User>,
    /// The services that have not been notified.
    pub visited: VisitedServices,
    /// Whether the session expired. Otherwise its logout owner has failed.
    pub expired: bool,
}

impl PendingLogout {
    fn from_entry(entry: Entry) -> Self {
        let body = entry.body.as_ref();
        let body = body.and_then(|bytes| TicketBody::decode(bytes).ok());
        Self {
            key: entry.key,
            visited: entry.pending_logouts().cloned().collect(),
            masked_id: body.as_ref().map(|b| b.id.masked()).unwrap_or_default(),
            principal: body.and_then(|body| match body.payload {
                Payload::Tgt(tgt) => Some(User::decode(tgt.principal)),
                _ => None,
            }),
            expired: entry.destroyed.is_none(),
        }
    }
}

impl Tickets {
    /// Waits for the next session whose services this node must notify. Returns `None` once
    /// replication has stopped.
    pub async fn next_pending_logout(&self) -> Option<PendingLogout> {
        self.handle
            .next_logout_delivery()
            .await
            .map(PendingLogout::from_entry)
    }

    /// Records that services have been notified, so that no other node repeats it. Each timestamp
    /// identifies a visit.
    ///
    /// # Errors
    /// Returns [`TicketError::Unavailable`] if replication is unavailable. If this node then fails,
    /// another may notify the services again.
    pub async fn mark_notified(
        &self,
        session: TicketKey,
        services: Vec<(ServiceKey, TicketTime)>,
    ) -> Result<(), TicketError> {
        Ok(self.handle.record_logouts_sent(session, services).await?)
    }

    /// Returns the services of a session that have not been notified, as far as this node knows.
    pub fn unnotified_services(&self, session: &TicketKey) -> VisitedServices {
        let entry = self.handle.store().entry(session);
        entry
            .map(|entry| PendingLogout::from_entry(entry).visited)
            .unwrap_or_default()
    }

    /// Moves visited services to the session that replaces `old`. They are notified when `new`
    /// ends.
    ///
    /// # Errors
    /// Returns [`TicketError::Unavailable`] if replication is unavailable. The services may then
    /// not be notified.
    pub async fn transfer_visits(
        &self,
        old: &Session,
        new: &Session,
        visited: VisitedServices,
    ) -> Result<(), TicketError> {
        if visited.is_empty() {
            return Ok(());
        }
        let stamps = visited.iter().map(|(key, visit)| (*key, visit.stamp));
        let transferred = stamps.collect();
        self.handle.adopt_services(new.key(), visited).await?;
        self.mark_notified(old.key(), transferred).await
    }

    /// Returns the id of the logout request for a ticket. It is the same on every node and for
    /// every attempt, so that a service can detect duplicates.
    pub fn logout_request_id(&self, session: &TicketKey, ticket: &str) -> String {
        let ring = self.keyring();
        // Use the key that the ticket was issued under, so that a key rotation does not change the
        // id.
        let issuing_key = TicketId::parse(ticket).ok().and_then(|id| {
            ring.iter()
                .find(|key| id.is_genuine(key.subkey(KeyPurpose::TicketCheck)))
        });
        let key = issuing_key.unwrap_or_else(|| ring.current());
        let mut hasher = blake3::Hasher::new_keyed(key.subkey(KeyPurpose::Derive));
        hasher.update(b"logout request\0");
        hasher.update(&session.0);
        hasher.update(ticket.as_bytes());
        let mut id = [0_u8; REQUEST_ID_BYTES];
        hasher.finalize_xof().fill(&mut id);
        format!("LR-1-{}", hex::encode(id))
    }
}
