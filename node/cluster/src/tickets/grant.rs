//! What an application may do in a person's name after a sign-in by OpenID Connect or OAuth 2: a *grant*.
//!
//! The authorization code has a service ticket, which is used once. The name of the grant is derived from it. So a node that gets the code a
//! second time can end the grant, whether the first one has answered yet or not. Access tokens name the grant, and need no entry of
//! their own. Only a grant with refresh tokens has one (rule 37). It is a proxy-granting ticket whose id nobody learns, so it cannot
//! be used as one.
//!
//! With `offline_access`, a grant has a session of its own, which goes on when the person signs out. It is derived from the code,
//! too. Operators find it among the sessions of the person, and can end it there.

use castor_proto::delta::DestroyReason;
use castor_proto::fields::{ExtensionField, Fields, OFFLINE};
use castor_proto::ids::WallMs;
use castor_proto::seal::KeyPurpose;
use castor_proto::ticket::{Payload, Pgt, Principal, TicketId, TicketKey, TicketKind, random_part};
use castor_replication::engine::{NewReusableTicket, TokenRotation, UpgradeState};
use castor_user::{SessionData, User, UserName};

use super::session::created_session;
use super::{Replica, RetryMode, Session, SessionLookup, TicketError, Tickets};

/// What nodes read that know sessions without a browser.
pub const OFFLINE_ACCESS_FORMAT: &str = "offline-access";

/// Most sessions that one application keeps of one person, such as those of several devices.
const MAX_OFFLINE_SESSIONS: usize = 20;

/// Names a grant and the session that it hangs on. Only sealed values may have it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct GrantId {
    /// The session.
    pub session: TicketKey,
    /// The grant itself.
    pub key: TicketKey,
}

/// To whom a session of `offline_access` belongs.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OfflineAccess {
    /// The session in which somebody allowed it.
    pub browser_session: TicketKey,
    /// The client id of the application.
    pub client_id: String,
}

impl OfflineAccess {
    /// What the fields of a ticket say; `None` if it belongs to a browser.
    pub fn from_fields(fields: &Fields) -> Option<Self> {
        let (from, application) = fields.get(OFFLINE)?.split_first_chunk()?;
        Some(Self {
            browser_session: TicketKey(*from),
            client_id: String::from_utf8_lossy(application).into_owned(),
        })
    }

    fn to_fields(&self) -> Result<Fields, TicketError> {
        let field = ExtensionField {
            number: OFFLINE,
            essential: false,
            content: [&self.browser_session.0, self.client_id.as_bytes()].concat(),
        };
        Fields::new(vec![field]).map_err(|_| TicketError::TooLarge)
    }
}

/// What an application gets for its refresh token.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RefreshOutcome {
    /// The token with this number, which may be the same.
    Next(u64),
    /// Nothing, because the grant has ended.
    Ended,
    /// Nothing, and the grant has ended now: this token was replaced long ago, so two have it.
    Reused,
}

impl Replica {
    /// The id of an entry that belongs to a ticket, and the key with which both were made; `None` if this cluster has not made the
    /// ticket. `label` tells such entries apart.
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
    /// The id of the grant that belongs to the ticket of a code, or of its session for `offline_access`, and the key behind them;
    /// `None` if this cluster has not made the code.
    fn derive_from_code(&self, code: &TicketId, kind: TicketKind) -> Option<(TicketId, u32)> {
        match kind {
            TicketKind::Tgt => self.derive_id(b"offline\0", kind, code),
            _ => self.derive_id(b"grant\0", kind, code),
        }
    }

    /// The grant of the ticket of a code that was used within this session.
    pub fn grant_id(&self, code: &TicketId, session: TicketKey) -> Option<GrantId> {
        let (id, _) = self.derive_from_code(code, TicketKind::Pgt)?;
        Some(GrantId {
            session,
            key: id.key(),
        })
    }

    /// Whether an application can have `offline_access` now: every node must know that no browser has such a session.
    pub fn supports_offline_access(&self) -> bool {
        self.all_support_format(OFFLINE_ACCESS_FORMAT)
            && self.handle.store().upgrade() != UpgradeState::Open
    }

