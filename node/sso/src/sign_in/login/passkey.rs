//! Login with a passkey, which replaces both the password and the second factor.
//!
//! Nothing is stored for a login page: its challenge is derived from its sealed state and the time.
//! An assertion consumes the challenge in the whole cluster. Other nodes and the directory are
//! contacted only after the signature is verified.

use axum::response::Response;
use castor_factors::webauthn::{Challenge, CredentialUse, VerifiedCredential, WebauthnAssertion};
use castor_services::factors::Factor;
use http::HeaderValue;

use super::LoginRequest;
use super::challenge::ChallengeParams;
use super::complete::{AuthenticatedLogin, Interstitial, LoginOptions};
use super::upstream::MethodSelection;
use crate::factors::kinds::key::relying_party;
use crate::factors::{CodeVerification, MfaManager, MfaRecord, quorum_override};
use crate::sign_in::credentials::{account_state, audit_reason};
use crate::sign_in::gate::{fit_into_session, is_site, to_principal};
use crate::sign_in::request::{RequestContext, set_retry_after};
use castor_audit::{AuditAction, RefusalDetails, RefusalReason};
use castor_authn::{AccountCheck, ActiveAccount, AuthnRejection, Throttled};
use castor_cluster::tickets::{AcceptorSet, MAX_VALUE_LIFETIME_MS, SingleUseOutcome};
use castor_services::rules::is_listed_or_wildcard;
use castor_user::{FactorProof, LoginMethod, User, UserName};
use castor_web::cookies;
use castor_web::pages::{LoginFailure, PasskeyFailure, PasskeyPrompt};

/// The feature that a node advertises if it supports passkeys.
pub(in crate::sign_in) const PASSKEYS_FEATURE: &str = "passkeys";
/// How far the clock of the node that rendered the page may be ahead.
const MAX_CLOCK_SKEW_MS: u64 = 60_000;
/// Suppresses further passkey offers in this browser until it expires.
const OFFERED_COOKIE_NAME: &str = "__Host-CASOFFERED";
const OFFERED_COOKIE: HeaderValue = HeaderValue::from_static(
    "__Host-CASOFFERED=true; Path=/; Secure; HttpOnly; SameSite=Lax; Max-Age=2592000",
);

/// The form fields of a passkey login.
pub(super) struct PasskeyForm {
    /// The page's [`Issued`], a dot, and the WebAuthn response.
    pub(super) text: String,
    pub(super) execution: String,
}

/// The reason why a passkey login failed.
struct PasskeyDenial {
    failure: LoginFailure,
    reason: RefusalReason,
    message: String,
    /// Known only after the signature is verified.
    user: Option<String>,
}

impl PasskeyDenial {
    fn new(failure: LoginFailure, reason: RefusalReason, message: impl ToString) -> Self {
        Self {
            failure,
            reason,
            message: format!("passkey: {}", message.to_string()),
            user: None,
        }
    }

    /// Displays the same error for a key that is unknown, was removed, or belongs to a deleted
    /// account.
    fn unknown(message: &str) -> Self {
        Self::new(
            LoginFailure::Passkey(PasskeyFailure::Unknown),
            RefusalReason::WrongPasskey,
            message,
        )
    }

    fn unavailable(message: impl ToString) -> Self {
        Self::new(
            LoginFailure::Passkey(PasskeyFailure::Unavailable),
            RefusalReason::Unavailable,
            message,
        )
    }

    fn password_required(reason: RefusalReason, message: &str) -> Self {
        Self::new(
            LoginFailure::Passkey(PasskeyFailure::PasswordRequired),
            reason,
            message,
        )
    }
}

