//! OAuth grants: the authorization that a client holds after an OIDC or OAuth 2 login.
//!
//! An authorization code contains a single-use service ticket, from which the grant's id is
//! derived. A node that sees a code replayed can therefore revoke the grant, even before the first
//! request has completed. Access tokens refer to the grant and need no entry. Only a grant with
//! refresh tokens is stored (rule 37 in `docs/internals/replication.md`), as a PGT whose id is
//! never disclosed.
//!
//! With `offline_access`, a grant has its own session, which survives a logout. Its id is also
//! derived from the code. Operators see it among the user's sessions, and can end it there.

use castor_proto::fields::{ExtensionField, Fields, OFFLINE};
use castor_proto::seal::KeyPurpose;
use castor_proto::ticket::{Payload, Pgt, Principal, TicketId, TicketKey, TicketKind, random_part};
use castor_proto::time::TicketTime;
use castor_replication::engine::{NewReusableTicket, TokenRotation, UpgradeState};
use castor_user::{SessionData, User, UserName};

use super::session::created_session;
use super::{LoginStamp, Replica, RetryMode, Session, SessionLookup, TicketError, Tickets};

/// The format name that a node announces if it supports offline sessions.
pub const OFFLINE_ACCESS_FORMAT: &str = "offline-access";

/// The limit per user and client. A user may have several devices.
const MAX_OFFLINE_SESSIONS: usize = 20;

/// Identifies a grant and its session. It may leave the server only in sealed values.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct GrantId {
    /// The session.
    pub session: TicketKey,
    /// The grant itself.
    pub key: TicketKey,
}

/// What a token and its client tell about a grant that no reachable node may have.
#[derive(Debug, Clone, Copy)]
pub struct GrantHint {
    /// Whether the grant is known to have an offline session.
    pub is_offline: bool,
    /// The lifetime of its refresh tokens, or 0 if it has none.
    pub lifetime_ms: u64,
}

/// Marks a session as belonging to a client with `offline_access`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OfflineAccess {
    /// The session in which the user granted access.
    pub browser_session: TicketKey,
    /// The client that holds the session.
    pub client_id: String,
}

impl OfflineAccess {
    /// Decodes a ticket's fields. Returns `None` for a browser session.
    pub fn from_fields(fields: &Fields) -> Option<Self> {
        let (session_key, client_id) = fields.get(OFFLINE)?.split_first_chunk()?;
        Some(Self {
            browser_session: TicketKey(*session_key),
            client_id: String::from_utf8_lossy(client_id).into_owned(),
        })
    }

    fn to_fields(&self, stamp: LoginStamp) -> Result<Fields, TicketError> {
        let field = ExtensionField {
            number: OFFLINE,
            essential: false,
            content: [&self.browser_session.0, self.client_id.as_bytes()].concat(),
        };
        Fields::new(vec![field, stamp.to_field()]).map_err(|_| TicketError::TooLarge)
    }
}

/// The result of presenting a refresh token.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RefreshOutcome {
    /// The client receives the token with this number, which may be unchanged.
    Next(u64),
    /// The grant had already ended.
    Ended,
    /// The token was replaced long ago, so it must have been copied. The grant is now revoked.
    Reused,
}

impl Replica {
    /// Derives an id from a ticket, with `label` for domain separation. Also returns the id of the
    /// key used. Returns `None` if this cluster did not issue the ticket.
    pub(super) fn derive_id(
        &self,
        label: &[u8],
        kind: TicketKind,
        ticket: &TicketId,
    ) -> Option<(TicketId, u32)> {
        let ring = self.keyring();
        let mut keys = ring.iter();
        let issuing_key =
            keys.find(|key| ticket.is_genuine(key.subkey(KeyPurpose::TicketCheck)))?;
        let mut hasher = blake3::Hasher::new_keyed(issuing_key.subkey(KeyPurpose::Derive));
        hasher.update(label).update(ticket.as_str().as_bytes());
        let mut digest = hasher.finalize_xof();
        let random = random_part(&mut |bytes| digest.fill(bytes));
        let check = issuing_key.subkey(KeyPurpose::TicketCheck);
        let id = TicketId::derive(kind, ticket, &random, check)?;
        Some((id, issuing_key.id().0))
    }
}

impl Tickets {
    /// Derives the id of a code's grant, or of its offline session if `kind` is a TGT.
    fn derive_from_code(&self, code: &TicketId, kind: TicketKind) -> Option<(TicketId, u32)> {
        match kind {
            TicketKind::Tgt => self.derive_id(b"offline\0", kind, code),
            _ => self.derive_id(b"grant\0", kind, code),
        }
    }

