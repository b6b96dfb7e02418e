//! `/releaseAttributes`: the attributes that an application would get about a person at a validation.
//!
//! A password is checked as at a sign-in, under the same throttle. Without one the person is looked up, if the source of
//! people allows that. No ticket is issued.

use std::sync::Arc;

use axum::Json;
use axum::extract::{Extension, State};
use axum::response::{IntoResponse as _, Response};
use http::{HeaderMap, StatusCode};
use serde::Deserialize;
use serde_json::{Map, Value, json};

use super::Actuator;
use super::input::{ParsedQuery, Said, bad, given};
use crate::admin::{Actor, refusal};
use castor_authn::{AccountDetails, Admission, Admitted};
use castor_authn::{Credential, Decision};
use castor_cas::outcome::{AuthenticationFacts, Outcome, Success};
use castor_cas::response::json::{self, Single};
use castor_cas::response::{plain, xml};
use castor_ops::audit::{Action, Reason};
use castor_services::RegisteredService;
use castor_services::access::{Access, Asking};
use castor_services::release::Released;
use castor_services::service_url::ServiceUrl;
use castor_sso::gate;
use castor_user::User;
use castor_util::clock;

/// The person and the application. Contains a password: do not print it.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Wish {
    username: Option<String>,
    password: Option<String>,
    service: Option<String>,
}

/// `GET /releaseAttributes`; accepts no password, because URLs end up in logs.
pub(super) async fn get(
    State(actuator): State<Actuator>,
    Extension(actor): Extension<Actor>,
    ParsedQuery(wish): ParsedQuery<Wish>,
) -> Response {
    if wish.password.is_some() {
        return bad("send the password in the body of a POST, because URLs end up in logs");
    }
    answer(&actuator, &actor, &wish).await
}

/// `POST /releaseAttributes`.
pub(super) async fn post(
    State(actuator): State<Actuator>,
    Extension(actor): Extension<Actor>,
    Said(wish): Said<Wish>,
) -> Response {
    answer(&actuator, &actor, &wish).await
}

async fn answer(actuator: &Actuator, actor: &Actor, wish: &Wish) -> Response {
    match rehearse(actuator, actor, wish).await {
        Ok(value) => Json(value).into_response(),
        Err(refusal) => *refusal,
    }
}

async fn rehearse(actuator: &Actuator, actor: &Actor, wish: &Wish) -> Result<Value, Box<Response>> {
    let (Some(username), Some(service)) =
        (given(wish.username.as_ref()), given(wish.service.as_ref()))
    else {
        return Err(Box::new(bad(
            "username and service are required; password is optional",
        )));
    };
    let url = ServiceUrl::parse(service).map_err(|error| Box::new(bad(error.to_string())))?;
    let Some(registered) = actuator.sso.services.cas_service(&url) else {
        let says = "no definition matches this service URL; GET registeredServices lists them";
        return Err(Box::new(refusal(StatusCode::NOT_FOUND, says)));
    };
    let person = person(actuator, actor, username, given(wish.password.as_ref())).await;
    let outcome = match &person {
        Ok(account) => format!("{}: shown", account.handler),
        Err((why, _)) => (*why).to_owned(),
    };
    let shown = actuator.admin.named(username).await;
    let what = format!("{shown} for {}: {outcome}", url.as_str());
    actuator.admin.record(actor, Action::AttributesShown, what);
    let account = person.map_err(|(_, refusal)| refusal)?;
    let (handler, mut principal) = (account.handler, gate::to_principal(account));
    gate::fit_into_session(&actuator.sso, &mut principal);
    Ok(described(actuator, &registered, &url, &principal, handler))
}