impl RequestContext<'_> {
    /// Requires support on all nodes, because an older node would drop the passkey flag from
    /// records.
    fn passkeys_enabled(&self) -> bool {
        self.sso.config.load().passkeys.is_enabled()
            && self.sso.factors.is_some()
            && self.sso.tickets.all_support_format(PASSKEYS_FEATURE)
    }

    /// Returns whether the user may log in with a passkey. Users without a local account have to
    /// use their external IdP.
    pub fn allows_passkey(&self, user: &User) -> bool {
        let has_account = user
            .login
            .upstream()
            .is_none_or(|upstream| upstream.has_account);
        self.passkeys_enabled()
            && has_account
            && is_listed_or_wildcard(&self.sso.config.load().passkeys.allowed, user).is_certain()
    }

    /// Returns whether the request comes from a network of shared computers.
    pub fn is_on_shared_computer(&self) -> bool {
        self.is_from_network(&self.sso.config.load().passkeys.shared_networks)
    }

    fn accepts_passkey(&self, request: &LoginRequest) -> bool {
        let mut services = request.target.iter().map(|target| &target.service);
        self.passkeys_enabled()
            && request.accepts_login_method(None)
            && services.all(|service| !service.handlers.requires_password)
    }

    /// Returns the template values for the passkey prompt on the login page.
    pub(super) fn passkey_view(
        &self,
        request: &LoginRequest,
        execution: &str,
        failure: Option<LoginFailure>,
    ) -> Option<PasskeyPrompt> {
        if !self.accepts_passkey(request) || request.selection == MethodSelection::WithPassword {
            return None;
        }
        // A reauthentication offers only the current user's passkeys. Any other user has to enter a
        // password.
        let mut credentials = Vec::new();
        if let Some((user, factors)) = request.user.as_ref().zip(self.sso.factors.as_ref()) {
            let keys = factors.load_record(user).ok()?.keys.into_iter();
            credentials.extend(keys.filter(|key| key.is_passkey).map(|key| key.credential));
            credentials.first()?;
        }
        let party = relying_party(&self.sso.config.load())?;
        let params = ChallengeParams::now(&self.sso.tickets);
        Some(PasskeyPrompt {
            options: party.request_options(
                &credentials,
                CredentialUse::Passkey,
                &params.challenge(execution),
            ),
            challenge_params: params.encode(),
            autofills: credentials.is_empty() && !matches!(failure, Some(LoginFailure::Passkey(_))),
        })
    }

    /// Handles the form of a passkey login.
    pub(super) async fn accept_passkey(
        &self,
        request: &LoginRequest,
        form: &PasskeyForm,
        options: LoginOptions,
    ) -> Response {
        let factors = self.sso.factors.as_ref();
        let Some(factors) = factors.filter(|_| self.accepts_passkey(request)) else {
            return self.render_login_form(
                request,
                Some(LoginFailure::Passkey(PasskeyFailure::PasswordRequired)),
                "",
            );
        };
        self.audit(AuditAction::AuthenticationEventTriggered, None, "passkey");
        let denial = match self.authenticate_passkey(factors, form).await {
            Ok(account) => {
                factors.count_passkey(CodeVerification::Valid);
                return self.complete_passkey_login(request, account, options).await;
            }
            Err(denial) => denial,
        };
        factors.count_passkey(match denial.failure {
            LoginFailure::Passkey(PasskeyFailure::Unavailable) => CodeVerification::Unavailable,
            LoginFailure::Throttled { seconds } => CodeVerification::Throttled(seconds),
            _ => CodeVerification::Invalid,
        });
        let details = RefusalDetails::new(denial.reason, request.service_address())
            .with_detail(&denial.message);
        self.audit_refusal(
            AuditAction::AuthenticationFailed,
            denial.user.as_deref(),
            denial.message,
            details,
        );
        if denial.failure == LoginFailure::Expired
            && let Some(response) = self
                .reuse_concurrent_session(request, denial.user.as_deref().unwrap_or_default())
                .await
        {
            return response;
        }
        let mut response = self.render_login_form(request, Some(denial.failure), "");
        if let LoginFailure::Throttled { seconds } = denial.failure {
            set_retry_after(&mut response, seconds);
        }
        response
    }

    async fn authenticate_passkey(
        &self,
        factors: &MfaManager,
        form: &PasskeyForm,
    ) -> Result<ActiveAccount, PasskeyDenial> {
        let parts = form.text.split_once('.');
        let parsed = parts.and_then(|(params, text)| {
            Some((
                ChallengeParams::decode(params)?,
                WebauthnAssertion::parse(text).ok()?,
            ))
        });
        let (params, assertion) =
            parsed.ok_or_else(|| PasskeyDenial::unknown("the WebAuthn response cannot be read"))?;
        let issued_at = params.issued_at;
        let expiry = issued_at.saturating_add(MAX_VALUE_LIFETIME_MS);
        // The client controls the time. A future one would keep the claim in memory for longer.
        let now = self.sso.tickets.date_now();
        if now >= expiry || issued_at > now + MAX_CLOCK_SKEW_MS {
            return Err(PasskeyDenial::new(
                LoginFailure::Expired,
                RefusalReason::WrongPasskey,
                "the page is more than an hour old",
            ));
        }
        let challenge = params.challenge(&form.execution);
        let (record, proof) = self
            .verify_passkey_assertion(factors, &assertion, &challenge)
            .await?;
        let user = record.user;
        let authenticate = async {
            let (record, is_without_quorum) = self
                .consume_challenge(factors, &user, params, &challenge)
                .await?;
            let account = self.check_passkey_owner(factors, record, proof).await?;
            if is_without_quorum {
                factors.quorum_override().count_accepted(&user);
                self.audit(
                    AuditAction::AcceptedWithoutQuorum,
                    Some(user.as_str()),
                    quorum_override::AUDIT_NOTE,
                );
            }
            Ok(account)
        };
        authenticate.await.map_err(|denial| PasskeyDenial {
            user: Some(user.to_string()),
            ..denial
        })
    }

    /// Consumes the challenge. Returns the user's record as read from the quorum, and whether this
    /// node had to do without one.
    async fn consume_challenge(
        &self,
        factors: &MfaManager,
        user: &UserName,
        params: ChallengeParams,
        challenge: &Challenge,
    ) -> Result<(MfaRecord, bool), PasskeyDenial> {
        let current = factors
            .quorum_override()
            .deciders_for_challenge(params.issued_at);
        let (deciders, is_without_quorum) = match (params.deciders, current) {
            // The quorum was lost after the page was shown.
            (AcceptorSet::Voters, reachable @ AcceptorSet::Members(_)) => (reachable, true),
            (original, _) => (original, false),
        };
        let span = (
            params.issued_at,
            params.issued_at.saturating_add(MAX_VALUE_LIFETIME_MS),
        );
        let claim =
            self.sso
                .tickets
                .use_value_once(challenge, span, &self.client.request_id, &deciders);
        let (claim, record) = tokio::join!(claim, factors.load_from_quorum(user));
        match (claim, record) {
            (SingleUseOutcome::Rejected, _) => Err(PasskeyDenial::new(
                LoginFailure::Expired,
                RefusalReason::WrongPasskey,
                "the page was used before",
            )),
            (SingleUseOutcome::Undecided, _) => Err(PasskeyDenial::unavailable(
                "no quorum: most of the nodes do not respond, or started after the page was \
                 loaded",
            )),
            (SingleUseOutcome::Accepted, Ok(record)) => Ok((record, is_without_quorum)),
            (SingleUseOutcome::Accepted, Err(_)) if factors.quorum_override().is_allowed() => Ok((
                factors
                    .load_record(user)
                    .map_err(PasskeyDenial::unavailable)?,
                true,
            )),
            (SingleUseOutcome::Accepted, Err(error)) => Err(PasskeyDenial::unavailable(error)),
        }
    }

    /// Verifies the assertion and returns the record with its key. Failures are throttled by
    /// address and never by user name, because there is nothing to guess.
    async fn verify_passkey_assertion(
        &self,
        factors: &MfaManager,
        assertion: &WebauthnAssertion,
        challenge: &Challenge,
    ) -> Result<(MfaRecord, VerifiedCredential), PasskeyDenial> {
        let key = format!("passkey {}", blake3::hash(assertion.id().as_bytes()));
        let attempt = self
            .sso
            .throttle
            .begin_login_attempt(&key, self.client.client.address);
        let attempt = attempt.map_err(|Throttled { seconds, .. }| {
            PasskeyDenial::new(
                LoginFailure::Throttled { seconds },
                RefusalReason::Throttled,
                "too many failures from this address",
            )
        })?;
        let record = match assertion.user_handle() {
            Some(handle) => factors.find_by_user_handle(handle).await,
            // A credential that the page listed may omit its user handle.
            None => match self.live_session().await {
                Some(session) => factors.load_record(&session.tgt.principal.name).map(Some),
                None => Ok(None),
            },
        };
        let candidate = record
            .map_err(PasskeyDenial::unavailable)?
            .zip(relying_party(&self.sso.config.load()));
        let verified = candidate.and_then(|(record, party)| {
            let proof = record.verify_passkey(&party, assertion, challenge)?;
            Some((record, proof))
        });
        match verified {
            Some(verified) => Ok(verified),
            None => {
                attempt.record_failure().await;
                Err(PasskeyDenial::unknown(
                    "the key is unknown, or its response is invalid",
                ))
            }
        }
    }

    /// Returns the account that owns the key, if it may currently log in with it.
    async fn check_passkey_owner(
        &self,
        factors: &MfaManager,
        record: MfaRecord,
        proof: VerifiedCredential,
    ) -> Result<ActiveAccount, PasskeyDenial> {
        let mut keys = record.keys.iter();
        let key = keys.find(|key| key.credential.id == proof.credential.id);
        let key = key.ok_or_else(|| PasskeyDenial::unknown("the key was removed"))?;
        if !key.is_passkey {
            let failure = LoginFailure::Passkey(PasskeyFailure::SecondFactorOnly);
            let message = "the key is only a second factor";
            return Err(PasskeyDenial::new(
                failure,
                RefusalReason::PasswordRequired,
                message,
            ));
        }
        let admission = self.sso.authn.check_by_id(&record.user, &record.owner);
        let account = match admission.await {
            AccountCheck::Allowed(account) => *account,
            AccountCheck::Denied(AuthnRejection::UnknownUser) => {
                return Err(PasskeyDenial::unknown(
                    "its owner is gone, or has another id",
                ));
            }
            AccountCheck::Denied(rejection) => {
                let failure = LoginFailure::Account(account_state(rejection));
                let (reason, message) = (audit_reason(rejection), rejection.as_str());
                return Err(PasskeyDenial::new(failure, reason, message));
            }
            AccountCheck::Unavailable => {
                return Err(PasskeyDenial::unavailable("a directory does not answer"));
            }
        };
        if !self.allows_passkey(&to_principal(account.clone())) {
            return Err(PasskeyDenial::password_required(
                RefusalReason::PasswordRequired,
                "passkeys.allowed does not include this user",
            ));
        }
        // The help desk may have just reset a stolen account.
        if account.details.must_change {
            return Err(PasskeyDenial::password_required(
                RefusalReason::MustChange,
                "the password must be changed",
            ));
        }
        let is_renamed = account.principal.name != record.user;
        if is_renamed {
            Self::check_not_superseded(factors, &record, &account.principal.name).await?;
        }
        if proof.may_be_cloned {
            let message = "its signature counter has not increased";
            let user_name = Some(account.principal.name.as_str());
            self.audit(AuditAction::SecurityKeyCopied, user_name, message);
        }
        // The record of a renamed user is about to move.
        if !is_renamed {
            factors.record_passkey_use(record, proof);
        }
        Ok(account)
    }

    /// Checks that a renamed user's old record still applies. A reset under the new name also
    /// invalidates it.
    async fn check_not_superseded(
        factors: &MfaManager,
        old: &MfaRecord,
        name: &UserName,
    ) -> Result<(), PasskeyDenial> {
        let new = factors
            .load_from_quorum(name)
            .await
            .map_err(PasskeyDenial::unavailable)?;
        let has_same_owner = new.owner.is_empty() || new.owner == old.owner;
        if new.enrollment_code.is_some() || has_same_owner && new.is_protected() {
            Err(PasskeyDenial::unknown(
                "its owner has other factors under a new name",
            ))
        } else {
            Ok(())
        }
    }

    async fn complete_passkey_login(
        &self,
        request: &LoginRequest,
        account: ActiveAccount,
        options: LoginOptions,
    ) -> Response {
        let (handler, notice) = (account.handler, account.details.expiry_warning);
        let mut principal = to_principal(account);
        fit_into_session(self.sso, &mut principal);
        self.sso.throttle.remember_name(principal.name.as_str());
        let message = format!("{handler}: accepted, by passkey");
        self.audit(
            AuditAction::AuthenticationSuccess,
            Some(principal.name.as_str()),
            message,
        );
        principal.login.method = LoginMethod::Passkey { is_expired: false };
        principal
            .login
            .set_factor(Factor::SecurityKey.id(), FactorProof::Presented);
        let auth = AuthenticatedLogin {
            interstitial: notice.map(Interstitial::Password),
            ..self.start_login(principal, handler, options)
        };
        self.continue_after_first_factor(request, auth).await
    }

    /// Returns whether to offer passkey enrollment after a password login.
    pub(super) fn offers_passkey(&self, request: &LoginRequest, user: &User) -> bool {
        // A script could not respond to the offer.
        let accept = self.headers.get(http::header::ACCEPT);
        let wants_html = accept.is_some_and(|types| types.as_bytes().starts_with(b"text/html"));
        let can_enroll = |record: MfaRecord| {
            !record.has_passkey() && (record.is_protected() || self.may_enroll())
        };
        wants_html
            && self.allows_passkey(user)
            && self.sso.config.load().passkeys.offer
            && user.login.provider().is_none()
            && request
                .target
                .as_ref()
                .is_none_or(|target| !is_site(&target.service))
            && cookies::values(self.headers, OFFERED_COOKIE_NAME)
                .next()
                .is_none()
            && !self.is_on_shared_computer()
            && self
                .sso
                .factors
                .as_ref()
                .is_some_and(|factors| factors.load_record(&user.name).is_ok_and(can_enroll))
    }

    pub(super) fn passkey_offer_cookie() -> Option<HeaderValue> {
        Some(OFFERED_COOKIE)
    }
}