    /// Returns the id of the grant for a code's ticket.
    pub fn grant_id(&self, code: &TicketId, session: TicketKey) -> Option<GrantId> {
        let (id, _) = self.derive_from_code(code, TicketKind::Pgt)?;
        Some(GrantId {
            session,
            key: id.key(),
        })
    }

    /// Returns whether `offline_access` can be granted. Every node must be able to distinguish
    /// offline sessions from browser sessions.
    pub fn supports_offline_access(&self) -> bool {
        self.all_support_format(OFFLINE_ACCESS_FORMAT)
            && self.handle.store().upgrade() != UpgradeState::Open
    }

    /// Starts a session for a client, which outlives `session`. Returns when every peer has it, or
    /// after one second.
    ///
    /// # Errors
    /// Fails with [`TicketError::Full`], [`TicketError::TooLarge`] or [`TicketError::Unavailable`],
    /// or with [`TicketError::SessionEnded`] if `session` has ended meanwhile.
    pub async fn start_offline_session(
        &self,
        code: &TicketId,
        session: &Session,
        principal: User,
        client_id: &str,
        lifetime_ms: u64,
    ) -> Result<Session, TicketError> {
        let derived = self.derive_from_code(code, TicketKind::Tgt);
        let (id, key_id) = derived.ok_or(TicketError::Unavailable)?;
        let offline = OfflineAccess {
            browser_session: session.key(),
            client_id: client_id.to_owned(),
        };
        let new_ticket = NewReusableTicket {
            id: Some(id),
            lifetime_ms,
            idle_ms: 0,
            ancestors: Vec::new(),
            payload: Payload::Tgt(
                SessionData {
                    principal,
                    remember_me: false,
                    ..session.tgt.clone()
                }
                .encode(),
            ),
            key_id: Some(key_id),
            fields: offline.to_fields(session.effective_stamp())?,
        };
        let offline = created_session(self.handle.create(new_ticket).await?)?;
        // *Security*: a revocation of all the user's sessions may have run before this one existed.
        let parent = self.handle.store().entry(&session.key());
        if parent.is_some_and(|parent| parent.destroyed.is_some()) || self.is_revoked(&offline) {
            self.end_offline_session(offline.key()).await?;
            return Err(TicketError::SessionEnded);
        }
        Ok(offline)
    }

    /// Ends a user's oldest offline sessions at a client if they exceed the limit. They accumulate
    /// because clients discard tokens and request new ones. Returns the number ended.
    pub async fn prune_offline_sessions(&self, user: &UserName, application: &str) -> usize {
        let store = self.handle.store();
        let belongs_to_client = |key: &TicketKey| {
            let entry = store.find(key);
            let offline = entry.and_then(|entry| OfflineAccess::from_fields(&entry.body.fields));
            offline.is_some_and(|offline| offline.client_id == application)
        };
        let mut sessions = store.sessions_of(user.as_str());
        sessions.retain(belongs_to_client);
        let excess = sessions.len().saturating_sub(MAX_OFFLINE_SESSIONS);
        let mut ended = 0;
        for key in sessions.into_iter().take(excess) {
            match self.evict(key).await {
                Ok(()) => ended += 1,
                Err(error) => {
                    tracing::warn!(%error, application, "an old session of the service could not be ended")
                }
            }
        }
        ended
    }

    /// Stores a grant so that it can have refresh tokens, numbered from 1. `client` is shown to
    /// operators. Returns when every peer has it, or after one second.
    ///
    /// # Errors
    /// Fails with [`TicketError::SessionEnded`], [`TicketError::Full`] or
    /// [`TicketError::Unavailable`].
    pub async fn start_grant(
        &self,
        code: &TicketId,
        session: TicketKey,
        client: &str,
        lifetime_ms: u64,
    ) -> Result<(), TicketError> {
        let derived = self.derive_from_code(code, TicketKind::Pgt);
        let (id, key_id) = derived.ok_or(TicketError::Unavailable)?;
        let new_ticket = NewReusableTicket {
            id: Some(id),
            lifetime_ms,
            idle_ms: 0,
            ancestors: vec![session],
            payload: Payload::Pgt(Pgt {
                // The user is stored in the session.
                principal: Principal::default(),
                callback: client.to_owned(),
                proxies: Vec::new(),
            }),
            key_id: Some(key_id),
            fields: Fields::default(),
        };
        self.handle.create(new_ticket).await?;
        Ok(())
    }

