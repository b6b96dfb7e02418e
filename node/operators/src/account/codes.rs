//! Makes recovery codes.

use axum::response::Response;
use castor_factors::recovery::Code;
use minijinja::context;

use super::SignedInRequest;
use castor_ops::audit::Action;
use castor_sso::factors::Record;
use castor_sso::mail::What;

/// Makes a set in place of the present one.
pub(super) const NEW: &str = "/codes";

/// `POST /account/codes`: shows the codes in its answer, and never again.
pub(super) async fn make(request: SignedInRequest) -> Response {
    let factors = match request.factors() {
        Ok(factors) => factors,
        Err(refusal) => return *refusal,
    };
    let codes = Code::set(&request.site.sso.rng.bytes());
    let key = factors.recovery_key(request.person());
    let seen = request.given("seen");
    let replace = |record: &mut Record| {
        // They count only beside another factor.
        if record.factors().is_empty() {
            return Err("account_codes_alone");
        }
        // Whoever loads the page with the codes again keeps them.
        if !seen.is_empty() && seen != record.mark() {
            return Err("account_codes_before");
        }
        record.recovery = codes.iter().map(|code| code.hash(&key)).collect();
        record.codes_for = None;
        Ok(())
    };
    match factors
        .revise(request.person(), request.person().as_str(), replace)
        .await
    {
        Ok(Ok(())) => {
            let what = "recovery codes";
            let context = request.context();
            context.audit(
                Action::SecondFactorRegistered,
                Some(request.person().as_str()),
                what,
            );
            request.tell(What::Codes, &request.client.request_id);
            let codes = codes.iter().map(|code| code.text().to_string());
            request.page(
                "codes.html",
                context! { codes => codes.collect::<Vec<_>>() },
            )
        }
        Ok(Err(why)) => request.refused("", why, &[]),
        Err(error) => request.not_saved(&error),
    }
}
