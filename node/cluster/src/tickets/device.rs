//! State of the OAuth device authorization grant. Any node can handle any step.
//!
//! | Entry | Its id is | Looked up by |
//! |---|---|---|
//! | request | derived from the user code | the node that the user visits |
//! | decision ticket | random; held by the request and the device | the node that takes the decision |
//! | decision | derived from the decision ticket | the node that the device polls |
//!
//! Like a [grant](super::GrantId), the request and the decision are stored as PGTs whose ids are
//! never disclosed. All connected nodes have them before the device or the user gets a response, so
//! they survive as long as one node does.
//!
//! The decision ticket is a transient ticket, consumed by a majority of its view (rule 7 in
//! `docs/internals/claims.md`). If two users enter the same code, at most one can decide, and one
//! failed node out of three is tolerated. If a node fails between consuming the ticket and storing
//! the decision, the device waits until its code expires and starts over. It never receives the
//! tokens of a user whose decision was not accepted.

use std::time::Duration;

use castor_proto::fields::Fields;
use castor_proto::ids::NodeName;
use castor_proto::seal::KeyPurpose;
use castor_proto::seal::keyring::KeyEntry;
use castor_proto::ticket::{
    IdKeys, IdParts, Payload, Pgt, Principal, TicketId, TicketKind, Tst, random_part,
};
use castor_replication::driver::TicketLookup;
use castor_replication::engine::NewReusableTicket;

use super::{Replica, TicketError};

/// Separates decisions from other entries derived from a ticket.
const DECISION_LABEL: &[u8] = b"device\0";
/// Device requests need no login. Above this number they are refused, so that they cannot crowd out
/// other transient tickets.
const MAX_TRANSIENT_TICKETS: i64 = 50_000;
/// Takes the place of the issuer in the id of a request.
const PSEUDO_NODE: &str = "device";

/// A pending device authorization request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StoredDeviceRequest {
    /// The single-use ticket that a decision consumes.
    pub decision_ticket: TicketId,
    /// The caller's data.
    pub payload: String,
}

/// The user's decision on a device request.
#[derive(Clone, PartialEq, Eq)]
pub enum DeviceDecision {
    /// The request is approved, with the caller's data for the device.
    Approved(String),
    /// The request is denied.
    Denied,
}

impl Replica {
    /// Stores a request under its user code, and returns the decision ticket. Returns `None` if the
    /// code is already in use. `client` is shown to operators.
    ///
    /// # Errors
    /// Fails with [`TicketError::Full`] or [`TicketError::Unavailable`].
    pub async fn store_device_request(
        &self,
        user_code: &str,
        client: &str,
        payload: String,
        lifetime: Duration,
    ) -> Result<Option<TicketId>, TicketError> {
        let (ring, store) = (self.keyring(), self.handle.store());
        if store.gauges().tickets(TicketKind::Tst) >= MAX_TRANSIENT_TICKETS {
            return Err(TicketError::Full);
        }
        let key = ring.current();
        let id = device_request_id(key, user_code).ok_or(TicketError::Unavailable)?;
        if store.has_body(&id.key()) {
            return Ok(None);
        }
        let state = Tst {
            subject: client.to_owned(),
            properties: Vec::new(),
        };
        let decision_ticket = self.store_state(state, lifetime).await?;
        let texts = vec![decision_ticket.as_str().to_owned(), payload];
        self.store_replicated(id, key.id().0, client, texts, lifetime)
            .await?;
        Ok(Some(decision_ticket))
    }

    /// Finds the request for a user code.
    ///
    /// # Errors
    /// Returns [`TicketError::Unavailable`] if the lookup cannot reach the peers. Another node may
    /// still find the request.
    pub async fn find_device_request(
        &self,
        user_code: &str,
    ) -> Result<Option<StoredDeviceRequest>, TicketError> {
        for key in self.keyring().iter() {
            let Some(id) = device_request_id(key, user_code) else {
                continue;
            };
            let entry = match self.handle.look_up_key(id.key()).await {
                TicketLookup::Live(ticket) => ticket,
                TicketLookup::Unreachable => return Err(TicketError::Unavailable),
                _ => continue,
            };
            if let [decision_ticket, payload] = stored_texts(&entry.body.payload)
                && let Ok(decision_ticket) = TicketId::parse(decision_ticket)
            {
                let payload = payload.clone();
                return Ok(Some(StoredDeviceRequest {
                    decision_ticket,
                    payload,
                }));
            }
        }
        Ok(None)
    }

