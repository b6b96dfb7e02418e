//! Brings a device that shows a code together with the person who types it. Any node takes any step.
//!
//! | what is kept | its id is made of | who looks for it |
//! |---|---|---|
//! | the request of the device | the typed code | the node where the person is |
//! | the right to answer it | chance; it stands in the request, and in what the device holds | whoever wants to answer |
//! | the answer | the right to answer | the node that the device asks |
//!
//! StoredDeviceRequest and answer are proxy-granting tickets whose ids nobody learns, like a [grant](super::Grant). All connected nodes have them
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
use castor_proto::seal::Purpose;
use castor_proto::seal::keyring::KeyEntry;
use castor_proto::ticket::{
    IdKeys, IdParts, Payload, Pgt, Principal, TicketId, TicketKind, Tst, random_part,
};
use castor_replication::driver::LookUp;
use castor_replication::engine::NewReusable;

use super::{Replica, TicketError};

/// Tells answers from other entries that belong to a ticket.
const LABEL: &[u8] = b"device\0";
/// Devices begin without a sign-in. With this many transient tickets on a node they have to wait, so that they leave room for
/// others.
const REQUESTS_MAX: i64 = 50_000;
/// What stands in the ids of requests in place of a node.
const NOBODY: &str = "device";

/// What a device wants.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StoredDeviceRequest {
    /// The right to answer it.
    pub right: TicketId,
    /// What the caller has kept with it.
    pub about: String,
}

/// What the person says.
#[derive(Clone, PartialEq, Eq)]
pub enum DeviceAnswer {
    /// Yes, and the device may have this.
    Yes(String),
    /// No.
    No,
}

impl Replica {
    /// Keeps a request under the code that the person will type. `application` tells operators who has it. Returns the right to
    /// answer it; `None` if another device shows the same code now.
    ///
    /// # Errors
    /// [`TicketError::Full`] or [`TicketError::NotNow`].
    pub async fn store_device_request(
        &self,
        code: &str,
        application: &str,
        about: String,
        life: Duration,
    ) -> Result<Option<TicketId>, TicketError> {
        let (ring, store) = (self.keyring(), self.handle.store());
        if store.gauges().tickets(TicketKind::Tst) >= REQUESTS_MAX {
            return Err(TicketError::Full);
        }
        let key = ring.current();
        let id = id_of(key, code).ok_or(TicketError::NotNow)?;
        if store.has_body(&id.key()) {
            return Ok(None);
        }
        let state = Tst {
            subject: application.to_owned(),
            properties: Vec::new(),
        };
        let right = self.keep(state, life).await?;
        let kept = vec![right.as_str().to_owned(), about];
        self.keep_for_all((id, key.id().0), application, kept, life)
            .await?;
        Ok(Some(right))
    }

    /// The request of the device that shows this code, if there is one.
    ///
    /// # Errors
    /// [`TicketError::NotNow`]: another node may be able to answer.
    pub async fn find_device_request(
        &self,
        code: &str,
    ) -> Result<Option<StoredDeviceRequest>, TicketError> {
        for key in self.keyring().iter() {
            let Some(id) = id_of(key, code) else {
                continue;
            };
            let found = match self.handle.look_up_key(id.key()).await {
                LookUp::Live(ticket) => ticket,
                LookUp::Unreachable => return Err(TicketError::NotNow),
                _ => continue,
            };
            if let [right, about] = stored_texts(&found.body.payload)
                && let Ok(right) = TicketId::parse(right)
            {
                let about = about.clone();
                return Ok(Some(StoredDeviceRequest { right, about }));
            }
        }
        Ok(None)
    }

    /// Answers a request, once. `who` names the answer, also when its request is sent again. Returns whether it counts: somebody else
    /// may have been quicker, or the code is too old.
    ///
    /// # Errors
    /// [`TicketError::NotNow`]: nobody has decided, so the person can try again.
    pub async fn answer_device_request(
        &self,
        right: &TicketId,
        who: &str,
        application: &str,
        said: DeviceAnswer,
        life: Duration,
    ) -> Result<bool, TicketError> {
        // Another answer of the same person is another attempt.
        let who = match &said {
            DeviceAnswer::Yes(_) => format!("yes {who}"),
            DeviceAnswer::No => format!("no {who}"),
        };
        if self.take_state(right, &who).await?.is_none() {
            return Ok(false);
        }
        let (id, key) = self
            .beside(LABEL, TicketKind::Pgt, right)
            .ok_or(TicketError::NotNow)?;
        match said {
            DeviceAnswer::Yes(text) => {
                self.keep_for_all((id, key), application, vec![text], life)
                    .await?;
            }
            DeviceAnswer::No => {
                let reason = DestroyReason::Operator;
                let destroyed = self.handle.destroy_key(id.key(), TicketKind::Pgt, reason);
                destroyed.await?;
            }
        }
        Ok(true)
    }

    /// What the person has said; `None` if nothing yet, or if only a node knows that does not answer.
    pub async fn find_device_answer(&self, right: &TicketId) -> Option<DeviceAnswer> {
        let (id, _) = self.beside(LABEL, TicketKind::Pgt, right)?;
        match self.handle.look_up_key(id.key()).await {
            LookUp::Live(ticket) => stored_texts(&ticket.body.payload)
                .first()
                .cloned()
                .map(DeviceAnswer::Yes),
            LookUp::Destroyed => Some(DeviceAnswer::No),
            LookUp::Unknown
            | LookUp::Unplaced
            | LookUp::Expired
            | LookUp::Idle
            | LookUp::Unreachable => None,
        }
    }

    async fn keep_for_all(
        &self,
        (id, key_id): (TicketId, u32),
        application: &str,
        kept: Vec<String>,
        life: Duration,
    ) -> Result<(), TicketError> {
        let new = NewReusable {
            id: Some(id),
            life_ms: u64::try_from(life.as_millis()).unwrap_or(u64::MAX),
            idle_ms: 0,
            ancestors: Vec::new(),
            payload: Payload::Pgt(Pgt {
                principal: Principal::default(),
                callback: application.to_owned(),
                // Operators do not see them.
                proxies: kept,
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
fn id_of(key: &KeyEntry, code: &str) -> Option<TicketId> {
    let mut hasher = blake3::Hasher::new_keyed(key.subkey(Purpose::Derive));
    hasher.update(b"device code\0").update(code.as_bytes());
    let mut digest = hasher.finalize_xof();
    let random = random_part(&mut |bytes| digest.fill(bytes));
    let parts = IdParts {
        kind: TicketKind::Pgt,
        sequence: 0,
        random: &random,
        nodes: &[&NodeName::parse(NOBODY).ok()?],
    };
    let check = key.subkey(Purpose::TicketCheck);
    Some(TicketId::build(&parts, &IdKeys { check, tag: check }))
}
