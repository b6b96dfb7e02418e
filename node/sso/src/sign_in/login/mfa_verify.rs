//! Verifies the second factor of a login.
//!
//! After the password there is only an [`attempt`](super::attempt), which lasts a few minutes and
//! is bound to the browser. Each invalid code replaces it with a new one, and after five the user
//! has to enter the password again. The actual defense against brute force is the [failure
//! count](crate::factors) per user.

use axum::response::Response;

use super::LoginRequest;
use super::attempt::{MAX_FAILURES, PendingMfa, attempt_cookie};
use super::complete::{AuthenticatedLogin, Interstitial, LoginOptions};
use super::duo::DuoLogin;
use crate::factors::kinds::EnrollmentError;
use crate::factors::kinds::{self, FactorContext, FactorResponse};
use crate::factors::{CodeVerification, MfaManager, MfaRecord};
use crate::sign_in::gate::{accepts_session, recheck_account};
use crate::sign_in::refused_factor::{self, SubmittedFactor};
use crate::sign_in::request::{RequestContext, set_cookie};
use castor_audit::{AuditAction, RefusalDetails};
use castor_cluster::tickets::PreviousSession;
use castor_services::factors::{BYPASS_CODE_AUDIT_NAME, Factor};
use castor_user::{FactorProof, UserName};
use castor_web::pages::{ErrorPageKind, FactorField, FactorNotice, LoginFailure};
use castor_web::paths::ACCOUNT;

/// The fields of the MFA form.
#[derive(Default)]
pub(super) struct MfaForm {
    pub(super) attempt: String,
    /// The entered code or the WebAuthn response.
    pub(super) text: zeroize::Zeroizing<String>,
    /// The factor whose field was filled in.
    pub(super) factor: Option<Factor>,
    /// Which of the code fields was used.
    pub(super) field: FactorField,
    pub(super) remember: bool,
}

/// A verified second factor and its effects on the login.
struct VerifiedFactor<'a> {
    factor: Factor,
    /// Set if the browser is to be trusted.
    remember: Option<&'a MfaManager>,
    earlier: Option<PreviousSession>,
    interstitial: Option<Interstitial>,
    /// Set if a bypass code was used in place of the factor.
    bypass_expiry: Option<u64>,
}

