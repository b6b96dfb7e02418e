//! Prompts for a second factor after the password, before a session is created.
//!
//! In a step-up, a user who already has a session is prompted only for the factor. The new session
//! keeps the authentication time of the old one, because the password was not entered again.

use axum::response::Response;
use http::StatusCode;

use super::LoginRequest;
use super::attempt::{PendingMfa, attempt_cookie};
use super::complete::{AuthenticatedLogin, Interstitial, LoginOptions};
use super::duo::DuoLogin;
use crate::factors::MfaRecord;
use crate::factors::kinds::{self, FactorContext};
use crate::factors::metrics::MfaPromptOutcome;
use crate::factors::record::MAX_LOGIN_AGE_MS;
use crate::sign_in::gate::factor_time;
use crate::sign_in::request::{RequestContext, set_cookie};
use castor_audit::{AuditAction, RefusalDetails, RefusalReason};
use castor_cluster::tickets::Session;
use castor_services::factors::Factor;
use castor_user::FactorProof;
use castor_util::boxed;
use castor_web::client_ip;
use castor_web::cookies;
use castor_web::headers::CspOptions;
use castor_web::pages::{
    ErrorPageKind, FactorFailure, FactorField, FactorNotice, FactorPage, FactorView,
    NewRecoveryCodes, Page,
};

