//! The handler for a REST service that checks passwords, in the protocol of `cas.authn.rest` in Apereo CAS.
//!
//! It receives a POST with the user's credentials as Basic authentication, and answers with a status, or with the user as JSON. It
//! cannot be asked about a user without the password.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use castor_authn::attributes::{Attributes, normalize};

use castor_authn::{AccountDetails, Authenticator, BoxFuture, Credential, Rejection, Verdict};
use castor_config::REST_HANDLER;
use castor_ops::outbound::{
    Answer, CallError, Outbound, OutboundRequest, Posted, Purpose, Reach, Target,
};
use castor_user::name::{normalize_name, to_nfc};
use castor_user::{Account, AccountId, UserName};
use http::header::{ACCEPT, AUTHORIZATION, CONTENT_LENGTH};
use http::{HeaderMap, HeaderValue};
use serde_json::Value;
use zeroize::Zeroizing;

const ANSWER_BYTES_MAX: usize = 256 << 10;

/// The handler of `authn.rest`.
#[derive(Debug)]
pub struct RestAuthenticator {
    target: Target,
    outbound: Outbound,
}

impl RestAuthenticator {
    /// The handler for this URL.
    ///
    /// # Errors
    /// The URL cannot be called.
    pub fn new(url: &str, outbound: Outbound) -> Result<Self, String> {
        let target = Target::parse(url).map_err(|error| format!("authn.rest.url: {error}"))?;
        Ok(Self { target, outbound })
    }

    async fn ask(&self, credential: &Credential) -> Result<Verdict, RestError> {
        // The service would take the rest of the name for a part of the password.
        if credential.username().contains(':') {
            return Ok(Verdict::Rejected(Rejection::UnknownUser));
        }
        let pair =
            Zeroizing::new([&to_nfc(credential.username()), ":", credential.password()].concat());
        let encoded = Zeroizing::new(STANDARD.encode(&*pair));
        let mut basic = HeaderValue::try_from(["Basic ", &encoded].concat())
            .map_err(|_| CallError::Url("the credentials are not valid in a header"))?;
        basic.set_sensitive(true);
        let headers = HeaderMap::from_iter([
            (AUTHORIZATION, basic),
            (ACCEPT, HeaderValue::from_static("application/json")),
            // The HTTP library leaves it out for an empty body, and some servers then refuse the POST.
            (CONTENT_LENGTH, HeaderValue::from(0)),
        ]);
        let call = OutboundRequest {
            purpose: Purpose::Password,
            target: self.target.clone(),
            reach: Reach::Named,
            // The configuration allows plain HTTP only to this host.
            plain: true,
            posted: Some(Posted::form("")),
            answer_max: ANSWER_BYTES_MAX,
        };
        let answer = self.outbound.download(call, headers, None).await;
        read_verdict(&answer?)
    }
}

/// Why the service has not checked a password.
#[derive(Debug, thiserror::Error)]
enum RestError {
    #[error(transparent)]
    Call(#[from] CallError),
    #[error("the answer has status {0}")]
    Status(u16),
    #[error("the answer is not JSON with an id and attributes")]
    NoUser,
}

impl Authenticator for RestAuthenticator {
    fn name(&self) -> &'static str {
        REST_HANDLER
    }

    fn authenticate<'a>(&'a self, credential: &'a Credential) -> BoxFuture<'a, Verdict> {
        Box::pin(async move {
            self.ask(credential).await.unwrap_or_else(|error| {
                // Log reference: logins/rest | The service in `authn.rest.url` does not respond, or not with a user | See
                // [SQL and REST passwords](../operating/passwords.md#troubleshooting)
                tracing::warn!(%error, "the REST service did not check a password");
                Verdict::Unavailable(format!("authn.rest: {error}"))
            })
        })
    }

    fn finds_names(&self) -> bool {
        false
    }
}

