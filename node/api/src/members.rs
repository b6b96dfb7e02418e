//! Cluster membership and bans.

use serde::{Deserialize, Serialize};

use crate::status::MemberStatus;

/// `GET /admin/v1/members`
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct MemberList {
    pub members: Vec<MemberStatus>,
}

/// `POST /admin/v1/members/remove`
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct MemberRemoved {
    /// Name of the node.
    pub removed: String,
    pub incarnation: String,
}

/// `POST /admin/v1/members/ban` and `unban`
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct BanResponse {
    pub node: String,
    pub banned: bool,
    pub was_member: bool,
    /// The new cluster key, which the banned node does not have. `None` if a node of an older
    /// release still admits it.
    pub key: Option<String>,
}