impl RequestContext<'_> {
    /// Continues a login after the first factor. An MFA prompt takes the place of a password expiry
    /// warning.
    pub(super) async fn continue_after_first_factor(
        &self,
        request: &LoginRequest,
        auth: AuthenticatedLogin,
    ) -> Response {
        match self.require_second_factor(request, auth).await {
            Ok(auth) => self.complete_login(request, auth).await,
            Err(page) => *page,
        }
    }

    /// Returns the login if it may proceed, or else the response that prompts for a second factor
    /// or refuses.
    pub(super) async fn require_second_factor(
        &self,
        request: &LoginRequest,
        mut auth: AuthenticatedLogin,
    ) -> Result<AuthenticatedLogin, Box<Response>> {
        self.mark_exemption(&mut auth.principal);
        let target = request.target.as_ref();
        let service = target.map(|target| &*target.service);
        // The user may have been renamed since enrollment.
        let ownership = self.mfa_ownership(&auth.principal, auth.handler).await;
        let required = self.required_factors(service, &auth.principal, ownership);
        let user_name = &auth.principal.name;
        if required.is_empty() {
            let reminder = self.days_until_mfa_required(&auth.principal).map(|days| {
                let can_set_up = self.may_enroll();
                Interstitial::Factor(FactorNotice::RequiredSoon { days, can_set_up })
            });
            auth.interstitial = auth
                .interstitial
                .or(reminder.filter(|_| auth.earlier.is_none()));
            return Ok(auth);
        }
        self.require_ownership(request, user_name.as_str(), ownership)?;
        let (_, record) = self.load_mfa_record(user_name)?;
        let policy = service.map(|service| &service.factors);
        if policy.is_none_or(|policy| !policy.ignore_trusted_browser)
            && let Some(factor) = self.trusted_browser_factor(&record, &required)
        {
            auth.principal
                .login
                .set_factor(&factor, FactorProof::TrustedBrowser);
            self.count_mfa_prompt(MfaPromptOutcome::TrustedBrowser);
            return Ok(auth);
        }
        Err(Box::new(
            self.start_mfa(request, auth, &record, required).await,
        ))
    }

    /// Prompts for the second factor that an existing session lacks.
    #[boxed]
    pub(super) async fn step_up(&self, request: &LoginRequest, session: &Session) -> Response {
        match self.login_from_session(session) {
            // A trusted browser needs no prompt.
            Some(auth) => self.continue_after_first_factor(request, auth).await,
            None => self.render_login_form(request, None, ""),
        }
    }

    /// Starts the enrollment for a user who has just logged in without a second factor.
    pub(super) async fn start_enrollment(&self, request: &LoginRequest) -> Response {
        let session = self.live_session().await;
        let Some(auth) = session.and_then(|session| self.login_from_session(&session)) else {
            return self.render_login_form(request, None, "");
        };
        let ownership = self.mfa_ownership(&auth.principal, auth.handler).await;
        if let Err(refusal) =
            self.require_ownership(request, auth.principal.name.as_str(), ownership)
        {
            return *refusal;
        }
        match self.load_mfa_record(&auth.principal.name) {
            Ok((_, record)) => {
                let required = Factor::BUILT_IN.to_vec();
                self.start_mfa(request, auth, &record, required).await
            }
            Err(refusal) => *refusal,
        }
    }

    /// Derives a step-up login from a session. Returns `None` if the user has no factor and the
    /// password was not entered recently, so that an unattended browser cannot be used to enroll
    /// one. With Duo, the login page offers no such enrollment anyway.
    pub(super) fn login_from_session(&self, session: &Session) -> Option<AuthenticatedLogin> {
        let tgt = &session.tgt;
        let age = self
            .sso
            .tickets
            .now()
            .saturating_sub(tgt.authentication_time().unwrap_or(0));
        if age > MAX_LOGIN_AGE_MS && !self.has_duo() && !self.is_mfa_protected(&tgt.principal.name)
        {
            return None;
        }
        let mut principal = self.principal_for_request(&tgt.principal).into_owned();
        principal.login.set_factor_time(factor_time(session));
        let options = LoginOptions {
            remember_me: tgt.remember_me,
            warn: cookies::has_warn_cookie(self.headers),
        };
        Some(AuthenticatedLogin {
            is_account_checked: false,
            earlier: Some(session.to_previous()),
            ..self.start_login(
                principal,
                self.sso.authn.find_handler_name(&tgt.handler)?,
                options,
            )
        })
    }

    /// Prompts for one of the `required` factors, or starts an enrollment if the user has none.
    async fn start_mfa(
        &self,
        request: &LoginRequest,
        auth: AuthenticatedLogin,
        record: &MfaRecord,
        mut required: Vec<Factor>,
    ) -> Response {
        let config = self.sso.config.load_full();
        let is_only_duo = required == [Factor::Duo];
        required.retain(|factor| match factor {
            Factor::Duo => request.duo_policy().is_configured(&config.factors.duo),
            built_in => kinds::for_factor(*built_in).is_available(&config),
        });
        if required.is_empty() && is_only_duo {
            return self.refuse_without_duo(request, auth.principal.name.as_str());
        }
        if required.is_empty() {
            tracing::error!(
                "a service requires a second factor that cannot be used here; security keys need \
                 http.public_url"
            );
            return self.error(ErrorPageKind::Internal);
        }
        let binding = self.attempt_cookie_value();
        let earlier = auth.earlier;
        let mut pending = PendingMfa::new(auth, &required, &binding, record);
        pending.deadline = Some(self.sso.tickets.now() + pending.lifetime_ms(record));
        if pending.accepts(Factor::Duo) && !record.can_satisfy(&required) {
            self.count_mfa_prompt(MfaPromptOutcome::Prompted);
            let login = DuoLogin {
                request,
                pending,
                record,
                earlier,
            };
            let mut response = Box::pin(self.redirect_to_duo(login)).await;
            set_cookie(&mut response, attempt_cookie(&binding));
            return response;
        }
        let enrolled = record.factors();
        if !enrolled.iter().any(|factor| required.contains(factor)) {
            // *Security*: enrolling with only the password would bypass Duo. The account page
            // requires Duo before enrollment.
            if !enrolled.is_empty() || (self.has_duo() && record.enrollment_code.is_none()) {
                return self.refuse_without_factor(
                    request,
                    pending.user.name.as_str(),
                    FactorNotice::OtherKind,
                );
            }
            if record.enrollment_code.is_none() {
                if !self.may_enroll() {
                    return self.refuse_without_factor(
                        request,
                        pending.user.name.as_str(),
                        FactorNotice::EnrollmentNotAllowed,
                    );
                }
                pending.setup =
                    Some(self.derive_enrollment_secrets(&binding, &pending.user.name, record));
            }
        }
        self.count_mfa_prompt(match pending.setup {
            Some(_) => MfaPromptOutcome::Enrollment,
            None => MfaPromptOutcome::Prompted,
        });
        let mut response = self.render_mfa_prompt(request, pending, record, None).await;
        set_cookie(&mut response, attempt_cookie(&binding));
        response
    }

    fn count_mfa_prompt(&self, outcome: MfaPromptOutcome) {
        if let Some(factors) = &self.sso.factors {
            factors.count_prompt(outcome);
        }
    }

    /// Returns whether the user's session is sufficient without the factor that is being enrolled.
    fn can_skip_enrollment(&self, request: &LoginRequest, pending: &PendingMfa) -> bool {
        let target = request.target.as_ref();
        let user = pending.user.clone();
        let missing = || self.missing_factors(target.map(|target| &*target.service), &user);
        pending.is_step_up && pending.setup.is_some() && missing().is_empty()
    }

    pub(super) fn refuse_without_factor(
        &self,
        request: &LoginRequest,
        user_name: &str,
        notice: FactorNotice,
    ) -> Response {
        let details = RefusalDetails::new(RefusalReason::NoFactor, request.service_address());
        let message = "has no second factor that counts here, and cannot set one up from here";
        self.audit_refusal(
            AuditAction::SecondFactorFailed,
            Some(user_name),
            message,
            details,
        );
        self.count_mfa_prompt(MfaPromptOutcome::Blocked);
        self.render_factor_notice(request, notice)
    }

    /// Refuses a login to a service that accepts only Duo when Duo is not configured.
    fn refuse_without_duo(&self, request: &LoginRequest, user_name: &str) -> Response {
        let message =
            "a service accepts only Duo, and [factors.duo] is not set up, or has another id";
        tracing::error!("{message}; `castor doctor` names the service");
        let details = RefusalDetails::new(RefusalReason::DuoMissing, request.service_address());
        self.audit_refusal(
            AuditAction::SecondFactorFailed,
            Some(user_name),
            message,
            details,
        );
        self.count_mfa_prompt(MfaPromptOutcome::Blocked);
        self.render_factor_notice(request, FactorNotice::NoDuo)
    }

    /// Returns for how many days a browser can be trusted, or `None` if that is not allowed for
    /// this service.
    fn trusted_browser_days(&self, request: &LoginRequest) -> Option<u64> {
        let target = request.target.as_ref();
        let is_allowed = target.is_none_or(|target| !target.service.factors.ignore_trusted_browser);
        let lifetime_ms = self.sso.config.load().factors.remember.as_millis();
        let days = lifetime_ms / (24 * 3_600_000);
        (days > 0 && is_allowed).then_some(days)
    }

    /// Stores the pending login and renders the MFA page.
    pub(super) async fn render_mfa_prompt(
        &self,
        request: &LoginRequest,
        mut pending: PendingMfa,
        record: &MfaRecord,
        failure: Option<(FactorFailure, FactorField)>,
    ) -> Response {
        let target = request.target.as_ref();
        pending.witness = if failure.is_none() && self.can_seal_attempt(&pending, record) {
            self.renew_witness().await
        } else {
            None
        };
        pending.is_sealed = pending.witness.is_some();
        pending.challenge = hex::encode(self.sso.rng.bytes::<32>());
        if pending.setup.is_some() {
            pending.handle = hex::encode(self.sso.rng.bytes::<32>());
        }
        let views = self.factor_views(&pending, record);
        let can_skip = self.can_skip_enrollment(request, &pending);
        let (username, setup) = (pending.user.name.clone(), pending.setup.clone());
        let attempt = match self.store_mfa_attempt(&pending).await {
            Ok(attempt) => attempt,
            Err(error) => return self.render_ticket_error(error),
        };
        let Some(execution) = self.seal_flow(&request.flow) else {
            return self.error(ErrorPageKind::BadRequest);
        };
        let page = FactorPage {
            execution,
            action: self.form_action(&request.flow),
            attempt,
            username: username.into(),
            service: target.map(|target| target.service.name.clone()),
            views,
            // Recovery codes replace TOTP codes, so they are offered only where TOTP is accepted.
            recovery: pending.accepts(Factor::Totp)
                && setup.is_none()
                && !record.recovery.is_empty(),
            has_bypass_code: pending.accepts(Factor::Totp)
                && setup.is_none()
                && self.has_bypass_code(record),
            needs_enrollment_code: setup.is_none() && record.enrollment_code.is_some(),
            enrollment_code_expired: record.is_enrollment_code_expired(self.sso.tickets.date_now()),
            remember_days: self.trusted_browser_days(request),
            setup: setup.map(|(_, recovery)| NewRecoveryCodes(recovery)),
            can_skip,
            help: self.mfa_help_link(),
            failure: failure.map(|(failure, _)| failure),
            failed_field: failure.map(|(_, field)| field).unwrap_or_default(),
        };
        let status = match failure {
            None => StatusCode::OK,
            Some((FactorFailure::Duo(failure), _)) => failure.status(),
            Some((FactorFailure::Throttled(_), _)) => StatusCode::TOO_MANY_REQUESTS,
            Some(_) => StatusCode::UNAUTHORIZED,
        };
        let needs = CspOptions {
            any_form_action: request.target.is_some(),
            script: true,
            ..CspOptions::default()
        };
        let cookie = self.origin_proof_cookie(&page.execution, None);
        let mut response = self.page(status, &Page::Factor(Box::new(page)), &needs);
        set_cookie(&mut response, cookie);
        response
    }

    fn has_bypass_code(&self, record: &MfaRecord) -> bool {
        let factors = self.sso.factors.as_ref();
        factors.is_some_and(|factors| factors.active_bypass_code(record).is_some())
    }

    /// Returns the template values for each factor. They are empty unless the factor is accepted
    /// and the user can verify or enroll it.
    fn factor_views(
        &self,
        pending: &PendingMfa,
        record: &MfaRecord,
    ) -> Vec<(&'static str, FactorView)> {
        let config = self.sso.config.load();
        let host = client_ip::host(self.headers);
        let context = FactorContext {
            config: &config,
            host: host.as_deref(),
            user: &pending.user.name,
            record,
            seed: &pending.seed(),
        };
        let view = |factor: Factor| {
            let kind = kinds::for_factor(factor);
            let view = match pending.setup {
                _ if !pending.accepts(factor) => None,
                Some(_) => kind.enrollment_view(&context),
                None => kind.challenge_view(&context),
            };
            (
                factor.names().label,
                view.map(FactorView).unwrap_or_default(),
            )
        };
        Factor::ALL.into_iter().map(view).collect()
    }
}