impl RequestContext<'_> {
    pub(super) fn load_mfa_record(
        &self,
        user: &UserName,
    ) -> Result<(MfaManager, MfaRecord), Box<Response>> {
        let factors = self.sso.factors.as_ref();
        let loaded = factors.map(|factors| (factors.clone(), factors.load_record(user)));
        match loaded {
            Some((factors, Ok(record))) => Ok((factors, record)),
            Some((_, Err(error))) => {
                tracing::warn!(%error, "a second factor cannot be checked");
                Err(Box::new(self.error(ErrorPageKind::NotReady)))
            }
            None => Err(Box::new(self.error(ErrorPageKind::NotReady))),
        }
    }

    pub(super) async fn accept_mfa_form(&self, request: &LoginRequest, form: MfaForm) -> Response {
        let (browser, mut pending) = match self.take_mfa_attempt(&form.attempt).await {
            Ok(Some(attempt)) => attempt,
            Ok(None) => return self.handle_missing_attempt(request).await,
            Err(error) => return self.render_ticket_error(error),
        };
        // Any earlier Duo state became invalid when its ticket was consumed.
        pending.duo = None;
        let earlier = self.step_up_session(request, &pending).await;
        if pending.is_step_up && earlier.is_none() {
            return self.render_login_form(request, None, "");
        }
        if pending.is_sealed && self.has_completed_mfa(request, &pending).await {
            // A repeated submission. Unlike a ticket, a sealed attempt is not consumed by the first
            // one.
            let reused = self
                .reuse_concurrent_session(request, pending.user.name.as_str())
                .await;
            return reused.unwrap_or_else(|| {
                self.render_login_form(request, Some(LoginFailure::Expired), "")
            });
        }
        let (factors, record) = match self.load_mfa_record(&pending.user.name) {
            Ok(loaded) => loaded,
            Err(refusal) => return *refusal,
        };
        let factor = form.factor.unwrap_or(Factor::Totp);
        if factor == Factor::Duo && pending.accepts(factor) && pending.setup.is_none() {
            let login = DuoLogin {
                request,
                pending,
                record: &record,
                earlier,
            };
            return Box::pin(self.redirect_to_duo(login)).await;
        }
        // Recheck before enrolling a factor or consuming a recovery code.
        let (user, start) = (pending.user.clone(), self.login_start(&pending));
        if let Err(denial) =
            recheck_account(self, &user, &pending.handler, start, earlier.is_some()).await
        {
            return self.render_denial(request, &denial);
        }
        let result = self.verify_factor(&factors, &record, &pending, factor, &form);
        let result = result.await;
        self.notify_code_result(
            &record,
            &pending.user.attributes,
            &form.text,
            result,
            &form.attempt,
        );
        match result {
            CodeVerification::Valid | CodeVerification::BypassCode { .. } => {
                let bypass_expiry = result.bypass_code_expiry();
                let verified = VerifiedFactor {
                    factor,
                    // *Security*: a trusted browser would outlast the bypass code.
                    remember: (form.remember && bypass_expiry.is_none()).then_some(&factors),
                    earlier,
                    interstitial: self.recovery_code_notice(request, &factors, &record, &form),
                    bypass_expiry,
                };
                return self.complete_mfa(request, pending, verified).await;
            }
            CodeVerification::EnrollmentCode => {
                pending.setup =
                    Some(self.derive_enrollment_secrets(&browser, &pending.user.name, &record));
                pending.enrollment_code.clone_from(&record.enrollment_code);
                return self
                    .render_mfa_prompt(request, pending, &record, None)
                    .await;
            }
            _ => {}
        }
        self.reject_factor(request, pending, &factors, &record, &form, result)
            .await
    }

    /// Audits a rejected factor and prompts again.
    async fn reject_factor(
        &self,
        request: &LoginRequest,
        mut pending: PendingMfa,
        factors: &MfaManager,
        record: &MfaRecord,
        form: &MfaForm,
        result: CodeVerification,
    ) -> Response {
        let submitted = SubmittedFactor {
            text: &form.text,
            factor: form.factor.unwrap_or(Factor::Totp),
            field: form.field,
            is_enrollment: pending.setup.is_some(),
        };
        let failure = refused_factor::classify_failure(factors, record, submitted, result);
        let details = RefusalDetails::new(
            refused_factor::audit_reason(failure),
            request.service_address(),
        );
        let message = format!("second factor: {}", failure.audit_text());
        self.audit_refusal(
            AuditAction::SecondFactorFailed,
            Some(pending.user.name.as_str()),
            message,
            details,
        );
        // The other results do not mean that the code was incorrect.
        if matches!(
            result,
            CodeVerification::Invalid | CodeVerification::ClockSkew(_)
        ) {
            pending.tries += 1;
        }
        if pending.tries >= MAX_FAILURES {
            return self.render_login_form(
                request,
                Some(LoginFailure::Factor),
                pending.user.name.as_str(),
            );
        }
        self.render_mfa_prompt(request, pending, record, Some((failure, form.field)))
            .await
    }

    /// Returns whether the browser already has a session of this user that meets the MFA
    /// requirement.
    pub(super) async fn has_completed_mfa(
        &self,
        request: &LoginRequest,
        pending: &PendingMfa,
    ) -> bool {
        let session = self.live_session().await;
        let target = request.target.as_ref();
        let service = target.map(|target| &*target.service);
        session.is_some_and(|session| {
            let user = &session.tgt.principal;
            !request.flow.renew
                && user.is_same_account(&pending.user)
                && user.login.has_verified_factor()
                && service.is_none_or(|service| accepts_session(self, &session, service))
                && self
                    .missing_factors(service, &self.principal_for_request(user))
                    .is_empty()
        })
    }

    /// Handles a form whose attempt is gone. It may have been submitted twice, or the user has
    /// logged in from another window.
    pub(super) async fn handle_missing_attempt(&self, request: &LoginRequest) -> Response {
        let failure = if self.headers.contains_key(http::header::COOKIE) {
            LoginFailure::Expired
        } else {
            LoginFailure::Cookies
        };
        let reused = self.reuse_concurrent_session(request, "").await;
        reused.unwrap_or_else(|| self.render_login_form(request, Some(failure), ""))
    }

    /// Returns the authentication that a step-up continues, if its session still exists and the
    /// service accepts it.
    pub(super) async fn step_up_session(
        &self,
        request: &LoginRequest,
        pending: &PendingMfa,
    ) -> Option<PreviousSession> {
        if !pending.is_step_up || request.flow.renew {
            return None;
        }
        let session = self.live_session().await?;
        let target = request.target.as_ref();
        let is_accepted =
            target.is_none_or(|target| accepts_session(self, &session, &target.service));
        (is_accepted && session.tgt.principal.is_same_account(&pending.user))
            .then(|| session.to_previous())
    }

    async fn verify_factor(
        &self,
        factors: &MfaManager,
        record: &MfaRecord,
        pending: &PendingMfa,
        factor: Factor,
        form: &MfaForm,
    ) -> CodeVerification {
        let expects_enrollment_code = pending.setup.is_none() && record.enrollment_code.is_some();
        let kind = kinds::for_factor(factor);
        // Avoid wasting a recovery code where it would not be accepted.
        let is_accepted = pending.accepts(factor) || expects_enrollment_code;
        // *Security*: with a sealed attempt, a response that is not single-use could be replayed.
        if !is_accepted || (pending.is_sealed && !kind.is_single_use()) {
            return CodeVerification::Invalid;
        }
        let (config, seed) = (self.sso.config.load_full(), pending.seed());
        let context = FactorContext {
            config: &config,
            host: None,
            user: &pending.user.name,
            record,
            seed: &seed,
        };
        let response = FactorResponse {
            text: &form.text,
            name: "",
            attempt_id: &form.attempt,
        };
        if let Some((_, recovery)) = &pending.setup {
            return match kind.verify_enrollment(factors, &context, response).await {
                Ok(enroll) => {
                    self.enroll_first_factor(factors, pending, recovery, factor, enroll)
                        .await
                }
                Err(EnrollmentError::Rejected(failure)) => failure,
                Err(EnrollmentError::Webauthn(error)) => {
                    tracing::info!(%error, "a new security key was refused");
                    CodeVerification::Invalid
                }
            };
        }
        let outcome = kind.verify(factors, &context, response).await;
        if let Some((action, message)) = outcome.audit_note {
            self.audit(action, Some(pending.user.name.as_str()), message);
        }
        outcome.verification
    }

    /// Returns the notice to display after a recovery code was used, unless the user is going to
    /// the account page anyway.
    fn recovery_code_notice(
        &self,
        request: &LoginRequest,
        factors: &MfaManager,
        record: &MfaRecord,
        form: &MfaForm,
    ) -> Option<Interstitial> {
        let key = factors.recovery_key(record.name_for_hashing());
        record.find_recovery_code(&form.text, &key)?;
        let account_path = format!("{}{ACCOUNT}", self.sso.prefix());
        let target = request.target.as_ref();
        let target = target.and_then(|target| target.service.redirect_url.as_ref());
        let left = record.recovery.len() - 1;
        (!target.is_some_and(|url| url.starts_with(&account_path))).then_some(Interstitial::Factor(
            FactorNotice::RecoveryCodeUsed { left },
        ))
    }

    /// Restores the login from an attempt. Returns `None` if its authentication handler no longer
    /// exists.
    pub(super) fn login_from_attempt(
        &self,
        pending: &PendingMfa,
        earlier: Option<PreviousSession>,
    ) -> Option<AuthenticatedLogin> {
        let options = LoginOptions {
            remember_me: pending.remember_me,
            warn: pending.warn,
        };
        let handler = self.sso.authn.find_handler_name(&pending.handler)?;
        Some(AuthenticatedLogin {
            is_account_checked: false,
            earlier,
            authenticated_at: pending.authenticated_at,
            ..AuthenticatedLogin::new(
                pending.user.clone(),
                handler,
                options,
                self.login_start(pending),
            )
        })
    }

    /// Completes the login after both factors.
    async fn complete_mfa(
        &self,
        request: &LoginRequest,
        pending: PendingMfa,
        verified: VerifiedFactor<'_>,
    ) -> Response {
        let Some(mut auth) = self.login_from_attempt(&pending, verified.earlier) else {
            return self.render_login_form(request, Some(LoginFailure::Expired), "");
        };
        let method = match verified.bypass_expiry {
            None => verified.factor.id(),
            Some(_) => BYPASS_CODE_AUDIT_NAME,
        };
        self.audit(
            AuditAction::SecondFactorVerified,
            Some(pending.user.name.as_str()),
            method,
        );
        let factor_proof = verified
            .bypass_expiry
            .map_or(FactorProof::Presented, |expires_at| {
                FactorProof::BypassCode { expires_at }
            });
        auth.principal
            .login
            .set_factor(verified.factor.id(), factor_proof);
        (auth.interstitial, auth.is_account_checked) = (verified.interstitial, true);
        let mut response = self.complete_login(request, auth).await;
        if pending.setup.is_some() {
            // Remove the cookie, so that the next enrollment gets a different secret.
            set_cookie(&mut response, attempt_cookie(""));
        }
        if let Some(factors) = verified.remember {
            let cookie = self
                .trust_browser(factors, &pending.user.name, verified.factor)
                .await;
            set_cookie(&mut response, cookie);
        }
        response
    }
}