    /// Returns the expiry of a stored grant, or `None` if it has ended. The caller must check its
    /// session.
    ///
    /// # Errors
    /// Returns [`TicketError::Unavailable`] if nodes that may have the grant are unreachable.
    pub async fn find_grant(
        &self,
        grant: GrantId,
        retry: RetryMode,
    ) -> Result<Option<TicketTime>, TicketError> {
        let entry = self.find_descendant(grant.key, retry).await?;
        Ok(entry.map(|ticket| ticket.body.hard_expiry))
    }

    /// Returns the last refresh known to this node, or `None` if the grant has no refresh tokens.
    pub fn last_refresh(&self, grant: GrantId) -> Option<TicketTime> {
        Some(self.handle.store().find(&grant.key)?.last_used)
    }

    /// Records a refresh, so that neither the grant nor the session that keeps it alive becomes
    /// idle.
    ///
    /// # Errors
    /// Returns [`TicketError::Unavailable`] if the refresh cannot be recorded. The grant and the
    /// session may then time out.
    pub async fn record_refresh(
        &self,
        grant: GrantId,
        session: TicketKey,
    ) -> Result<(), TicketError> {
        self.handle.touch(grant.key).await?;
        Ok(self.handle.touch(session).await?)
    }

    /// Decides which refresh token follows the `presented` one. Call [`Self::find_grant`] first.
    ///
    /// # Errors
    /// Returns [`TicketError::Unavailable`] if this node cannot decide.
    pub async fn refresh(
        &self,
        grant: GrantId,
        presented: u64,
    ) -> Result<RefreshOutcome, TicketError> {
        Ok(match self.handle.refresh(grant.key, presented).await? {
            Ok(TokenRotation::Next(number)) => RefreshOutcome::Next(number),
            Ok(TokenRotation::Ended) => RefreshOutcome::Ended,
            Err(destroyed) if destroyed.already => RefreshOutcome::Ended,
            Err(_) => RefreshOutcome::Reused,
        })
    }

    /// Returns whether a grant was revoked.
    pub fn is_grant_revoked(&self, grant: TicketKey) -> bool {
        self.handle.store().is_destroyed(&grant)
    }

    /// Revokes a grant with all its tokens, and ends its offline session. Returns when every peer
    /// has acknowledged, or after one second.
    ///
    /// # Errors
    /// Returns [`TicketError::Unavailable`] if replication is unavailable, or if a waiting journal
    /// could undo the revocation. The grant may then still be valid.
    pub async fn end_grant(&self, grant: GrantId, hint: GrantHint) -> Result<(), TicketError> {
        let is_offline = match self.find_session_by_key(grant.session).await {
            SessionLookup::Live(session) | SessionLookup::Idle(session) => {
                session.offline.is_some()
            }
            SessionLookup::NotFound | SessionLookup::Undecided => hint.is_offline,
            SessionLookup::Ended => false,
        };

        let destroyed = self
            .end_by_key(grant.key, TicketKind::Pgt, hint.lifetime_ms)
            .await?;
        if is_offline {
            self.end_by_key(grant.session, TicketKind::Tgt, hint.lifetime_ms)
                .await?;
        }

        if self.may_be_undone(&destroyed) {
            return Err(TicketError::Unavailable);
        }
        Ok(())
    }

    /// Ends a client's offline session that this node has.
    ///
    /// # Errors
    /// Returns [`TicketError::Unavailable`] if replication is unavailable. The session then stays
    /// valid.
    pub async fn end_offline_session(&self, session: TicketKey) -> Result<(), TicketError> {
        self.end_by_key(session, TicketKind::Tgt, 0).await?;
        Ok(())
    }

    /// Revokes the grant and offline session of a code, even if they are still being created.
    /// `lifetime_ms` is the lifetime of the client's refresh tokens.
    ///
    /// # Errors
    /// Returns [`TicketError::Unavailable`] if replication is unavailable. The tokens may then
    /// still be valid.
    pub async fn revoke_by_code(
        &self,
        code: &TicketId,
        lifetime_ms: u64,
    ) -> Result<(), TicketError> {
        for kind in [TicketKind::Pgt, TicketKind::Tgt] {
            if let Some((id, _)) = self.derive_from_code(code, kind) {
                self.end_by_key(id.key(), kind, lifetime_ms).await?;
            }
        }
        Ok(())
    }
}
