//! Administration of second factors.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// `GET /admin/v1/factors`: users and their second factors.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct MfaUserList<P = MfaUser> {
    #[serde(rename = "people")]
    pub users: Vec<P>,
    /// The total number of users.
    pub total: usize,
    /// The number of records that the node cannot decrypt.
    pub unreadable: usize,
}

/// The MFA state of one user.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct MfaUser {
    pub user: String,
    /// The number of unused recovery codes.
    pub recovery_codes: usize,
    pub remembered_browsers: usize,
    /// Whether codes are refused after too many wrong ones.
    #[serde(rename = "codes_off")]
    pub codes_locked: bool,
    /// When the bypass code for enrollment expires.
    #[serde(rename = "pass_until")]
    pub bypass_until: Option<String>,
    /// Whether the user needs a bypass code to enroll the next factor.
    #[serde(rename = "needs_pass")]
    pub needs_bypass_code: bool,
    #[serde(rename = "day_pass")]
    pub day_bypass: Option<DayBypassInfo>,
    /// The operator who requested a reset that still needs a second operator's approval.
    pub reset_wanted_by: Option<String>,
    pub keys: Vec<AuthenticatorSummary>,
    pub apps: Vec<AuthenticatorSummary>,
    /// Whether the account exists, or `null` if that is unknown. Present only in queries for a
    /// single user.
    #[serde(
        deserialize_with = "crate::deserialize_some",
        skip_serializing_if = "Option::is_none"
    )]
    pub known: Option<Option<bool>>,
}

/// A TOTP authenticator or a security key.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct AuthenticatorSummary {
    pub name: String,
    pub since: String,
    /// Whether it allows login without a password.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub passkey: bool,
}

/// A bypass code that replaces the second factor for some hours.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct DayBypassInfo {
    pub until: String,
    pub uses: u32,
    pub given_by: String,
}

/// `POST /admin/v1/factors/reset`
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct MfaResetResponse {
    pub reset: bool,
    #[serde(flatten)]
    pub pending: Option<ApprovalRequired>,
    #[serde(flatten)]
    pub completed: Option<CompletedMfaReset>,
}

/// The action takes effect only when a second operator requests it too.
#[derive(Debug, Serialize, Deserialize)]
pub struct ApprovalRequired {
    /// The operator who made the first request.
    #[serde(rename = "wanted_by")]
    pub requested_by: String,
    #[serde(rename = "you")]
    pub current_operator: String,
}

/// The result of removing a user's second factors.
#[derive(Debug, Serialize, Deserialize)]
pub struct CompletedMfaReset {
    #[serde(flatten)]
    pub bypass: BypassCodeInfo,
    /// The URL at which the user enrolls the next factor.
    #[serde(default)]
    pub account: Option<String>,
    /// The number of ended sessions.
    #[serde(default)]
    pub ended: usize,
    /// Whether some sessions could not be ended.
    #[serde(default)]
    pub sessions_left: bool,
}

/// A bypass code, which the user enters instead of a one-time code.
#[derive(Debug, Serialize, Deserialize)]
pub struct BypassCodeInfo {
    pub user: String,
    #[serde(rename = "pass")]
    pub code: String,
    pub until: String,
}

/// `POST /admin/v1/factors/pass`
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct BypassCodeResponse {
    /// Absent if the request was a revocation.
    #[serde(rename = "given", skip_serializing_if = "Option::is_none")]
    pub issued: Option<bool>,
    #[serde(flatten)]
    pub pending: Option<ApprovalRequired>,
    #[serde(flatten)]
    pub bypass: Option<BypassCodeInfo>,
    #[serde(flatten)]
    pub revocation: Option<BypassRevocation>,
}

/// The result of revoking a temporary bypass code.
#[derive(Debug, Serialize, Deserialize)]
pub struct BypassRevocation {
    /// Whether the user had a code.
    pub ended: bool,
    /// The number of sessions ended by the revocation. Older releases omit it.
    #[serde(default)]
    pub sessions_ended: Option<usize>,
    /// Whether some sessions could not be ended.
    #[serde(default)]
    pub sessions_left: bool,
}

/// The result of an import from another server or from a token vendor's file.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct FactorImportResult {
    #[serde(rename = "taken")]
    pub imported: usize,
    /// Users or tokens that already exist.
    #[serde(rename = "known")]
    pub existing: Vec<String>,
    /// The rejected entries, with reasons.
    pub refused: Vec<String>,
}

/// `GET /admin/v1/factors/owners`: MFA records whose user name no longer belongs to their owner.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct OwnershipReport {
    #[serde(rename = "people")]
    pub users: Vec<OwnershipEntry>,
    #[serde(rename = "looked_at")]
    pub checked: usize,
    /// The number of checked users in each account source. The empty key stands for an unknown
    /// source.
    pub sources: BTreeMap<String, usize>,
    /// The cursor of the next page, or `None` on the last page.
    pub next: Option<String>,
}

/// The ownership of one MFA record.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct OwnershipEntry {
    pub user: String,
    pub owner: OwnerStatus,
    /// The account source of the user who enrolled the factors.
    pub source: String,
}

/// Whether the user name of an MFA record still belongs to its owner, the user who enrolled the
/// factors.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum OwnerStatus {
    /// The name belongs to the owner, as far as can be determined.
    #[default]
    Same,
    /// The name belongs to an account with another id, and the owner was not found.
    Other,
    /// The owner now has this other name.
    Renamed(String),
    /// Neither the name nor the owner exists.
    Gone,
    /// The name does not exist. No account id is recorded, so the owner may have been renamed.
    GoneWithoutId,
    /// The name was not found, but this node does not use the owner's account source.
    #[serde(rename = "unasked")]
    SourceNotConfigured(String),
}

/// `POST /admin/v1/factors/clean`: the users whose factors were removed.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct FactorsCleaned {
    pub removed: Vec<String>,
}

/// `POST /admin/v1/factors/rebind`: the users whose factors were bound to a new account id.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct FactorsRebound {
    pub rebound: Vec<String>,
}

/// `POST /admin/v1/factors/move`: the old name, and the new one.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct FactorsMoved {
    pub from: String,
    pub to: String,
}

/// No user with the given name has a second factor, so the name may be mistyped.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum MfaUserError {
    /// The name exists in no account source.
    #[error("no such user")]
    NoSuchUser,
    /// Some account sources cannot be searched.
    #[error(
        "no user with this name has a second factor or a session, and not every directory can be \
         searched"
    )]
    Unverifiable,
    /// The user exists, but the operator may have meant another one.
    #[error("has no second factor to remove")]
    NoFactor,
}
