//! Enrolls TOTP authenticators and security keys.
//!
//! Nodes keep no enrollment state: the page carries it, sealed for the session. Submitting the form
//! twice registers the same authenticator, so it is harmless. A user without recovery codes gets
//! them together with the authenticator.

use axum::response::Response;
use castor_proto::seal::KeyPurpose;
use castor_proto::seal::aead::SealedValue;
use http::StatusCode;
use minijinja::{Value, context};
use zeroize::Zeroizing;

use super::{SignedInRequest, passkeys};
use castor_audit::{AuditAction, RefusalDetails, RefusalReason};
use castor_factors::webauthn::WebauthnError;
use castor_services::factors::Factor;
use castor_sso::factors::kinds::{
    self, ChallengeSeed, EnrollFn, EnrollmentError, FactorContext, FactorResponse,
};
use castor_sso::factors::record::{AddAuthenticatorError, sanitize_name};
use castor_sso::factors::{CodePurpose, CodeVerification, MfaManager, MfaRecord};
use castor_sso::gate::{factors_to_enroll, has_duo, may_enroll, owns_mfa_record};
use castor_sso::mail::AccountEvent;
use castor_sso::sign_in::login::bind_mfa_owner;
use castor_sso::sign_in::sites::ACCOUNT;
use castor_web::pages::ErrorPageKind;
use castor_web::paths::LOGIN;
use castor_web::{client_ip, form, messages};

/// The path suffix of the route that completes an enrollment.
pub(super) const CONFIRM_SUFFIX: &str = "-confirm";

impl SignedInRequest {
    /// Sends a user who has no factor at Castor to Duo, if it is configured.
    ///
    /// # Security
    /// Otherwise a stolen password alone could enroll a first factor, or replace the password.
    pub(super) fn require_duo_factor(&self) -> Result<(), Box<Response>> {
        let context = self.context();
        if !has_duo(&context.sso.config.load())
            || self.session.tgt.principal.login.has_verified_factor()
            || self.mfa_record()?.is_protected()
        {
            return Ok(());
        }
        let (prefix, service) = (context.sso.prefix(), form::encode(ACCOUNT.service));
        let duo = Factor::Duo.id();
        let login = format!("{prefix}{LOGIN}?service={service}&authn_method={duo}");
        Err(Box::new(context.redirect(&login)))
    }

    /// Checks that this request may enroll `factor`, and returns the user's MFA record.
    fn check_can_enroll(&self, factor: Factor) -> Result<MfaRecord, Box<Response>> {
        let record = self.mfa_record()?;
        let context = self.context();
        self.require_duo_factor()?;
        if !record.is_protected() && !has_duo(&context.sso.config.load()) && !may_enroll(&context) {
            return Err(Box::new(self.flash_error("", "account_not_here", &[])));
        }

        // A first factor that the global rule does not accept would lock the user out of this page.
        let config = context.sso.config.load();
        if let [accepted] = *factors_to_enroll(&config, &self.session.tgt.principal)
            && accepted != factor
            && !record.is_protected()
        {
            let key = format!("account_demanded_by_{}", accepted.names().slug);
            let name = ("name", config.web.title.clone());
            return Err(Box::new(self.flash_error("", &key, &[name])));
        }

        if record.is_full(factor) {
            return Err(Box::new(self.flash_error("", "account_full", &[])));
        }
        Ok(record)
    }

    /// Returns whether the record under the user's name belongs to this user. If it has factors,
    /// the user has already verified one to open the page.
    async fn owns_record(&self, record: &MfaRecord) -> bool {
        record.is_protected() || owns_mfa_record(&self.site.sso, &self.session).await
    }

