//! Forgets remembered browsers, and ends sessions elsewhere.

use axum::response::Response;

use super::SignedInRequest;
use crate::admin::{Filter, LIMIT_MAX};
use castor_ops::audit::Action;
use castor_sso::factors::Record;

/// Forgets one browser, or all.
pub(super) const FORGET: &str = "/forget";
/// Ends one session, or all others.
pub(super) const END: &str = "/end";

/// `POST /account/forget`: forgets the browser `browser`; without one, all.
pub(super) async fn forget(request: SignedInRequest) -> Response {
    let factors = match request.factors() {
        Ok(factors) => factors,
        Err(refusal) => return *refusal,
    };
    let one = request.given("browser");
    let forget = |record: &mut Record| {
        let before = record.browsers.len();
        let stays = |digest: &str| !one.is_empty() && digest != one;
        record.browsers.retain(|browser| stays(&browser.digest));
        record.browsers.len() < before
    };
    match factors
        .change(request.person(), request.person().as_str(), forget)
        .await
    {
        Ok(true) => {
            let what = match one {
                "" => "all remembered browsers",
                _ => "a remembered browser",
            };
            let context = request.context();
            context.audit(
                Action::SecondFactorRemoved,
                Some(request.person().as_str()),
                what,
            );
            request.done("", "account_forgotten", &[])
        }
        Ok(false) => request.done("", "account_forgotten_before", &[]),
        Err(error) => request.not_saved(&error),
    }
}

/// `POST /account/end`: ends the session `session`; without one, all but this one.
pub(super) async fn end(request: SignedInRequest) -> Response {
    let one = Some(request.given("session")).filter(|one| !one.is_empty());
    let filter = Filter {
        handle: one.map(str::to_owned),
        except: Some(request.session.key()),
        limit: Some(LIMIT_MAX),
        ..Filter::of_user(request.person())
    };
    let admin = &request.site.admin;
    match admin.end_sessions(&request.actor(), &filter).await {
        Ok(ended) if ended.failure().is_some() || ended.more => {
            request.done("", "account_ended_partly", &[])
        }
        Ok(ended) => {
            let number = ended.sessions.len().to_string();
            request.done("", "account_ended", &[("number", number)])
        }
        Err(hindrance) => request.hindered(&hindrance),
    }
}
