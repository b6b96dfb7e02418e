//! The JSON of `format=JSON`. It has either `authenticationSuccess` or `authenticationFailure`, and never `null`. An
//! attribute with one value is a list, as in Apereo CAS, or a plain value, as in the specification.

use serde_json::{Map, Value, json};

use crate::outcome::{
    AUTHENTICATION_DATE, CasFailure, LONG_TERM, NEW_LOGIN, ProxyOutcome, ValidationOutcome,
    ValidationSuccess,
};

/// How to write an attribute with a single value.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SingleValueStyle {
    /// As a list with one element.
    List,
    /// As a plain value.
    Scalar,
}

impl SingleValueStyle {
    /// Converts the setting `validation.json_lists`.
    pub fn from_setting(lists: bool) -> Self {
        if lists { Self::List } else { Self::Scalar }
    }

    fn wrap_all(self, values: &[impl AsRef<str>]) -> Value {
        match values {
            [only] => self.wrap(only.as_ref()),
            several => several.iter().map(AsRef::as_ref).collect(),
        }
    }

    fn wrap(self, value: impl Into<Value>) -> Value {
        match self {
            Self::List => Value::Array(vec![value.into()]),
            Self::Scalar => value.into(),
        }
    }
}

/// Serializes the result of a validation.
pub fn write(outcome: &ValidationOutcome, style: SingleValueStyle) -> String {
    let member = match outcome {
        ValidationOutcome::Success(success) => {
            json!({ "authenticationSuccess": success_json(success, style) })
        }
        ValidationOutcome::Failure(failure) => failure_json(failure),
    };
    json!({ "serviceResponse": member }).to_string()
}

/// Serializes the result of a request for a proxy ticket. A failure is an `authenticationFailure`,
/// as in the specification.
pub fn write_proxy(outcome: &ProxyOutcome) -> String {
    let member = match outcome {
        ProxyOutcome::Success(ticket) => json!({ "proxySuccess": { "proxyTicket": ticket } }),
        ProxyOutcome::Failure(failure) => failure_json(failure),
    };
    json!({ "serviceResponse": member }).to_string()
}

fn failure_json(failure: &CasFailure) -> Value {
    json!({
        "authenticationFailure": {
            "code": failure.code.as_str(),
            "description": failure.text,
        }
    })
}

fn success_json(success: &ValidationSuccess, style: SingleValueStyle) -> Value {
    let mut out = Map::new();
    out.insert("user".into(), success.user.trim().into());
    if let Some(iou) = &success.pgt_iou {
        out.insert("proxyGrantingTicket".into(), iou.as_str().into());
    }
    if !success.proxies.is_empty() {
        out.insert("proxies".into(), success.proxies.clone().into());
    }
    let mut attributes = Map::new();
    for (name, values) in success.user_attributes() {
        attributes.insert(name.clone(), style.wrap_all(values));
    }
    if let Some(facts) = &success.facts {
        attributes.insert(
            AUTHENTICATION_DATE.into(),
            style.wrap(success.authenticated_at.as_str()),
        );
        attributes.insert(LONG_TERM.into(), style.wrap(facts.long_term));
        attributes.insert(NEW_LOGIN.into(), style.wrap(facts.new_login));
        for (name, values) in facts.credential_attributes() {
            attributes.insert(name.into(), style.wrap_all(&values.collect::<Vec<_>>()));
        }
    }
    if !attributes.is_empty() {
        out.insert("attributes".into(), attributes.into());
    }
    Value::Object(out)
}