    /// Records the decision on a request. `claimant` must stay the same across retries. Returns
    /// false if the request was already decided or has expired.
    ///
    /// # Errors
    /// Returns [`TicketError::Unavailable`] if nothing was decided. The user can try again.
    pub async fn decide_device_request(
        &self,
        decision_ticket: &TicketId,
        claimant: &str,
        client: &str,
        decision: DeviceDecision,
        lifetime: Duration,
    ) -> Result<bool, TicketError> {
        // The opposite decision by the same user is not a retry.
        let claimant = match &decision {
            DeviceDecision::Approved(_) => format!("yes {claimant}"),
            DeviceDecision::Denied => format!("no {claimant}"),
        };
        if self.take_state(decision_ticket, &claimant).await?.is_none() {
            return Ok(false);
        }
        let (id, key) = self
            .derive_id(DECISION_LABEL, TicketKind::Pgt, decision_ticket)
            .ok_or(TicketError::Unavailable)?;
        match decision {
            DeviceDecision::Approved(text) => {
                self.store_replicated(id, key, client, vec![text], lifetime)
                    .await?;
            }
            DeviceDecision::Denied => {
                self.end_by_key(id.key(), TicketKind::Pgt, 0).await?;
            }
        }
        Ok(true)
    }

    /// Returns the decision, or `None` if there is none yet or only an unreachable node has it.
    pub async fn find_device_decision(&self, decision_ticket: &TicketId) -> Option<DeviceDecision> {
        let (id, _) = self.derive_id(DECISION_LABEL, TicketKind::Pgt, decision_ticket)?;
        match self.handle.look_up_key(id.key()).await {
            TicketLookup::Live(ticket) => stored_texts(&ticket.body.payload)
                .first()
                .cloned()
                .map(DeviceDecision::Approved),
            TicketLookup::Destroyed => Some(DeviceDecision::Denied),
            TicketLookup::Unknown
            | TicketLookup::Inconclusive
            | TicketLookup::Expired
            | TicketLookup::Idle
            | TicketLookup::Unreachable => None,
        }
    }

    async fn store_replicated(
        &self,
        id: TicketId,
        key_id: u32,
        client: &str,
        texts: Vec<String>,
        lifetime: Duration,
    ) -> Result<(), TicketError> {
        let new = NewReusableTicket {
            id: Some(id),
            lifetime_ms: u64::try_from(lifetime.as_millis()).unwrap_or(u64::MAX),
            idle_ms: 0,
            ancestors: Vec::new(),
            payload: Payload::Pgt(Pgt {
                principal: Principal::default(),
                callback: client.to_owned(),
                // This field is not shown to operators.
                proxies: texts,
            }),
            key_id: Some(key_id),
            fields: Fields::default(),
        };
        self.handle.create(new).await?;
        Ok(())
    }
}

fn stored_texts(payload: &Payload) -> &[String] {
    match payload {
        Payload::Pgt(pgt) => &pgt.proxies,
        _ => &[],
    }
}

/// Derives the id of a request from its user code, identically on every node.
fn device_request_id(key: &KeyEntry, user_code: &str) -> Option<TicketId> {
    let mut hasher = blake3::Hasher::new_keyed(key.subkey(KeyPurpose::Derive));
    hasher.update(b"device code\0").update(user_code.as_bytes());
    let mut digest = hasher.finalize_xof();
    let random = random_part(&mut |bytes| digest.fill(bytes));
    let parts = IdParts {
        kind: TicketKind::Pgt,
        sequence: 0,
        random: &random,
        nodes: &[&NodeName::parse(PSEUDO_NODE).ok()?],
    };
    let check = key.subkey(KeyPurpose::TicketCheck);
    Some(TicketId::build(&parts, &IdKeys { check, tag: check }))
}
