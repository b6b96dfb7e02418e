//! Second factors, as operators see them.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// `GET /admin/v1/factors`: who has which second factor.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct MfaUserList<P = MfaUser> {
    #[serde(rename = "people")]
    pub users: Vec<P>,
    /// How many there are in all.
    pub total: usize,
    /// How many records the node cannot open.
    pub unreadable: usize,
}

/// Somebody with a second factor, or without.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct MfaUser {
    pub user: String,
    /// How many are left.
    pub recovery_codes: usize,
    pub remembered_browsers: usize,
    /// Whether codes are refused after too many wrong ones.
    #[serde(rename = "codes_off")]
    pub codes_locked: bool,
    /// The end of the pass for the next factor.
    #[serde(rename = "pass_until")]
    pub bypass_until: Option<String>,
    /// Whether nothing but a pass lets the person set up the next factor.
    #[serde(rename = "needs_pass")]
    pub needs_bypass_code: bool,
    #[serde(rename = "day_pass")]
    pub day_bypass: Option<DayBypassInfo>,
    /// Who has asked for a reset that a second operator must confirm.
    pub reset_wanted_by: Option<String>,
    pub keys: Vec<AuthenticatorSummary>,
    pub apps: Vec<AuthenticatorSummary>,
    /// Whether somebody has this name; `null` if Castor cannot tell. Only of a single person.
    #[serde(
        deserialize_with = "crate::deserialize_some",
        skip_serializing_if = "Option::is_none"
    )]
    pub known: Option<Option<bool>>,
}

/// An app or a security key.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct AuthenticatorSummary {
    pub name: String,
    pub since: String,
    /// Whether it signs in without a password.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub passkey: bool,
}

/// A pass that works in place of a second factor for some hours.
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

/// Nothing has happened: a second operator has to ask for the same.
#[derive(Debug, Serialize, Deserialize)]
pub struct ApprovalRequired {
    /// Who has asked first.
    #[serde(rename = "wanted_by")]
    pub requested_by: String,
    /// Who has asked now.
    #[serde(rename = "you")]
    pub current_operator: String,
}

/// The second factors of a person are gone.
#[derive(Debug, Serialize, Deserialize)]
pub struct CompletedMfaReset {
    #[serde(flatten)]
    pub bypass: BypassCodeInfo,
    /// Where the person sets up the next factor.
    #[serde(default)]
    pub account: Option<String>,
    /// How many sessions have ended.
    #[serde(default)]
    pub ended: usize,
    /// Whether some could not be ended.
    #[serde(default)]
    pub sessions_left: bool,
}

/// What a person types in place of a code.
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
    /// Absent if somebody wanted to end a pass.
    #[serde(rename = "given", skip_serializing_if = "Option::is_none")]
    pub issued: Option<bool>,
    #[serde(flatten)]
    pub pending: Option<ApprovalRequired>,
    #[serde(flatten)]
    pub bypass: Option<BypassCodeInfo>,
    #[serde(flatten)]
    pub revocation: Option<BypassRevocation>,
}

/// What became of the wish to end a pass for a day.
#[derive(Debug, Serialize, Deserialize)]
pub struct BypassRevocation {
    /// Whether there was one.
    pub ended: bool,
    /// How many sessions have ended with it. A node of the previous release does not say it.
    #[serde(default)]
    pub sessions_ended: Option<usize>,
    /// Whether some could not be ended.
    #[serde(default)]
    pub sessions_left: bool,
}

/// What was taken from another server, or from the file of a maker.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct FactorImportResult {
    #[serde(rename = "taken")]
    pub imported: usize,
    /// People or tokens that are here already.
    #[serde(rename = "known")]
    pub existing: Vec<String>,
    /// What cannot be taken, and why.
    pub refused: Vec<String>,
}

/// `GET /admin/v1/factors/owners`: whose factors are under a name that is not theirs.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct OwnershipReport {
    #[serde(rename = "people")]
    pub users: Vec<OwnershipEntry>,
    #[serde(rename = "looked_at")]
    pub checked: usize,
    /// How many of those people each source has. People of whom that is not known have an empty one.
    pub sources: BTreeMap<String, usize>,
    /// Where the next part begins; `None` after the last one.
    pub next: Option<String>,
}

/// Factors under a name.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct OwnershipEntry {
    pub user: String,
    pub owner: OwnerStatus,
    /// The source that knew the person.
    pub source: String,
}

/// Who has the name under which factors are.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum OwnerStatus {
    /// The person who registered them, as far as anybody can tell.
    #[default]
    Same,
    /// Somebody with another id. The one who registered them is nowhere.
    Other,
    /// The person who registered them has another name.
    Renamed(String),
    /// Nobody, and the person who registered them is nowhere.
    Gone,
    /// Nobody. The one who registered them may have another name, because no id is known.
    GoneWithoutId,
    /// Nobody, but this node does not ask the source that knew the person.
    #[serde(rename = "unasked")]
    SourceNotConfigured(String),
}

/// `POST /admin/v1/factors/clean`: the people whose factors are gone.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct FactorsCleaned {
    pub removed: Vec<String>,
}

/// `POST /admin/v1/factors/rebind`: the people whose factors have another id now.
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

/// Why a name may be mistyped: nobody with this name has a second factor.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum MfaUserError {
    /// It is in no source of accounts.
    #[error("no such user")]
    NoSuchUser,
    /// Not every source of accounts can be asked for it.
    #[error(
        "no user with this name has a second factor or a session, and not every directory can be \
         searched"
    )]
    Unverifiable,
    /// Somebody else may be meant.
    #[error("has no second factor to remove")]
    NoFactor,
}
