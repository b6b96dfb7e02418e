//! OAuth grants: authorization codes, refresh tokens, access tokens and client credentials.
//!
//! The OIDC provider seals and opens tokens. This module authorizes each use of one.

mod client;
mod client_credentials;

use std::borrow::Cow;
use std::sync::Arc;

use castor_proto::ticket::{Payload, TicketId, TicketKey};
use castor_proto::time::{TicketTime, WallMs};
use serde::{Deserialize, Serialize};

use super::account::{has_same_attributes, reload_attributes};
use super::authorize::{AuthorizationPurpose, Authorized, authorize};
use super::create::create_offline_session;
use super::session::{GrantSessions, allow_for_restore, find_grant_sessions};
use super::{Denial, GATE_FEATURE};
use crate::sign_in::request::RequestContext;
use castor_audit::{AuditAction, RefusalDetails, RefusalReason};
use castor_cluster::tickets::{
    ClaimRequest, ConsumeOutcome, GrantHint, GrantId, RefreshOutcome, TicketError, TicketRejection,
};
use castor_services::oidc::{AllowedGrant as GrantType, OFFLINE_ACCESS};
use castor_user::UserName;
use castor_util::boxed;

pub use client::ActiveClient;
pub use client_credentials::{AuthorizedClient, authorize_client, authorize_client_token};

/// The service and the ticket time of a grant. Tokens carry it, sealed.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct TokenOrigin {
    service: i64,
    issued_at: TicketTime,
    /// The wall time of the grant, for comparison with a consent revocation. Releases before 0.3
    /// omit it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    date: Option<WallMs>,
    /// Set when a refresh finds that the session's attributes are outdated. Userinfo and
    /// introspection must then query the source too.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    is_session_outdated: bool,
}

impl TokenOrigin {
    /// `converted` is `issued_at` by the current clocks. It differs from the sealed date if the
    /// hosts' clocks have stepped since. A revocation must apply whichever clock dated it.
    fn earliest_date(self, converted: WallMs) -> WallMs {
        self.date.map_or(converted, |date| date.min(converted))
    }
}

/// The content of a token whose authenticity has been verified.
#[derive(Clone, Copy, Debug)]
pub struct PresentedToken<'a> {
    /// The grant to which the token belongs.
    pub grant: GrantId,
    /// `None` if release 0.1 issued the token.
    pub origin: Option<TokenOrigin>,
    /// The scopes that were permitted and consented to.
    pub scopes: &'a [String],
    /// The expiry of the token itself, if it has one.
    pub expires_at: Option<TicketTime>,
}

impl PresentedToken<'_> {
    /// Returns whether the token has expired, or its grant was revoked.
    fn has_ended(&self, context: &RequestContext<'_>) -> bool {
        let tickets = &context.sso.tickets;
        tickets.is_grant_revoked(self.grant.key)
            || self
                .expires_at
                .is_some_and(|expiry| expiry <= tickets.now())
    }

    /// Returns whether a late restore may still make the token valid.
    fn is_awaited(&self, context: &RequestContext<'_>, client: &ActiveClient) -> bool {
        let is_current = |origin| client.check_generation(context, origin).is_ok();

        context
            .sso
            .tickets
            .is_session_awaited(self.grant.session, has_offline_scope(self.scopes))
            && !self.has_ended(context)
            && self.origin.is_none_or(is_current)
    }
}

fn has_offline_scope(scopes: &[String]) -> bool {
    scopes.iter().any(|scope| scope == OFFLINE_ACCESS)
}

/// Proof that a client may receive tokens for a user now.
#[non_exhaustive]
pub struct AuthorizedGrant {
    /// The user and the client.
    pub authorized: Authorized<'static>,
    /// The grant.
    pub grant: GrantId,
    /// The origin, which must be sealed into each token.
    pub origin: TokenOrigin,
    /// The scopes of the token that the client is still permitted.
    pub scopes: Vec<String>,
    /// When the grant expires. A revocation is remembered only until then.
    pub expires_at: TicketTime,
    /// The sequence number of the refresh token that the client gets, if any.
    pub refresh_number: Option<u64>,
}

impl AuthorizedGrant {
    /// Ends the offline session of a grant whose first tokens could not be created.
    pub async fn discard(self, context: &RequestContext<'_>) {
        if self.authorized.session().offline.is_some() {
            // On failure the session just expires, because no token refers to it.
            let _ = context
                .sso
                .tickets
                .end_offline_session(self.grant.session)
                .await;
        }
    }
}

/// One use of a code or token. Keeps the user name once it is known, for auditing a denial.
struct TokenUse<'a> {
    context: &'a RequestContext<'a>,
    client: &'a ActiveClient,
    user: Option<String>,
}

