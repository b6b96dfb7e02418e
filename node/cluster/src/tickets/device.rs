//! Brings a device that shows a code together with the person who types it. Any node takes any step.
//!
//! | what is kept | its id is made of | who looks for it |
//! |---|---|---|
//! | the request of the device | the typed code | the node where the person is |
//! | the right to answer it | chance; it stands in the request, and in what the device holds | whoever wants to answer |
//! | the answer | the right to answer | the node that the device asks |
//!
//! StoredDeviceRequest and answer are proxy-granting tickets whose ids nobody learns, like a [grant](super::GrantId). All connected nodes have them
//! before device or person hear of it, so they survive as long as one node does.
//!
//! The right to answer is a transient ticket. A majority of the nodes in its view, usually two of three, decides who uses it (rule 7).
//! So of two people who type the same code one at most can answer, and with one dead node this goes on. If a node dies between the
//! use of the right and the answer, the device hears nothing until its code expires, and begins anew. In no case does it get the
//! tokens of somebody whose answer was not taken.

use std::time::Duration;

use castor_proto::delta::DestroyReason;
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

/// Tells answers from other entries that belong to a ticket.
const DECISION_LABEL: &[u8] = b"device\0";
/// Devices begin without a sign-in. With this many transient tickets on a node they have to wait, so that they leave room for
/// others.
const MAX_TRANSIENT_TICKETS: i64 = 50_000;
/// What stands in the ids of requests in place of a node.
const PSEUDO_NODE: &str = "device";

/// What a device wants.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StoredDeviceRequest {
    /// The right to answer it.
    pub decision_ticket: TicketId,
    /// What the caller has kept with it.
    pub payload: String,
}

/// What the person says.
#[derive(Clone, PartialEq, Eq)]
pub enum DeviceDecision {
    /// Yes, and the device may have this.
    Approved(String),
    /// No.
    Denied,
}

impl Replica {
    /// Keeps a request under the code that the person will type. `application` tells operators who has it. Returns the right to
    /// answer it; `None` if another device shows the same code now.
    ///
    /// # Errors
    /// [`TicketError::Full`] or [`TicketError::Unavailable`].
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
        self.store_replicated((id, key.id().0), client, texts, lifetime)
            .await?;
        Ok(Some(decision_ticket))
    }

    /// The request of the device that shows this code, if there is one.
    ///
    /// # Errors
    /// [`TicketError::Unavailable`]: another node may be able to answer.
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

    /// Answers a request, once. `who` names the answer, also when its request is sent again. Returns whether it counts: somebody else
    /// may have been quicker, or the code is too old.
    ///
    /// # Errors
    /// [`TicketError::Unavailable`]: nobody has decided, so the person can try again.
    pub async fn decide_device_request(
        &self,
        decision_ticket: &TicketId,
        claimant: &str,
        client: &str,
        decision: DeviceDecision,
        lifetime: Duration,
    ) -> Result<bool, TicketError> {
        // Another answer of the same person is another attempt.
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
                self.store_replicated((id, key), client, vec![text], lifetime)
                    .await?;
            }
            DeviceDecision::Denied => {
                let reason = DestroyReason::Operator;
                let destroyed = self.handle.destroy_key(id.key(), TicketKind::Pgt, reason);
                destroyed.await?;
            }
        }
        Ok(true)
    }

    /// What the person has said; `None` if nothing yet, or if only a node knows that does not answer.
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
        (id, key_id): (TicketId, u32),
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
                // Operators do not see them.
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

/// The id of the request behind a code, the same on every node.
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
