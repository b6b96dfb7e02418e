//! The CAS protocol, versions 1, 2 and 3: one file per endpoint.
//!
//! | endpoint | file | section of the CAS protocol specification 3.0.3 |
//! |---|---|---|
//! | `/login` | `login`, and [`castor_sso`] | 2.1, 2.2 |
//! | `/logout` | `logout` | 2.3 |
//! | `/validate` | `validate` | 2.4 (CAS 1) |
//! | `/serviceValidate` | `service_validate` | 2.5 (CAS 2) |
//! | `/proxyValidate` | `proxy_validate` | 2.6 (CAS 2) |
//! | `/proxy` | `proxy` | 2.7 (CAS 2) |
//! | `/p3/serviceValidate` | `service_validate` | 2.8 (CAS 3) |
//! | `/p3/proxyValidate` | `proxy_validate` | 2.9 (CAS 3) |
//! | `/v1/tickets`, `/v1/users` | `rest` | the REST protocol of Apereo CAS |
//! | `/samlValidate` | `saml_validate` | SAML 1.1, browser/artifact profile |
//!
//! The endpoints share `validation`, `pgt_callback`, [`outcome`] and [`response`] (the result of a
//! validation and its formats).

mod login;
mod logout;
pub mod outcome;
mod pgt_callback;
mod proxy;
mod proxy_validate;
pub mod response;
mod rest;
pub mod saml_request;
mod saml_validate;
mod service_validate;
mod validate;
mod validation;

use std::sync::Arc;

use axum::Router;
use axum::routing::{MethodRouter, get, post};
use http::StatusCode;

use castor_sso::sign_in::Sso;
use castor_sso::sign_in::target::ProtocolAdapter;
use castor_web::paths::{
    LOGOUT, P3_PROXY_VALIDATE, P3_SERVICE_VALIDATE, PROXY, PROXY_VALIDATE, REST_TICKET,
    REST_TICKETS, REST_USERS, SAML_VALIDATE, SERVICE_VALIDATE, VALIDATE,
};

/// Returns the adapter through which CAS services use the login page. It accepts every `service`
/// parameter, so it must be the last one.
pub fn adapter() -> Box<dyn ProtocolAdapter> {
    Box::new(login::CasProtocol)
}

/// Returns the routes of the CAS endpoints.
pub fn router(sso: &Arc<Sso>) -> Router {
    let table: [(&str, MethodRouter<Arc<Sso>>); 11] = [
        (LOGOUT, get(logout::logout).post(logout::logout)),
        (VALIDATE, refuse_head(get(validate::get))),
        (SERVICE_VALIDATE, refuse_head(get(service_validate::get))),
        (
            P3_SERVICE_VALIDATE,
            refuse_head(get(service_validate::get_p3)),
        ),
        (PROXY_VALIDATE, refuse_head(get(proxy_validate::get))),
        (P3_PROXY_VALIDATE, refuse_head(get(proxy_validate::get_p3))),
        (SAML_VALIDATE, post(saml_validate::post)),
        (REST_TICKETS, post(rest::tickets::post)),
        (
            REST_TICKET,
            refuse_head(get(rest::ticket::get))
                .post(rest::ticket::post)
                .delete(rest::ticket::delete),
        ),
        (REST_USERS, post(rest::users::post)),
        (PROXY, refuse_head(get(proxy::get))),
    ];
    let mut router = Router::new();
    for (path, endpoint) in table {
        router = router.route(&format!("{}{path}", sso.prefix()), endpoint);
    }
    router.with_state(Arc::clone(sso))
}

/// Rejects HEAD requests, which would consume or issue a ticket and discard the response.
fn refuse_head(endpoint: MethodRouter<Arc<Sso>>) -> MethodRouter<Arc<Sso>> {
    endpoint.head(|| async { StatusCode::METHOD_NOT_ALLOWED })
}
