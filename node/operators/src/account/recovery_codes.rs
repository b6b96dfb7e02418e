//! Generates recovery codes.

use axum::response::Response;
use castor_factors::recovery::{CODE_BYTES, CODES_PER_SET, RecoveryCode};
use castor_proto::seal::KeyPurpose;
use minijinja::{Value, context};
use zeroize::Zeroizing;

use super::SignedInRequest;
use castor_audit::AuditAction;
use castor_sso::factors::MfaRecord;
use castor_sso::mail::AccountEvent;

pub(super) const GENERATE_PATH: &str = "/codes";

impl SignedInRequest {
    /// Derives the codes that accompany an enrollment from its random `seed`, so that every node
    /// shows the same ones if the form is submitted again.
    pub(super) fn derive_recovery_codes(&self, seed: &[u8]) -> Vec<String> {
        let ring = self.site.sso.replica.keyring();
        let mut hasher = blake3::Hasher::new_derive_key("castor 2026 account recovery codes v1");
        hasher.update(ring.current().subkey(KeyPurpose::LoginFlow));
        hasher.update(&self.session.key().0).update(seed);
        let mut random = Zeroizing::new([0; CODES_PER_SET * CODE_BYTES]);
        hasher.finalize_xof().fill(&mut *random);
        RecoveryCode::new_set(&random)
            .iter()
            .map(|code| code.text().to_string())
            .collect()
    }

    /// Renders new codes. `added` describes the authenticator that was enrolled with them.
    pub(super) fn render_recovery_codes(
        &self,
        codes: Vec<String>,
        added: Option<Value>,
    ) -> Response {
        let script = self.site.sso.web.renderer().assets.url("codes.js");
        self.render("codes.html", context! { codes, added, script })
    }
}

/// `POST /account/codes`: replaces the user's recovery codes. The new codes are shown only in this
/// response.
pub(super) async fn generate(request: SignedInRequest) -> Response {
    let factors = request.factors();
    let codes = RecoveryCode::new_set(&request.site.sso.rng.bytes());
    let key = factors.recovery_key(request.user_name());
    let expected_version = request.form_field("seen");
    let replace = |record: &mut MfaRecord| {
        // Recovery codes are valid only in addition to another factor.
        if record.factors().is_empty() {
            return Err("account_codes_alone");
        }
        // Reloading the page must not invalidate the codes that it has shown.
        if !expected_version.is_empty() && expected_version != record.fingerprint() {
            return Err("account_codes_before");
        }
        record.recovery = codes.iter().map(|code| code.hash(&key)).collect();
        record.codes_hashed_for = None;
        Ok(())
    };
    match factors
        .try_update(request.user_name(), request.user_name().as_str(), replace)
        .await
    {
        Ok(Ok(())) => {
            let resource = "recovery codes";
            let context = request.context();
            context.audit(
                AuditAction::SecondFactorRegistered,
                Some(request.user_name().as_str()),
                resource,
            );
            request.notify_user(
                AccountEvent::RecoveryCodesGenerated,
                &request.client.request_id,
            );
            let codes = codes.iter().map(|code| code.text().to_string());
            request.render_recovery_codes(codes.collect(), None)
        }
        Ok(Err(message_key)) => request.flash_error("", message_key, &[]),
        Err(error) => request.save_failed(&error),
    }
}