    /// Gives the application a session of its own, which goes on when `session` ends. Returns when every peer has it, or after one
    /// second.
    ///
    /// # Errors
    /// [`TicketError::Full`], [`TicketError::TooLarge`] or [`TicketError::Unavailable`].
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
        let new = NewReusableTicket {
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
            fields: offline.to_fields()?,
        };
        created_session(self.handle.create(new).await?)
    }

    /// Applications forget tokens, and ask for others. So only the newest sessions that they have of one user stay.
    /// Returns how many it has ended.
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
            match self.end_offline_session(key).await {
                Ok(()) => ended += 1,
                Err(error) => {
                    tracing::warn!(%error, application, "an old session of the service could not be ended")
                }
            }
        }
        ended
    }

    /// Lets a grant have refresh tokens. Its first one has the number 1. `application` tells operators who has it. Returns when
    /// every peer has it, or after one second.
    ///
    /// # Errors
    /// [`TicketError::SessionEnded`], [`TicketError::Full`] or [`TicketError::Unavailable`].
    pub async fn start_grant(
        &self,
        code: &TicketId,
        session: TicketKey,
        client: &str,
        lifetime_ms: u64,
    ) -> Result<(), TicketError> {
        let derived = self.derive_from_code(code, TicketKind::Pgt);
        let (id, key_id) = derived.ok_or(TicketError::Unavailable)?;
        let new = NewReusableTicket {
            id: Some(id),
            lifetime_ms,
            idle_ms: 0,
            ancestors: vec![session],
            payload: Payload::Pgt(Pgt {
                // The session has the person.
                principal: Principal::default(),
                callback: client.to_owned(),
                proxies: Vec::new(),
            }),
            key_id: Some(key_id),
            fields: Fields::default(),
        };
        self.handle.create(new).await?;
        Ok(())
    }

    /// When a grant with refresh tokens ends; `None` if it has ended. The caller checks its session.
    ///
    /// # Errors
    /// [`TicketError::Unavailable`]: another node may be able to answer.
    pub async fn find_grant(
        &self,
        grant: GrantId,
        retry: RetryMode,
    ) -> Result<Option<WallMs>, TicketError> {
        let entry = self.find_descendant(grant.key, retry).await?;
        Ok(entry.map(|ticket| ticket.body.hard_expiry))
    }

    /// When a grant was last refreshed, as far as this node knows; `None` if it has no refresh tokens.
    pub fn last_refresh(&self, grant: GrantId) -> Option<WallMs> {
        Some(self.handle.store().find(&grant.key)?.last_used)
    }

    /// Records a refresh, so that neither the grant nor the session that keeps it alive becomes idle.
    ///
    /// # Errors
    /// [`TicketError::Unavailable`]: they may become idle.
    pub async fn record_refresh(
        &self,
        grant: GrantId,
        session: TicketKey,
    ) -> Result<(), TicketError> {
        self.handle.touch(grant.key).await?;
        Ok(self.handle.touch(session).await?)
    }

    /// Tells which refresh token follows the one with this number. [`Self::find_grant`] has found the grant.
    ///
    /// # Errors
    /// [`TicketError::Unavailable`]: another node may be able to answer.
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

    /// Whether a grant was ended before its time.
    pub fn is_grant_revoked(&self, grant: TicketKey) -> bool {
        self.handle.store().is_destroyed(&grant)
    }

    /// Ends a grant with all its tokens, and the session that it has for itself. Returns when every peer knows, or after one second.
    ///
    /// # Errors
    /// [`TicketError::Unavailable`]: the grant has not ended.
    pub async fn end_grant(&self, grant: GrantId) -> Result<(), TicketError> {
        self.end_by_key(grant.key, TicketKind::Pgt).await?;
        match self.find_session_by_key(grant.session).await {
            SessionLookup::Live(session) if session.offline.is_some() => {
                self.end_offline_session(grant.session).await
            }
            _ => Ok(()),
        }
    }

    /// Ends the session that an application has for itself.
    ///
    /// # Errors
    /// [`TicketError::Unavailable`]: it goes on.
    pub async fn end_offline_session(&self, session: TicketKey) -> Result<(), TicketError> {
        self.end_by_key(session, TicketKind::Tgt).await
    }

    /// Ends what an application got for a code, or is about to get.
    ///
    /// # Errors
    /// [`TicketError::Unavailable`]: its tokens may go on.
    pub async fn revoke_by_code(&self, code: &TicketId) -> Result<(), TicketError> {
        for kind in [TicketKind::Pgt, TicketKind::Tgt] {
            if let Some((id, _)) = self.derive_from_code(code, kind) {
                self.end_by_key(id.key(), kind).await?;
            }
        }
        Ok(())
    }

    async fn end_by_key(&self, key: TicketKey, kind: TicketKind) -> Result<(), TicketError> {
        let reason = DestroyReason::Operator;
        self.handle.destroy_key(key, kind, reason).await?;
        Ok(())
    }
}