impl<'a> TokenUse<'a> {
    fn new(context: &'a RequestContext<'a>, client: &'a ActiveClient) -> Self {
        Self {
            context,
            client,
            user: None,
        }
    }

    fn audit<T>(&self, action: AuditAction, result: Result<T, Denial>) -> Result<T, Denial> {
        result.inspect_err(|denial| {
            let id = self.client.id();
            let reason = if *denial == Denial::SESSION_ENDED {
                RefusalReason::WrongGrant
            } else {
                denial.reason()
            };
            let details = RefusalDetails {
                rule: denial.rule(),
                ..RefusalDetails::new(reason, Some(id)).with_detail(&denial.to_string())
            };
            self.context.audit_refusal(
                action,
                self.user.as_deref(),
                format!("{id}: {denial}"),
                details,
            );
        })
    }

    fn audit_revocation(&self, cause: &str) {
        self.context.audit(
            AuditAction::TokensRevoked,
            self.user.as_deref(),
            format!("{}: {cause}", self.client.id()),
        );
    }

    /// Finds the sessions of a token, unless it has expired or was revoked.
    async fn find_sessions(
        &mut self,
        token: PresentedToken<'_>,
    ) -> Result<(GrantSessions, TokenOrigin), Denial> {
        let (sso, now) = (self.context.sso, self.context.sso.tickets.now());
        if token.has_ended(self.context) {
            self.user = sso.tickets.session_owner(token.grant.session);
            return Err(Denial::GrantEnded);
        }
        let sessions = find_grant_sessions(self.context, token.grant.session).await;
        let sessions =
            sessions.inspect_err(|_| self.user = sso.tickets.session_owner(token.grant.session))?;
        let login = &sessions.original;
        self.user = Some(login.tgt.principal.name.to_string());
        // Refreshes by other clients do not keep this grant alive.
        if sessions.is_browser_idle
            && sso
                .tickets
                .last_refresh(token.grant)
                .is_none_or(|last| login.is_idle_since(last, now))
        {
            return Err(Denial::SESSION_ENDED);
        }
        let origin = token.origin.unwrap_or(TokenOrigin {
            service: self.client.service().id,
            issued_at: login.created,
            date: None,
            is_session_outdated: false,
        });
        self.client.check_generation(self.context, origin)?;
        let revoked_at = sso
            .consents
            .revoked_at(&login.tgt.principal, self.client.id());
        let granted_at = origin.earliest_date(sso.tickets.to_wall_time(origin.issued_at));
        if revoked_at.is_some_and(|revoked_at| granted_at <= revoked_at) {
            return Err(Denial::ConsentRevoked);
        }
        if login.offline.is_some() && !self.client.settings().permits(OFFLINE_ACCESS) {
            return Err(Denial::NotPermitted(
                "`scopes` of its definition does not include offline_access",
            ));
        }
        Ok((sessions, origin))
    }

    /// Authorizes a token. For an offline session the account is always rechecked, because there is
    /// no recent login.
    async fn authorize(
        &mut self,
        token: PresentedToken<'_>,
        recheck_account: bool,
    ) -> Result<(AuthorizedGrant, TicketKey), Denial> {
        let (
            GrantSessions {
                original: mut login,
                current,
                ..
            },
            mut origin,
        ) = self.find_sessions(token).await?;
        let is_offline = login.offline.is_some();
        let original = (recheck_account && !is_offline).then(|| login.tgt.principal.clone());
        let is_incomplete = (is_offline || recheck_account || origin.is_session_outdated)
            && reload_attributes(self.context, &mut login).await?;
        origin.is_session_outdated |=
            original.is_some_and(|old| !has_same_attributes(&old, &login.tgt.principal));
        let expires_at = login.hard_expiry;
        let authorized = authorize(
            self.context,
            Cow::Owned(login),
            Arc::clone(self.client.service()),
            AuthorizationPurpose::Delegation,
        );
        // The unavailable source may have the attributes that would grant access.
        let authorized = authorized.map_err(|denial| {
            if is_incomplete {
                Denial::SourceDown
            } else {
                denial
            }
        })?;
        let mut scopes = self.client.settings().permitted_scopes(token.scopes);
        scopes.retain(|scope| is_offline || scope != OFFLINE_ACCESS);
        Ok((
            AuthorizedGrant {
                authorized,
                grant: token.grant,
                origin,
                scopes,
                expires_at,
                refresh_number: None,
            },
            current,
        ))
    }

