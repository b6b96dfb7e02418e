//! Duo Universal Prompt. Enrollment and verification take place at Duo, so Castor stores nothing
//! and accepts no response from its own forms.
//!
//! [`client`] calls the Duo API, and `sign_in/login/duo.rs` handles the redirects.

pub mod client;

use minijinja::{Value, context};

use super::{
    AccountTemplates, ChallengeSeed, EnrollFn, EnrolledAuthenticator, EnrollmentError,
    FactorContext, FactorFuture, FactorKind, FactorOutcome, FactorResponse,
};
use crate::factors::{CodeVerification, MfaManager, MfaRecord};
use castor_config::Config;

/// Implements `FactorKind` for Duo.
#[derive(Debug)]
pub struct DuoFactor;

impl FactorKind for DuoFactor {
    fn is_available(&self, config: &Config) -> bool {
        config.factors.duo.is_enabled()
    }

    fn needs_script(&self) -> bool {
        false
    }

    fn is_single_use(&self) -> bool {
        false
    }

    fn max_per_user(&self) -> usize {
        0
    }

    fn authenticators<'r>(&self, _: &'r MfaRecord) -> Vec<EnrolledAuthenticator<'r>> {
        Vec::new()
    }

    fn name_mut<'r>(&self, _: &'r mut MfaRecord, _: &str) -> Option<&'r mut String> {
        None
    }

    fn remove(&self, _: &mut MfaRecord, _: &str) -> Option<String> {
        None
    }

    fn account_templates(&self) -> AccountTemplates {
        &[]
    }

    fn encode_seed(&self, _: &ChallengeSeed) -> Vec<u8> {
        Vec::new()
    }

    fn decode_seed(&self, _: &[u8]) -> Option<ChallengeSeed> {
        None
    }

    /// Offers Duo to every user, because only Duo knows who is enrolled.
    fn challenge_view(&self, _: &FactorContext<'_>) -> Option<Value> {
        Some(context! { is_offered => true })
    }

    fn enrollment_view(&self, _: &FactorContext<'_>) -> Option<Value> {
        None
    }

    fn verify<'a>(
        &'a self,
        _: &'a MfaManager,
        _: &FactorContext<'a>,
        _: FactorResponse<'a>,
    ) -> FactorFuture<'a, FactorOutcome> {
        let (verification, audit_note) = (CodeVerification::Invalid, None);
        Box::pin(std::future::ready(FactorOutcome {
            verification,
            audit_note,
        }))
    }

    fn verify_enrollment<'a>(
        &'a self,
        _: &'a MfaManager,
        _: &FactorContext<'a>,
        _: FactorResponse<'a>,
    ) -> FactorFuture<'a, Result<EnrollFn, EnrollmentError>> {
        Box::pin(async { Err(CodeVerification::Invalid.into()) })
    }
}
