//! The endpoint that tests the mail settings.

use axum::extract::{Extension, State};
use axum::response::{IntoResponse as _, Response};
use axum::{Form, Json};
use http::StatusCode;
use serde::Deserialize;

use super::Admin;
use super::access::Actor;
use super::api::error_response;
use castor_api::mail::TestMailResponse;
use castor_audit::AuditAction;

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct TestMailRequest {
    address: String,
}

/// `POST /admin/v1/mail/test`: sends a test message and reports the result.
pub(super) async fn send_test(
    State(admin): State<Admin>,
    Extension(actor): Extension<Actor>,
    Form(TestMailRequest { address }): Form<TestMailRequest>,
) -> Response {
    match admin.factors.mail().send_test(&address).await {
        Ok(server) => {
            admin.audit_action(&actor, AuditAction::MfaMailSent, format!("test: {address}"));
            Json(TestMailResponse {
                sent: true,
                address,
                server: Some(server),
            })
            .into_response()
        }
        Err(error) => error_response(StatusCode::BAD_GATEWAY, error.to_string()),
    }
}