/// A service may report the state of an account without looking at the password. So those answers count as failed logins.
fn read_verdict(answer: &Answer) -> Result<Verdict, RestError> {
    Ok(Verdict::Rejected(match answer.status.as_u16() {
        200 => {
            return read_user(&answer.body).ok_or(RestError::NoUser);
        }
        428 => return Ok(Verdict::Told(Rejection::MustChange)),
        403 => Rejection::Disabled,
        404 => Rejection::UnknownUser,
        412 => Rejection::AccountEnded,
        423 => Rejection::Locked,
        400 | 401 | 406 | 417 | 422 => Rejection::WrongPassword,
        other => return Err(RestError::Status(other)),
    }))
}

/// `None` if any part cannot be read, because an access rule may depend on that part.
fn read_user(body: &[u8]) -> Option<Verdict> {
    let user: Value = serde_json::from_slice(body).ok()?;
    let id = match user.get("id")? {
        // A larger number has lost digits, and may equal another user's.
        Value::Number(number) => number.as_u64()?.to_string(),
        other => other.as_str()?.to_owned(),
    };
    let name = UserName::from_source(&normalize_name(&id)).ok()?;
    let attributes = match user.get("attributes").map(without_java_type) {
        None | Some(Value::Null) => Attributes::new(),
        Some(all) => {
            let named = all
                .as_object()?
                .iter()
                .filter(|(name, _)| *name != "@class");
            named
                .map(|(name, values)| Some((name.clone(), read_values(values)?)))
                .collect::<Option<_>>()?
        }
    };
    let details = AccountDetails {
        identity: AccountId::NotSupported,
        stored_name: Some(id),
        ..AccountDetails::default()
    };
    Some(Verdict::Accepted(
        Account {
            name,
            attributes: normalize(attributes).into(),
        },
        details,
    ))
}

pub(crate) fn read_values(values: &Value) -> Option<Vec<String>> {
    match without_java_type(values) {
        Value::Null => Some(Vec::new()),
        Value::String(text) => Some(vec![text.clone()]),
        Value::Array(all) => Some(
            all.iter()
                .map(read_values)
                .collect::<Option<Vec<_>>>()?
                .concat(),
        ),
        other => Some(vec![other.to_string()]),
    }
}

/// Jackson writes a list as `["java.util.ArrayList", [...]]`.
fn without_java_type(value: &Value) -> &Value {
    match value.as_array().map(Vec::as_slice) {
        Some([Value::String(class), inner]) if class.starts_with("java.") => inner,
        _ => value,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_user_is_read_with_and_without_java_types() {
        let read = |body: &[u8]| match read_user(body) {
            Some(Verdict::Accepted(account, _)) => account,
            other => panic!("{other:?}"),
        };
        let expected = Account {
            name: UserName::from_stored("ada"),
            attributes: vec![
                ("groups".to_owned(), vec!["a".to_owned(), "b".to_owned()]),
                ("room".to_owned(), vec!["7".to_owned()]),
            ]
            .into(),
        };
        for body in [
            r#"{"id": "ada", "attributes": {"room": 7, "groups": ["a", "b"], "none": null}}"#,
            r#"{"@class": "org.apereo.cas.authentication.principal.SimplePrincipal", "id": "ada", "attributes":
                {"@class": "java.util.LinkedHashMap", "groups": ["java.util.List", ["a", "b"]], "room": ["java.util.List", [7]]}}"#,
        ] {
            assert_eq!(read(body.as_bytes()), expected);
        }
        assert_eq!(read(br#"{"id": 123}"#).name.as_str(), "123");
        for body in [
            "",
            "ok",
            "{}",
            r#"{"id": ""}"#,
            r#"{"id": 123456789012345678901}"#,
            r#"{"id": "a\nb"}"#,
            r#"{"id": "ada", "attributes": "x"}"#,
            r#"{"id": "ada", "attri"#,
        ] {
            assert_eq!(read_user(body.as_bytes()), None, "{body}");
        }
    }
}
