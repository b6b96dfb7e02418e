//! Renames and removes apps and keys.

use axum::response::Response;

use super::SignedInRequest;
use super::needed_factors::is_missed;
use castor_ops::audit::Action;
use castor_sso::factors::Record;
use castor_sso::mail::What;

pub(super) const RENAME: &str = "/rename";
pub(super) const REMOVE: &str = "/remove";

/// `POST /account/rename`
pub(super) async fn rename(request: SignedInRequest) -> Response {
    let factors = match request.factors() {
        Ok(factors) => factors,
        Err(refusal) => return *refusal,
    };
    let (id, wish) = (request.given("factor"), request.given("name"));
    let rename = |record: &mut Record| record.rename(id, wish).ok_or(());
    match factors
        .revise(request.person(), request.person().as_str(), rename)
        .await
    {
        Ok(Ok(name)) => request.done("", "account_renamed", &[("name", name)]),
        Ok(Err(())) => request.refused("", "account_gone", &[]),
        Err(error) => request.not_saved(&error),
    }
}

/// Why an app or key stays.
enum Stays {
    /// There is none with this id; it may be that of somebody else.
    Unknown,
    /// Something demands it.
    Needed(String),
}

/// `POST /account/remove`
pub(super) async fn remove(request: SignedInRequest) -> Response {
    let factors = match request.factors() {
        Ok(factors) => factors,
        Err(refusal) => return *refusal,
    };
    let (id, demands) = (request.given("factor"), request.demands());
    let remove = |record: &mut Record| {
        let had = record.factors();
        let (factor, name) = record.remove(id).ok_or(Stays::Unknown)?;
        let left = record.factors();
        if is_missed(&demands, &had, &left) {
            return Err(Stays::Needed(name));
        }
        if left.is_empty() {
            record.recovery.clear();
        }
        // Whoever has lost a phone may have lost what was remembered with it.
        record.browsers.clear();
        Ok((factor, name))
    };
    match factors
        .revise(request.person(), request.person().as_str(), remove)
        .await
    {
        Ok(Ok((factor, name))) => {
            let what = format!("{}: {name}", factor.names().recorded);
            let context = request.context();
            context.audit(
                Action::SecondFactorRemoved,
                Some(request.person().as_str()),
                what,
            );
            request.tell(What::Removed(factor), &request.client.request_id);
            let place = match request.has_passkeys() {
                true => format!("?{}", super::passkeys::REMOVED),
                false => String::new(),
            };
            request.done(&place, "account_removed", &[("name", name)])
        }
        Ok(Err(Stays::Unknown)) => request.refused("", "account_gone", &[]),
        Ok(Err(Stays::Needed(name))) => request.refused("", "account_needed", &[("name", name)]),
        Err(error) => request.not_saved(&error),
    }
}