    /// Renders the enrollment page, with the error of the previous attempt if there was one.
    fn render_enrollment(
        &self,
        factor: Factor,
        record: &MfaRecord,
        seed: &ChallengeSeed,
        error: Option<&EnrollmentError>,
    ) -> Response {
        let (kind, slug) = (kinds::for_factor(factor), factor.names().slug);
        let config = self.site.sso.config.load();
        let host = client_ip::host(&self.head.headers);
        let page = FactorContext {
            config: &config,
            host: host.as_deref(),
            user: self.user_name(),
            record,
            seed,
        };
        let Some(challenge) = kind.enrollment_view(&page) else {
            return self.flash_error("", &format!("account_{slug}_off"), &[]);
        };
        let (error_key, minutes) = match error {
            None => (None, 0),
            Some(EnrollmentError::Rejected(CodeVerification::ClockSkew(minutes))) => {
                (Some("clock"), minutes.unsigned_abs())
            }
            Some(EnrollmentError::Rejected(CodeVerification::Unavailable)) => (Some("not_now"), 0),
            Some(EnrollmentError::Webauthn(WebauthnError::UserNotVerified)) => {
                (Some("not_verified"), 0)
            }
            Some(EnrollmentError::Webauthn(WebauthnError::UnknownAlgorithm)) => {
                (Some("algorithm"), 0)
            }
            Some(_) => (Some("wrong"), 0),
        };
        let status = match error {
            None => StatusCode::OK,
            Some(_) => StatusCode::BAD_REQUEST,
        };
        let fields = context! {
            sealed => self.seal_for_session(factor, &kind.encode_seed(seed)),
            name => self.form_field("name"),
            wrong => error_key.map(|error_key| format!("{slug}_{error_key}")),
            minutes,
        };
        let page: Value = context! { ..fields, ..challenge };
        self.render_with_status(status, &format!("{slug}.html"), page)
    }

    /// Returns the name that the user entered, or a default in the user's language.
    fn new_authenticator_name(&self, factor: Factor, seed: &ChallengeSeed) -> String {
        let key = if seed.is_passkey {
            "key_passkey_unnamed".to_owned()
        } else {
            format!("{}_unnamed", factor.names().slug)
        };
        let renderer = self.site.sso.web.renderer();
        let catalog = renderer
            .account_messages
            .negotiate(&self.context().languages());
        sanitize_name(self.form_field("name"), messages::text(catalog, &key))
    }

    /// Seals a value for a hidden field. It is bound to the session, so it proves that the session
    /// was allowed to enroll.
    fn seal_for_session(&self, factor: Factor, value: &[u8]) -> Option<String> {
        let key = self.session.key();
        let mut plaintext = Zeroizing::new(Vec::with_capacity(key.0.len() + value.len()));
        plaintext.extend_from_slice(&key.0);
        plaintext.extend_from_slice(value);
        let sso = &self.site.sso;
        let (ring, nonce) = (sso.replica.keyring(), sso.nonce());
        let context = factor.names().slug.as_bytes();
        let sealed = SealedValue::seal(&ring, KeyPurpose::LoginFlow, context, nonce, &plaintext);
        Some(sealed.ok()?.to_text())
    }

    /// Opens the field `sealed`. Returns `None` if it is invalid or belongs to another session.
    fn open_enrollment_state(&self, factor: Factor) -> Option<ChallengeSeed> {
        let ring = self.site.sso.replica.keyring();
        let sealed = SealedValue::from_text(self.form_field("sealed")).ok()?;
        let context = factor.names().slug.as_bytes();
        let plaintext = sealed
            .open(&ring, KeyPurpose::LoginFlow, context)
            .ok()?
            .plaintext;
        kinds::for_factor(factor).decode_seed(plaintext.strip_prefix(&self.session.key().0)?)
    }
}

/// `POST /account/app`, `POST /account/key`: shows the TOTP secret, or starts a WebAuthn
/// registration.
pub(super) async fn begin(request: SignedInRequest, factor: Factor) -> Response {
    match request.check_can_enroll(factor) {
        Ok(record) if !request.owns_record(&record).await => {
            request.context().error(ErrorPageKind::Busy)
        }
        Ok(record) => {
            let mut seed = ChallengeSeed::new(&request.site.sso.rng, &record);
            seed.is_passkey =
                factor == Factor::SecurityKey && request.form_field("passkey") == "true";
            if seed.is_passkey && !request.may_create_passkey() {
                return request.flash_error("", "account_passkey_off", &[]);
            }
            request.render_enrollment(factor, &record, &seed, None)
        }
        Err(response) => *response,
    }
}

