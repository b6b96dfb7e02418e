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
use castor_proto::fields::{Field, Fields, OFFLINE};
use castor_proto::ids::WallMs;
use castor_proto::seal::Purpose;
use castor_proto::ticket::{Payload, Pgt, Principal, TicketId, TicketKey, TicketKind, random_part};
use castor_replication::engine::{NewReusable, Refreshed, Upgrade};
use castor_user::{SessionData, User, UserName};

use super::session::begun;
use super::{Found, Replica, Retry, Session, TicketError, Tickets};

/// What nodes read that know sessions without a browser.
pub const OFFLINE_ACCESS: &str = "offline-access";

/// Most sessions that one application keeps of one person, such as those of several devices.
const OFFLINE_MAX: usize = 20;

/// Names a grant and the session that it hangs on. Only sealed values may have it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Grant {
    /// The session.
    pub session: TicketKey,
    /// The grant itself.
    pub key: TicketKey,
}

/// To whom a session of `offline_access` belongs.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Offline {
    /// The session in which somebody allowed it.
    pub from: TicketKey,
    /// The client id of the application.
    pub application: String,
}

impl Offline {
    /// What the fields of a ticket say; `None` if it belongs to a browser.
    pub fn of(fields: &Fields) -> Option<Self> {
        let (from, application) = fields.get(OFFLINE)?.split_first_chunk()?;
        Some(Self {
            from: TicketKey(*from),
            application: String::from_utf8_lossy(application).into_owned(),
        })
    }

    fn to_fields(&self) -> Result<Fields, TicketError> {
        let field = Field {
            number: OFFLINE,
            essential: false,
            content: [&self.from.0, self.application.as_bytes()].concat(),
        };
        Fields::new(vec![field]).map_err(|_| TicketError::TooLarge)
    }
}

/// What an application gets for its refresh token.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum NextToken {
    /// The token with this number, which may be the same.
    Number(u64),
    /// Nothing, because the grant has ended.
    Ended,
    /// Nothing, and the grant has ended now: this token was replaced long ago, so two have it.
    Copied,
}

impl Replica {
    /// The id of an entry that belongs to a ticket, and the key with which both were made; `None` if this cluster has not made the
    /// ticket. `label` tells such entries apart.
    pub(super) fn beside(
        &self,
        label: &[u8],
        kind: TicketKind,
        code: &TicketId,
    ) -> Option<(TicketId, u32)> {
        let ring = self.keyring();
        let mut keys = ring.iter();
        let made_with = keys.find(|key| code.is_genuine(key.subkey(Purpose::TicketCheck)))?;
        let mut hasher = blake3::Hasher::new_keyed(made_with.subkey(Purpose::Derive));
        hasher.update(label).update(code.as_str().as_bytes());
        let mut digest = hasher.finalize_xof();
        let random = random_part(&mut |bytes| digest.fill(bytes));
        let check = made_with.subkey(Purpose::TicketCheck);
        let id = TicketId::derived(kind, code, &random, check)?;
        Some((id, made_with.id().0))
    }
}

impl Tickets {
    /// The id of the grant that belongs to the ticket of a code, or of its session for `offline_access`, and the key behind them;
    /// `None` if this cluster has not made the code.
    fn derived_from(&self, code: &TicketId, kind: TicketKind) -> Option<(TicketId, u32)> {
        match kind {
            TicketKind::Tgt => self.beside(b"offline\0", kind, code),
            _ => self.beside(b"grant\0", kind, code),
        }
    }

    /// The grant of the ticket of a code that was used within this session.
    pub fn grant(&self, code: &TicketId, session: TicketKey) -> Option<Grant> {
        let (id, _) = self.derived_from(code, TicketKind::Pgt)?;
        Some(Grant {
            session,
            key: id.key(),
        })
    }

    /// Whether an application can have `offline_access` now: every node must know that no browser has such a session.
    pub fn may_go_offline(&self) -> bool {
        self.is_read_by_all(OFFLINE_ACCESS) && self.handle.store().upgrade() != Upgrade::Open
    }

