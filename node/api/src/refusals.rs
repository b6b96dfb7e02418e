//! Why requests of users and applications were refused, as `castor audit why` and the console show it.

use serde::{Deserialize, Serialize};

use crate::decisions::ReleaseDecision;

/// Selects refusals; a refusal must match every given field.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct RefusalQuery {
    /// Name of the user, in any spelling.
    pub user: Option<String>,
    /// Part of the URL of the application, as asked or as the ticket was issued.
    pub application: Option<String>,
    /// The reference from an error page, or the whole request id.
    pub reference: Option<String>,
    /// Refused at most this many seconds ago.
    pub since: Option<u64>,
    /// Refused at least this many seconds ago.
    pub until: Option<u64>,
    /// Most refusals in the answer.
    pub limit: Option<usize>,
    /// In place of refusals, the responses to SAML applications that have reasons for their attributes. A node of an earlier
    /// release does not answer such a query.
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
    /// URL of the application, as asked.
    pub application: Option<String>,
    /// The URL for which the ticket was issued, if it is another one.
    pub issued_for: Option<String>,
    /// Where the application may send people, if it wanted to send them somewhere else.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub registered: Vec<String>,
    /// The action in the audit record.
    pub action: String,
    /// The reason, one word for scripts.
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
    /// What stands for the person in the record, if no source knows the name.
    pub mask: Option<String>,
    /// Why a SAML application got each attribute, or did not.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub decisions: Vec<ReleaseDecision>,
}

/// What a search has found.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct RefusalList {
    /// The newest first.
    pub refusals: Vec<RefusalRecord>,
    /// Whether there are more.
    pub more: bool,
    /// The nodes that did not answer; their refusals are missing.
    pub silent_nodes: Vec<String>,
    /// Whether refusals are withheld from the help desk because the role of their user is unknown.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub withheld: bool,
}