/// `POST /account/app-confirm`, `POST /account/key-confirm`: verifies the response and registers
/// the authenticator.
pub(super) async fn confirm(request: SignedInRequest, factor: Factor) -> Response {
    let factors = request.factors();
    let record = match request.mfa_record() {
        Ok(record) => record,
        Err(rejection) => return *rejection,
    };
    let names = factor.names();
    if !request.owns_record(&record).await {
        return request.context().error(ErrorPageKind::Busy);
    }
    let Some(seed) = request.open_enrollment_state(factor) else {
        return request.flash_error("", &format!("account_{}_late", names.slug), &[]);
    };
    let config = request.site.sso.config.load_full();
    let challenge = FactorContext {
        config: &config,
        host: None,
        user: request.user_name(),
        record: &record,
        seed: &seed,
    };
    let name = request.new_authenticator_name(factor, &seed);
    let codes = request.derive_recovery_codes(&kinds::for_factor(factor).encode_seed(&seed));
    if factor == Factor::Totp && factors.has_recovery_codes(&record, &codes) {
        // The form was accepted before, and its TOTP code may have expired since.
        return request.finish_enrollment(factor, seed.is_passkey, name, Some(codes));
    }
    let submission = FactorResponse {
        purpose: CodePurpose::Login,
        text: request.form_field(names.form_field),
        name: &name,
        attempt_id: &request.client.request_id,
    };
    let add = match kinds::for_factor(factor)
        .verify_enrollment(factors, &challenge, submission)
        .await
    {
        Ok(add) => add,
        Err(rejection) => {
            request.audit_key_refusal(&rejection);
            return request.render_enrollment(factor, &record, &seed, Some(&rejection));
        }
    };
    store_authenticator(&request, factors, factor, &seed, add, codes).await
}

/// Stores a verified authenticator, together with `codes` if the user has no recovery codes.
async fn store_authenticator(
    request: &SignedInRequest,
    factors: &MfaManager,
    factor: Factor,
    seed: &ChallengeSeed,
    add: EnrollFn,
    codes: Vec<String>,
) -> Response {
    let account_id = request.site.sso.authn.account_id(request.user_name()).await;
    let add = |record: &mut MfaRecord| {
        if !record.is_protected() {
            record.owner = account_id.id().unwrap_or_default().to_owned();
        }
        if seed.is_passkey && !passkeys::bind_owner(record, &account_id) {
            return Err(AddAuthenticatorError::OwnerMismatch);
        }
        record.set_enrollment_session(&request.session.key());
        let name = add(record)?;
        if record.recovery.is_empty() {
            record.recovery = factors
                .hash_recovery_codes(request.user_name(), &codes)
                .collect();
            record.codes_hashed_for = None;
        }
        Ok((name, factors.has_recovery_codes(record, &codes)))
    };
    let (name, has_new_codes) = match factors
        .try_update(request.user_name(), request.user_name().as_str(), add)
        .await
    {
        Ok(Ok(added)) => added,
        Ok(Err(AddAuthenticatorError::Full(_))) => {
            return request.flash_error("", "account_full", &[]);
        }
        Ok(Err(AddAuthenticatorError::OwnerMismatch)) => {
            return request.flash_error("", "account_passkey_owner", &[]);
        }
        Ok(Err(AddAuthenticatorError::UserHandleMismatch)) => {
            return request.flash_error("", &format!("account_{}_late", factor.names().slug), &[]);
        }
        Err(error) => return request.save_failed(&error),
    };
    let new_codes = has_new_codes.then_some(codes);
    request.finish_enrollment(factor, seed.is_passkey, name, new_codes)
}

impl SignedInRequest {
    fn audit_key_refusal(&self, rejection: &EnrollmentError) {
        if let EnrollmentError::Webauthn(error) = rejection {
            let details = RefusalDetails::new(RefusalReason::KeyNotRegistered, None)
                .with_detail(&error.to_string());
            self.context().audit_refusal(
                AuditAction::SecondFactorFailed,
                Some(self.user_name().as_str()),
                format!("a new key: {error}"),
                details,
            );
        }
    }

    /// Audits the enrollment and notifies the user.
    fn finish_enrollment(
        &self,
        factor: Factor,
        is_passkey: bool,
        name: String,
        new_codes: Option<Vec<String>>,
    ) -> Response {
        let (names, context) = (factor.names(), self.context());
        let (slug, audit_label, event) = if is_passkey {
            ("passkey", "a passkey", AccountEvent::PasskeyEnabled)
        } else {
            (names.slug, names.audit_name, AccountEvent::Added(factor))
        };
        context.audit(
            AuditAction::SecondFactorRegistered,
            Some(self.user_name().as_str()),
            format!("{audit_label}: {name}"),
        );
        self.notify_user(event, self.form_field("sealed"));
        bind_mfa_owner(context.sso, &self.session.tgt.principal);
        match new_codes {
            Some(codes) => self.render_recovery_codes(codes, Some(context! { name, is_passkey })),
            None => self.flash_success("", &format!("account_{slug}_added"), &[("name", name)]),
        }
    }
}
