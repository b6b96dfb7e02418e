//! The endpoint that shows the effective configuration.

use axum::Json;
use axum::extract::State;

use super::Admin;
use castor_api::settings::RunningConfig;
use castor_config::reference::EffectiveSetting;

/// `GET /admin/v1/config`: every setting with its value and origin. Secrets are masked.
pub(super) async fn show(State(admin): State<Admin>) -> Json<RunningConfig<EffectiveSetting>> {
    Json(RunningConfig {
        node: admin.replication.node().to_string(),
        settings: EffectiveSetting::list(&admin.config.resolved()),
        rejected: admin.config.rejected_settings(),
    })
}
