//! The fields of an audit log line that the actuator shows.

use serde::Deserialize;

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct RecordedEvent {
    pub(super) who: String,
    pub(super) what: String,
    pub(super) action: String,
    pub(super) application: String,
    pub(super) when: String,
    pub(super) client_ip_address: String,
    pub(super) server_ip_address: String,
    pub(super) node: String,
    pub(super) request_id: Option<String>,
}