    async fn redeem(
        &mut self,
        claim: &ClaimRequest<'_>,
        scopes: &[String],
    ) -> Result<AuthorizedGrant, Denial> {
        let (tickets, client, code) = (&self.context.sso.tickets, self.client, claim.ticket);
        // A late restore may bring the code's grant and finish while this request waits.
        let was_restorable = tickets.may_restore_tickets();
        let claimed = match tickets.consume(claim).await {
            ConsumeOutcome::Accepted(claimed) => claimed,
            ConsumeOutcome::Rejected(rejection) => {
                return Err(self.refuse_code(code, rejection, was_restorable).await);
            }
            ConsumeOutcome::Undecided => return Err(Denial::UNDECIDED),
        };
        let (Payload::St(ticket), Some(grant)) = (
            &claimed.body.payload,
            tickets.grant_id(code, claimed.session.key()),
        ) else {
            return Err(Denial::Ticket(TicketRejection::Unknown));
        };
        let origin = Some(TokenOrigin {
            service: ticket.registered_service,
            issued_at: claimed.body.created,
            date: Some(tickets.to_wall_time(claimed.body.created)),
            is_session_outdated: false,
        });
        let token = PresentedToken {
            grant,
            origin,
            scopes,
            expires_at: None,
        };
        let (mut result, _) = self.authorize(token, false).await?;
        if !client.settings().grants.contains(&GrantType::RefreshToken) {
            return Ok(result);
        }
        let lifetime = client.refresh_token_lifetime_ms(self.context);
        // A login while Duo is down must not last for weeks.
        if has_offline_scope(scopes)
            && client.settings().permits(OFFLINE_ACCESS)
            && tickets.supports_offline_access()
            && !claimed
                .session
                .tgt
                .principal
                .login
                .has_duo_waiver(client.service().id)
        {
            let offline =
                create_offline_session(self.context, code, &claimed.session, client.id(), lifetime)
                    .await?;
            (result.grant.session, result.expires_at) = (offline.key(), offline.hard_expiry);
            result.scopes = client.settings().permitted_scopes(scopes);
            result.authorized = authorize(
                self.context,
                Cow::Owned(offline),
                Arc::clone(client.service()),
                AuthorizationPurpose::Delegation,
            )?;
        }
        if let Err(error) = tickets
            .start_grant(code, result.grant.session, client.id(), lifetime)
            .await
        {
            result.discard(self.context).await;
            return Err(error.into());
        }
        Ok(AuthorizedGrant {
            expires_at: result.expires_at.min(tickets.now() + lifetime),
            refresh_number: Some(1),
            ..result
        })
    }

    async fn refuse_code(
        &mut self,
        code: &TicketId,
        rejection: TicketRejection,
        was_restorable: bool,
    ) -> Denial {
        let tickets = &self.context.sso.tickets;
        self.user = tickets
            .describe_rejected(code, rejection)
            .await
            .and_then(|details| details.user);

        // The code has leaked, so revoke its tokens too (RFC 6749, 4.1.2). Journals do not record
        // which codes were used.
        let may_have_grant = rejection == TicketRejection::Forgotten
            && (was_restorable || tickets.may_restore_tickets());
        if rejection == TicketRejection::AlreadyUsed || may_have_grant {
            let lifetime_ms = self.client.refresh_token_lifetime_ms(self.context);
            match tickets.revoke_by_code(code, lifetime_ms).await {
                Ok(()) => self.audit_revocation("its code was used again"),
                Err(error) => {
                    tracing::warn!(%error, "the tokens of a reused authorization code could not be revoked")
                }
            }
        }
        Denial::Ticket(rejection)
    }

    async fn refresh(
        &mut self,
        token: PresentedToken<'_>,
        number: u64,
    ) -> Result<AuthorizedGrant, Denial> {
        let tickets = &self.context.sso.tickets;
        let (result, current) = self.authorize(token, true).await?;
        self.client
            .check_grant_type(self.context, GrantType::RefreshToken)?;
        let expires_at = tickets
            .find_grant(token.grant, self.context.retry_mode())
            .await?
            .ok_or(Denial::GrantEnded)?;
        let next = if self.client.settings().rotates_refresh_tokens {
            tickets.refresh(token.grant, number).await?
        } else {
            RefreshOutcome::Next(number)
        };
        let number = match next {
            RefreshOutcome::Next(number) => number,
            RefreshOutcome::Ended => return Err(Denial::GrantEnded),
            RefreshOutcome::Reused => {
                self.audit_revocation("a refresh token was used again");
                return Err(Denial::TokenReused);
            }
        };
        // An older node would mistake this for a use by the browser.
        if result.authorized.session().offline.is_none()
            && tickets.all_support_format(GATE_FEATURE)
            && let Err(error) = tickets.record_refresh(token.grant, current).await
        {
            tracing::debug!(%error, "a refresh does not delay the idle timeout");
        }
        Ok(AuthorizedGrant {
            expires_at,
            refresh_number: Some(number),
            ..result
        })
    }
}

