//! The endpoint that shows the configuration in force.

use axum::Json;
use axum::extract::State;

use super::Admin;
use castor_api::settings::Running;
use castor_config::reference::Shown;

/// `GET /admin/v1/config`: every key with its value and origin; secrets are hidden.
pub(super) async fn show(State(admin): State<Admin>) -> Json<Running<Shown>> {
    Json(Running {
        node: admin.handle.node().to_string(),
        settings: Shown::all(&admin.config.resolved()),
        left_out: admin.config.left_out(),
    })
}