    /// Gives the application a session of its own, which goes on when `session` ends. Returns when every peer has it, or after one
    /// second.
    ///
    /// # Errors
    /// [`TicketError::Full`], [`TicketError::TooLarge`] or [`TicketError::NotNow`].
    pub async fn go_offline(
        &self,
        code: &TicketId,
        session: &Session,
        principal: User,
        application: &str,
        life_ms: u64,
    ) -> Result<Session, TicketError> {
        let derived = self.derived_from(code, TicketKind::Tgt);
        let (id, key_id) = derived.ok_or(TicketError::NotNow)?;
        let offline = Offline {
            from: session.key(),
            application: application.to_owned(),
        };
        let new = NewReusable {
            id: Some(id),
            life_ms,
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
        begun(self.handle.create(new).await?)
    }

    /// Applications forget tokens, and ask for others. So only the newest sessions that they have of one user stay.
    /// Returns how many it has ended.
    pub async fn end_oldest_offline(&self, user: &UserName, application: &str) -> usize {
        let store = self.handle.store();
        let is_its_own = |key: &TicketKey| {
            let found = store.find(key);
            let offline = found.and_then(|found| Offline::of(&found.body.fields));
            offline.is_some_and(|offline| offline.application == application)
        };
        let mut own = store.sessions_of(user.as_str());
        own.retain(is_its_own);
        let excess = own.len().saturating_sub(OFFLINE_MAX);
        let mut ended = 0;
        for key in own.into_iter().take(excess) {
            match self.end_offline(key).await {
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
    /// [`TicketError::SessionEnded`], [`TicketError::Full`] or [`TicketError::NotNow`].
    pub async fn begin_grant(
        &self,
        code: &TicketId,
        session: TicketKey,
        application: &str,
        life_ms: u64,
    ) -> Result<(), TicketError> {
        let derived = self.derived_from(code, TicketKind::Pgt);
        let (id, key_id) = derived.ok_or(TicketError::NotNow)?;
        let new = NewReusable {
            id: Some(id),
            life_ms,
            idle_ms: 0,
            ancestors: vec![session],
            payload: Payload::Pgt(Pgt {
                // The session has the person.
                principal: Principal::default(),
                callback: application.to_owned(),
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
    /// [`TicketError::NotNow`]: another node may be able to answer.
    pub async fn find_grant(
        &self,
        grant: Grant,
        retry: Retry,
    ) -> Result<Option<WallMs>, TicketError> {
        let found = self.find_descendant(grant.key, retry).await?;
        Ok(found.map(|ticket| ticket.body.hard_expiry))
    }

    /// When a grant was last refreshed, as far as this node knows; `None` if it has no refresh tokens.
    pub fn last_refresh(&self, grant: Grant) -> Option<WallMs> {
        Some(self.handle.store().find(&grant.key)?.last_used)
    }

    /// Records a refresh, so that neither the grant nor the session that keeps it alive becomes idle.
    ///
    /// # Errors
    /// [`TicketError::NotNow`]: they may become idle.
    pub async fn record_refresh(
        &self,
        grant: Grant,
        session: TicketKey,
    ) -> Result<(), TicketError> {
        self.handle.touch(grant.key).await?;
        Ok(self.handle.touch(session).await?)
    }

    /// Tells which refresh token follows the one with this number. [`Self::find_grant`] has found the grant.
    ///
    /// # Errors
    /// [`TicketError::NotNow`]: another node may be able to answer.
    pub async fn refresh(&self, grant: Grant, shown: u64) -> Result<NextToken, TicketError> {
        Ok(match self.handle.refresh(grant.key, shown).await? {
            Ok(Refreshed::Next(number)) => NextToken::Number(number),
            Ok(Refreshed::Ended) => NextToken::Ended,
            Err(destroyed) if destroyed.already => NextToken::Ended,
            Err(_) => NextToken::Copied,
        })
    }

    /// Whether a grant was ended before its time.
    pub fn has_ended(&self, grant: TicketKey) -> bool {
        self.handle.store().is_destroyed(&grant)
    }

    /// Ends a grant with all its tokens, and the session that it has for itself. Returns when every peer knows, or after one second.
    ///
    /// # Errors
    /// [`TicketError::NotNow`]: the grant has not ended.
    pub async fn end_grant(&self, grant: Grant) -> Result<(), TicketError> {
        self.end_by_key(grant.key, TicketKind::Pgt).await?;
        match self.session_by_key(grant.session).await {
            Found::Live(session) if session.offline.is_some() => {
                self.end_offline(grant.session).await
            }
            _ => Ok(()),
        }
    }

    /// Ends the session that an application has for itself.
    ///
    /// # Errors
    /// [`TicketError::NotNow`]: it goes on.
    pub async fn end_offline(&self, session: TicketKey) -> Result<(), TicketError> {
        self.end_by_key(session, TicketKind::Tgt).await
    }

    /// Ends what an application got for a code, or is about to get.
    ///
    /// # Errors
    /// [`TicketError::NotNow`]: its tokens may go on.
    pub async fn end_grants_of(&self, code: &TicketId) -> Result<(), TicketError> {
        for kind in [TicketKind::Pgt, TicketKind::Tgt] {
            if let Some((id, _)) = self.derived_from(code, kind) {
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