/// Consumes the ticket of an authorization code and creates its grant.
///
/// # Errors
/// Returns the denial, which has already been audited.
#[boxed]
pub async fn redeem_code(
    context: &RequestContext<'_>,
    client: &ActiveClient,
    claim: &ClaimRequest<'_>,
    scopes: &[String],
) -> Result<AuthorizedGrant, Denial> {
    let mut token_use = TokenUse::new(context, client);
    let result = token_use.redeem(claim, scopes).await;
    token_use.audit(AuditAction::TokensNotCreated, result)
}

/// Redeems the refresh token with this number, using the current account, attributes and client
/// definition.
///
/// # Errors
/// Returns the denial, which has already been audited. After a temporary denial the token is still
/// valid.
#[boxed]
pub async fn refresh<'a>(
    context: &'a RequestContext<'_>,
    client: &ActiveClient,
    token: PresentedToken<'a>,
    number: u64,
) -> Result<AuthorizedGrant, Denial> {
    let mut token_use = TokenUse::new(context, client);
    let check = token_use.refresh(token, number);
    let result = allow_for_restore(|| token.is_awaited(context, client), check).await;
    token_use.audit(AuditAction::TokensNotCreated, result)
}

/// Authorizes an access token of `client` for userinfo or introspection.
///
/// # Errors
/// Returns the denial, which has already been audited.
#[boxed]
pub async fn authorize_access_token<'a>(
    context: &'a RequestContext<'_>,
    client: &ActiveClient,
    token: PresentedToken<'a>,
) -> Result<AuthorizedGrant, Denial> {
    let mut token_use = TokenUse::new(context, client);
    let check = token_use.authorize(token, false);
    let result = allow_for_restore(|| token.is_awaited(context, client), check).await;
    Ok(token_use.audit(AuditAction::TokenRefused, result)?.0)
}

/// Revokes a grant and all its tokens at the request of its client. `scopes` are those of the
/// presented token.
///
/// # Errors
/// Fails if the cluster cannot store the revocation. The tokens then remain valid.
pub async fn revoke(
    context: &RequestContext<'_>,
    client: &ActiveClient,
    grant: GrantId,
    scopes: &[String],
) -> Result<(), TicketError> {
    let mut token_use = TokenUse::new(context, client);
    let mut hint = GrantHint {
        is_offline: false,
        lifetime_ms: 0,
    };

    // A client credentials token has no session.
    if grant.session != grant.key {
        token_use.user = find_grant_sessions(context, grant.session)
            .await
            .ok()
            .map(|sessions| sessions.original.tgt.principal.name.into());
        hint.is_offline = has_offline_scope(scopes);
        if hint.is_offline || client.settings().grants.contains(&GrantType::RefreshToken) {
            hint.lifetime_ms = client.refresh_token_lifetime_ms(context);
        }
    }

    context.sso.tickets.end_grant(grant, hint).await?;
    token_use.audit_revocation("revoked by the client");
    Ok(())
}

/// Ends a user's offline sessions for a client, and the client's newest grant in each other
/// session. Nodes of release 0.1 need this after a consent is revoked, because they do not read
/// [`revoked_at`](crate::consents::ConsentStore::revoked_at).
pub async fn end_client_tokens(context: &RequestContext<'_>, user: &UserName, client_id: &str) {
    let (tickets, services) = (&context.sso.tickets, &context.sso.services);
    for session in tickets.user_sessions_bounded(user).collect::<Vec<_>>() {
        let mut ended = Ok(());
        if session
            .offline
            .as_ref()
            .is_some_and(|offline| offline.client_id == client_id)
        {
            ended = tickets.end_offline_session(session.key()).await;
        }
        for (key, visit) in tickets.visited_services(session.key()) {
            if services
                .find_visited(key, &visit)
                .is_some_and(|service| service.client_id() == Some(client_id))
                && let Ok(code) = TicketId::parse(&visit.ticket)
            {
                ended = ended.and(tickets.revoke_by_code(&code, 0).await);
            }
        }
        if let Err(error) = ended {
            tracing::warn!(%error, "tokens could not be revoked after consent was revoked");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clock_step_does_not_move_grant_past_revocation() {
        let date = |json: &str, converted| {
            let origin: TokenOrigin = serde_json::from_str(json).unwrap();
            origin
                .earliest_date(WallMs::from_millis(converted))
                .as_millis()
        };
        let origin = r#"{"service":1,"issued_at":500,"date":500}"#;
        assert_eq!(date(origin, 900), 500, "a step forward");
        assert_eq!(date(origin, 100), 100, "a step backward");
        assert_eq!(
            date(r#"{"service":1,"issued_at":500}"#, 900),
            900,
            "a token of release 0.2"
        );
    }
}
