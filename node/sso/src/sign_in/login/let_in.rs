//! Lets in somebody who has shown everything that is needed: begins the session, says what there is to say, and leads on to the
//! application.

use axum::response::Response;
use castor_proto::ids::WallMs;
use http::StatusCode;
use serde::{Deserialize, Serialize};

use super::LoginRequest;
use crate::factors::record::FRESH_MS;
use crate::sign_in::gate::{
    self, CreatedSession, Denial, Destination, LoginStart, NewSession, ServiceTicketRequest,
    accepts_session, create_session, next_hook_event,
};
use crate::sign_in::request::{RequestContext, set_cookie};
use crate::sign_in::target::Target;
use crate::slo::{Reason, SessionEnd};
use castor_authn::ExpiryWarning;
use castor_cluster::tickets::{Earlier, Found, Session, keep_begin};
use castor_ops::audit::Action;
use castor_user::User;
use castor_web::cookies::Presented;
use castor_web::headers::Needs;
use castor_web::pages::{
    AccountState, ErrorKind, ExpiringPage, FactorNotice, FactorNoticePage, Failure, Page,
    PasswordEnd,
};

/// The boxes of the login form: `rememberMe` and `warn`.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Wishes {
    pub(super) remember_me: bool,
    pub(super) warn: bool,
}

/// Somebody whose password is right.
pub(super) struct Authenticated {
    pub(super) principal: User,
    /// The handler that accepted the password.
    pub(super) handler: &'static str,
    pub(super) wishes: Wishes,
    pub(super) start: LoginStart,
    /// Whether this very request has asked the source of the account.
    pub(super) is_account_checked: bool,
    /// The session for which the password was typed, if a second factor is added to it.
    pub(super) earlier: Option<Earlier>,
    /// What to say before the browser goes on.
    pub(super) told: Option<PageBefore>,
    pub(super) asked_of_idp: AskedOfIdp,
    /// When the user authenticated, if the login hook has interrupted since. Unlike `earlier`, it needs no session.
    pub(super) authenticated_at: Option<WallMs>,
}

/// What the IdP was asked for in this login. Asking for it again would be a loop.
#[derive(Debug, Clone, Copy, Default, Serialize, Deserialize)]
pub(super) struct AskedOfIdp {
    pub(super) factor: bool,
    pub(super) fresh_login: bool,
}

impl Authenticated {
    /// A user whose source has accepted them in this request.
    pub(super) fn new(
        principal: User,
        handler: &'static str,
        wishes: Wishes,
        start: LoginStart,
    ) -> Self {
        Self {
            principal,
            handler,
            wishes,
            start,
            is_account_checked: true,
            earlier: None,
            told: None,
            asked_of_idp: AskedOfIdp::default(),
            authenticated_at: None,
        }
    }
}

/// A page between the sign-in and the application.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(super) enum PageBefore {
    /// The password ends soon.
    Password(#[serde(with = "StoredExpiryWarning")] ExpiryWarning),
    /// The second factor needs attention.
    Factor(FactorNotice),
}

/// The LDAP client has no serde.
#[derive(Serialize, Deserialize)]
#[serde(remote = "ExpiryWarning")]
enum StoredExpiryWarning {
    ExpiresIn(u64),
    #[serde(rename = "LastTimes")]
    GraceLogins(u64),
}

const OFFER: PageBefore = PageBefore::Factor(FactorNotice::Passkey);

