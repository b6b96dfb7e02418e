//! The members of the cluster, and those that must not come back.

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
    /// The key that the others have now and the node has not. `None` if a node of the older release still lets it in.
    pub key: Option<String>,
}
