//! Keeps a user from getting the identifier by which a service knows another account.
//!
//! Imported NameIDs are looked up without regard to case, as in a directory. But another source may
//! have a different user whose name differs only in case.

use castor_audit::AuditAction;
use castor_authn::conflicts::CaseVariantOwner;
use castor_user::UserName;

use super::Denial;
use crate::sign_in::request::RequestContext;
use crate::sign_in::target::LoginTarget;

/// Checks that the user's stored identifier at a service belongs to no other account, and audits a
/// denial.
///
/// # Errors
/// Fails if it belongs to another account, or if a source is unavailable.
pub async fn check_identifier(
    context: &RequestContext<'_>,
    target: &LoginTarget,
    user: &UserName,
) -> Result<(), Denial> {
    let Some(stored) = target.responder.find_conflicting_name(context, user) else {
        return Ok(());
    };
    let chain = &context.sso.authn;
    if chain.handlers().len() < 2 && context.sso.config.load().authn.upstream.0.is_empty() {
        return Ok(());
    }
    let denial = match Box::pin(chain.find_case_variant_owner(&stored, user)).await {
        CaseVariantOwner::SameAccount | CaseVariantOwner::NotFound => return Ok(()),
        CaseVariantOwner::Unavailable => Denial::SourceDown,
        CaseVariantOwner::OtherAccount => Denial::NotPermitted(
            "the imported NameID belongs to an account whose name differs only in case",
        ),
    };
    let details = denial.audit_details_for(context.client, Some(&target.address));
    context.audit_refusal(
        AuditAction::ServiceTicketNotCreated,
        Some(user.as_str()),
        denial.to_string(),
        details,
    );
    Err(denial)
}