impl RequestContext<'_> {
    /// Starts a login with a first factor other than a password.
    pub(super) fn start_login(
        &self,
        principal: User,
        handler: &'static str,
        wishes: Wishes,
    ) -> Authenticated {
        let start = LoginStart::new(
            &self.sso.replica,
            &principal.name,
            self.client.arrived_at,
            None,
        );
        Authenticated::new(principal, handler, wishes, start)
    }

    /// Goes on with a user who has shown everything that Castor's own rules need.
    pub(super) async fn let_in(&self, asked: &LoginRequest, known: Authenticated) -> Response {
        let service = asked.target.as_ref().map(|target| &*target.registered);
        match next_hook_event(self, &known.principal, service) {
            Some(_) => self.through_hook(asked, known, None).await,
            None => self.enter(asked, known).await,
        }
    }

    /// Starts the session of a user whom the login hook has allowed too, and goes on.
    pub(super) async fn enter(&self, asked: &LoginRequest, known: Authenticated) -> Response {
        let (handler, wishes, earlier) = (known.handler, known.wishes, known.earlier);
        let (principal, told) = (known.principal, known.told);
        let is_offered = || earlier.is_none() && self.offers_passkey(asked, &principal);
        let told = told.or_else(|| is_offered().then_some(OFFER));
        let earlier = earlier.or_else(|| self.proved_earlier(&principal));
        // An interrupted login is a new one for the service, but its credentials are as old as they are.
        let is_own_login = earlier.is_none();
        let earlier = earlier.or(known.authenticated_at.map(without_session));
        self.bind_own_factor(&principal);
        let target = asked.target.as_ref();
        let lifetimes = target.map(|target| target.registered.lifetimes);
        let start = NewSession {
            principal,
            handler,
            start: known.start,
            is_account_checked: known.is_account_checked,
            remember_me: wishes.remember_me,
            lifetimes: lifetimes.unwrap_or_default(),
            earlier,
        };
        // Whoever has set up a factor on the way typed the password for this application, too.
        let is_new = is_own_login || self.is_first_visit(target).await;
        let asks = match target {
            Some(target) => {
                let (person, now) = (&start.principal, self.sso.tickets.now());
                self.not_allowed(target, person, now).await.is_some()
            }
            None => false,
        };
        let at = target.filter(|_| told.is_none() && !asks && is_new == earlier.is_none());
        let at = at.map(Target::destination);
        let CreatedSession { session, ticket } =
            match self.continue_or_start(asked, start, at).await {
                Ok(begun) => begun,
                Err(denial) => return self.deny(asked, &denial),
            };
        let may_wait = |target: &Target| {
            !asked.flow.renew && accepts_session(self, &session, &target.registered)
        };
        let told = told.filter(|_| target.is_none_or(may_wait));
        let mut response = match (target, told) {
            (Some(_), Some(PageBefore::Password(notice))) => {
                let can_change = self.sso.authn.changes_passwords(handler);
                self.tell_of_expiry(asked, notice, can_change)
            }
            (_, Some(PageBefore::Factor(notice))) => self.tell_of_factor(asked, notice),
            (Some(target), _) if asks => self.to_question(asked, target),
            (Some(target), _) => {
                let request = ServiceTicketRequest {
                    to: target.destination(),
                    session: &session,
                    from_new_login: is_new,
                    resumed: None,
                };
                self.grant_by_login(asked, target, request, ticket).await
            }
            (None, _) => self.show_signed_in(&session),
        };
        let new_login = match target.filter(|_| (told.is_some() || asks) && is_new) {
            Some(target) => self.keep_new_login(&session, target),
            None => self.forget_new_login(),
        };
        set_cookie(&mut response, new_login);
        set_cookie(&mut response, self.session_cookie(&session, None));
        set_cookie(&mut response, self.warn_cookie(wishes.warn, &session));
        set_cookie(&mut response, self.remember_way(&session.tgt.principal));
        response
    }

    fn bind_own_factor(&self, user: &User) {
        if let Some(factors) = &self.sso.factors
            && user.login.has_local_factor()
        {
            self.bind(factors, user);
        }
    }

    fn show_signed_in(&self, session: &Session) -> Response {
        let username = session.tgt.principal.name.to_string();
        self.page(
            StatusCode::OK,
            &Page::SignedIn { username },
            &Needs::default(),
        )
    }

    /// The sign-in at another provider with which a session goes on, unless the person has proved there just now who they are.
    fn proved_earlier(&self, person: &User) -> Option<Earlier> {
        let noted = person.login.upstream().filter(|noted| !noted.is_fresh)?;
        let tickets = &self.sso.tickets;
        let ago = noted
            .proved_at
            .map_or(0, |date| tickets.date_now().saturating_sub(date));
        Some(Earlier {
            authenticated_at: tickets.now().saturating_sub(ago),
            hard_expiry: u64::MAX,
        })
    }

    /// Goes on with the browser's session if the same user signed in again and the session is not near its end, so that
    /// signing out still reaches every application. Otherwise starts a new session, which replaces the old one. It
    /// always starts a new one if fresh credentials were required, because the session holds the time at which they
    /// were given, and if the cookie is bound to another address or browser.
    async fn continue_or_start(
        &self,
        asked: &LoginRequest,
        mut start: NewSession,
        at: Option<Destination<'_>>,
    ) -> Result<CreatedSession, Denial> {
        let tickets = &self.sso.tickets;
        let presented = self.presented();
        let (present, can_continue) = self.replaceable(&presented, &start.principal).await.unzip();
        let same_user = present
            .as_ref()
            .filter(|old| old.tgt.principal.is_same_account(&start.principal));
        let family = same_user.and_then(|old| self.family_to_join(old, &start.principal));
        let is_successor = same_user.is_some_and(|old| old.tgt.principal.login.family.is_some());
        start.principal.login.family = family.clone().filter(|_| is_successor);
        let remember_me = tickets.policy().of_session(start.remember_me).1;
        let target = asked.target.as_ref();
        let enough = |session| {
            target.is_none_or(|target| accepts_session(self, session, &target.registered))
        };
        if let Some(session) = &present
            && can_continue == Some(true)
            && !asked.flow.renew
            && enough(session)
            && session.tgt.principal == start.principal
            && session.tgt.remember_me == remember_me
            && session.is_young(tickets.now())
            && !(start.principal.login.has_verified_factor()
                && tickets.now() > session.created + FRESH_MS)
        {
            return Ok(CreatedSession {
                session: session.clone(),
                ticket: None,
            });
        }
        start.principal.login.family = family;
        let begun = create_session(self, start, present.as_ref(), at).await?;
        if let Some(old) = present {
            self.replace(old, &begun.session).await;
        }
        Ok(begun)
    }

    /// The session that a new one replaces, and whether the login could go on with it. If its cookie is bound to another
    /// address or browser, only the same user can replace it. Otherwise their old session would count against their limit.
    async fn replaceable(&self, presented: &Presented, user: &User) -> Option<(Session, bool)> {
        let is_bound_here = matches!(presented, Presented::Session { .. });
        let (old, is_live) = match gate::look_up(self, presented.held()?).await {
            Found::Live(old) => (*old, true),
            Found::Idle(old) => (*old, false),
            Found::Gone | Found::Unplaced | Found::Undecided => return None,
        };
        (is_bound_here || old.tgt.principal.is_same_account(user))
            .then_some((old, is_live && is_bound_here))
    }

    /// The family by which the tokens of `old` live on in the next session of its user.
    fn family_to_join(&self, old: &Session, user: &User) -> Option<String> {
        let before = &old.tgt.principal.login;
        // *Security*: with the password alone, they would escape the help desk's revocation of the bypass code.
        let may_pass = before.bypass_code_end().is_none() || user.login.has_verified_factor();
        (may_pass && self.sso.tickets.is_read_by_all(gate::KNOWN_AS))
            .then(|| before.family_alias(old.key()))
    }

    /// Ends the browser's old session. If it belongs to the same user, the new session takes over its applications, and
    /// they get a logout request when that one ends. Otherwise they get it now.
    async fn replace(&self, old: Session, new: &Session) {
        let tickets = &self.sso.tickets;
        let is_same_person = old.tgt.principal.is_same_account(&new.tgt.principal);
        let (mut visited, missing) = match tickets.replace_session(&old.id).await {
            Ok(replaced) => replaced,
            Err(error) => {
                // Log reference: tickets/session-limit | The node is temporarily unable to serve | None, or run
                // `castor sessions end --user NAME`
                tracing::warn!(%error, "a replaced session could not be ended; it will expire");
                return;
            }
        };
        let owner = &old.tgt.principal.name;
        let what = format!("{} replaced by a newer session", old.id.masked());
        self.audit(
            Action::TicketGrantingTicketDestroyed,
            Some(owner.as_str()),
            what,
        );
        if is_same_person {
            for (key, used) in &mut visited {
                let service = self.sso.services.of_visit(*key, used);
                if service.is_some_and(|service| service.saml.is_some() || service.oidc.is_some()) {
                    keep_begin(used, &old.key());
                }
            }
            if let Err(error) = tickets.adopt(&old, new, visited).await {
                // Log reference: tickets/slo-peer
                tracing::warn!(%error, "signing out will not reach all applications");
            }
            return;
        }
        self.sso.slo.tell(SessionEnd {
            visited,
            partial: missing > 0,
            principal: Some(old.tgt.principal.clone()),
            ..self.session_end(&old.id, Reason::Replaced)
        });
    }

    /// Shows a notice after the sign-in that the password expires soon. Not for an application that requires fresh
    /// credentials, because the user would have to type them again.
    fn tell_of_expiry(
        &self,
        asked: &LoginRequest,
        notice: ExpiryWarning,
        can_change: bool,
    ) -> Response {
        let Some(execution) = self.sealed(&asked.flow) else {
            return self.error(ErrorKind::Request);
        };
        let page = ExpiringPage {
            execution,
            action: self.action(&asked.flow),
            end: end_of(notice),
            can_change,
            help: self.help_with(Some(Failure::Account(AccountState::PasswordExpired))),
        };
        let needs = Needs {
            leads_anywhere: asked.target.is_some(),
            ..Needs::default()
        };
        let cookie = self.proof(&page.execution, None);
        let mut response = self.page(StatusCode::OK, &Page::Expiring(Box::new(page)), &needs);
        set_cookie(&mut response, cookie);
        response
    }

    /// Says something about the second factor of a user.
    pub(super) fn tell_of_factor(&self, asked: &LoginRequest, notice: FactorNotice) -> Response {
        let Some(execution) = self.sealed(&asked.flow) else {
            return self.error(ErrorKind::Request);
        };
        let page = FactorNoticePage {
            execution,
            action: self.action(&asked.flow),
            notice,
            help: self.factor_help(),
        };
        let needs = Needs {
            leads_anywhere: asked.target.is_some(),
            ..Needs::default()
        };
        let cookie = self.proof(&page.execution, None);
        let mut response = self.page(notice.status(), &Page::FactorNotice(Box::new(page)), &needs);
        set_cookie(&mut response, cookie);
        set_cookie(
            &mut response,
            Self::note_offer().filter(|_| matches!(notice, FactorNotice::Passkey)),
        );
        response
    }

    /// The page of the institution about second factors.
    pub(super) fn factor_help(&self) -> Option<String> {
        let config = self.sso.config.load();
        let link = config.web.help.factor.as_ref();
        link.map(|link| link.0.clone())
    }
}

/// An earlier authentication that no session limits.
fn without_session(authenticated_at: WallMs) -> Earlier {
    Earlier {
        authenticated_at,
        hard_expiry: u64::MAX,
    }
}

fn end_of(notice: ExpiryWarning) -> PasswordEnd {
    match notice {
        ExpiryWarning::ExpiresIn(0) => PasswordEnd::Over,
        ExpiryWarning::ExpiresIn(seconds) => {
            PasswordEnd::Days(seconds.div_ceil(24 * 60 * 60).max(1))
        }
        ExpiryWarning::GraceLogins(times) => PasswordEnd::Times(times),
    }
}
