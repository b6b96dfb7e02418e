//! Refused requests and their reasons, as shown by `castor audit why` and the console.

use serde::{Deserialize, Serialize};

use crate::decisions::ReleaseDecision;

/// Selects refusals; a refusal must match every given field.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct RefusalQuery {
    /// The user name, which is normalized for comparison.
    pub user: Option<String>,
    /// A substring of the service URL, either the requested one or that of the ticket.
    pub application: Option<String>,
    /// The reference from an error page, or the whole request id.
    pub reference: Option<String>,
    /// Refused at most this many seconds ago.
    pub since: Option<u64>,
    /// Refused at least this many seconds ago.
    pub until: Option<u64>,
    /// The maximum number of results.
    pub limit: Option<usize>,
    /// Selects SAML responses with attribute release decisions instead of refusals. Older releases
    /// do not support this query.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub attributes: bool,
}

/// Why a request was refused.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct RefusalRecord {
    /// UTC, with milliseconds.
    pub when: String,
    /// The node on which it happened.
    pub node: String,
    /// The user, if known.
    #[serde(rename = "person")]
    pub user: Option<String>,
    /// The requested service URL.
    pub application: Option<String>,
    /// The URL for which the ticket was issued, if it differs.
    pub issued_for: Option<String>,
    /// The registered redirect URLs, if the service requested another one.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub registered: Vec<String>,
    /// The action in the audit record.
    pub action: String,
    /// A machine-readable reason code.
    pub reason: String,
    /// What happened and what to do, in plain English.
    #[serde(rename = "says")]
    pub explanation: String,
    /// The access rule that has refused the user, in English. A node of an earlier release does not record it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub rule: Option<String>,
    /// The reference on the error page.
    pub reference: Option<String>,
    /// Id of the HTTP request, as in the log.
    pub request_id: Option<String>,
    /// The masked id of the refused ticket.
    pub ticket: Option<String>,
    /// Age of the ticket when it was refused, in milliseconds.
    pub age_ms: Option<u64>,
    /// Address of the client.
    pub address: Option<String>,
    /// The mask that replaces the user name in the record if no account source knows the name.
    pub mask: Option<String>,
    /// Why each attribute was released to a SAML SP or withheld.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub decisions: Vec<ReleaseDecision>,
}

/// The result of a search for refusals.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct RefusalList {
    /// The newest first.
    pub refusals: Vec<RefusalRecord>,
    /// Whether the list is truncated.
    pub more: bool,
    /// The nodes that did not respond. Their refusals are missing.
    pub silent_nodes: Vec<String>,
    /// Whether refusals are withheld from the help desk because the role of their user is unknown.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub withheld: bool,
}