/// The person and the handler that knows them, or a word for the audit record and the answer.
async fn person(
    actuator: &Actuator,
    actor: &Actor,
    username: &str,
    password: Option<&str>,
) -> Result<Admitted, (&'static str, Box<Response>)> {
    let sso = &actuator.sso;
    let config = sso.config.load_full();
    let unavailable = || {
        (
            "not_now",
            Box::new(refusal(
                StatusCode::SERVICE_UNAVAILABLE,
                "this cannot be decided at the moment; try again",
            )),
        )
    };
    let Some(password) = password else {
        let says = "no such user can log in, or Castor can only find this user with the password: send \
             it in a POST";
        let unknown = || {
            (
                "unknown_user",
                Box::new(refusal(StatusCode::NOT_FOUND, says)),
            )
        };
        let meant = config.authn.parse_typed_name(username);
        let meant = meant.as_str();
        return match sso.authn.admit(meant).await {
            Admission::Yes(account) => Ok(*account),
            Admission::No(_) => Err(unknown()),
            Admission::NotNow => Err(unavailable()),
        };
    };
    let credential = Credential::typed(username, password, &config.authn)
        .map_err(|error| ("malformed", Box::new(bad(error.to_string()))))?;
    let attempt = sso.throttle.admit(credential.username(), actor.client);
    let attempt = attempt.map_err(|throttled| {
        let says = format!(
            "too many logins have failed; try again in {} s, or DELETE throttles",
            throttled.seconds
        );
        ("throttled", Box::new(refusal(StatusCode::LOCKED, says)))
    })?;
    match sso.authn.authenticate(&credential).await {
        Decision::Accepted {
            principal,
            handler,
            without,
            ..
        } => {
            attempt.accepted().await;
            Ok(Admitted {
                principal,
                details: AccountDetails::default(),
                handler,
                without,
            })
        }
        Decision::Rejected(rejection) | Decision::Told { rejection, .. } => {
            attempt.failed().await;
            let says = "the user name and password are not accepted";
            Err((
                rejection.as_str(),
                Box::new(refusal(StatusCode::FORBIDDEN, says)),
            ))
        }
        Decision::NotNow(_) => Err(unavailable()),
    }
}

fn described(
    actuator: &Actuator,
    registered: &Arc<RegisteredService>,
    url: &ServiceUrl,
    principal: &User,
    handler: &str,
) -> Value {
    let headers = HeaderMap::new();
    let asking = Asking {
        now: actuator.handle.date_now(),
        address: None,
        headers: &headers,
    };
    let access = registered.access(principal, handler, &asking);
    let released = registered.release(principal, &url.matchable());
    let outcome = match &released {
        Some(released) if access == Access::Granted => success(released, asking.now),
        Some(_) => Outcome::unauthorized(Reason::AccessRefused),
        None => Outcome::unauthorized(Reason::NoUserName),
    };
    let attributes: Option<Map<String, Value>> = released.as_ref().map(|released| {
        let values = released.attributes.iter();
        values
            .map(|(name, values)| (name.clone(), json!(values)))
            .collect()
    });
    let shown = xml::write(&outcome);
    let single = Single::of(actuator.sso.config.load().validation.json_lists);
    json!({
        "uid": principal.name,
        "username": released.as_ref().map(|released| &released.user),
        "attributes": attributes,
        "service": url.as_str(),
        "registeredService": { "id": registered.id, "name": registered.name },
        "access": match access {
            Access::Granted => "granted",
            Access::Closed => "closed",
            Access::Refused | Access::Unknown => "refused",
        },
        "validationResponses": {
            "CAS1": plain::write(&outcome),
            "CAS2": shown,
            "CAS3": shown,
            "CAS3_JSON": json::write(&outcome, single),
        },
    })
}

/// The answer to a validation right after a sign-in.
fn success(released: &Released, now: u64) -> Outcome {
    let facts = released.authentication.then_some(AuthenticationFacts {
        long_term: false,
        new_login: true,
    });
    Outcome::Success(Box::new(Success {
        user: released.user.clone(),
        attributes: released.attributes.clone(),
        facts,
        authenticated_at: format!("{:.3}", clock::timestamp(now)),
        pgt_iou: None,
        proxies: Vec::new(),
    }))
}
