//! Asks a provider over HTTP.

use std::time::Duration;

use castor_config::upstream::is_protected;
use castor_ops::outbound::{
    Answer, CallError, Outbound, OutboundRequest, Patience, Posted, Purpose, Reach, Target,
};
use castor_util::percent::encode;
use http::{HeaderMap, HeaderValue, header};
use jiff::Timestamp;
use serde_json::{Map, Value};

use crate::exchange::{Cause, Failure, invalid};

/// Longest answer but metadata, in bytes.
const ANSWER_MAX: usize = 768 << 10;
/// How slowly metadata may come while nobody waits for it.
const SLOW_LINE: Patience = Patience {
    pause: Duration::from_secs(20),
    step: 16 << 10,
    most: Duration::from_secs(600),
};

/// What speaking with a provider needs of the node.
#[derive(Clone, Copy, Debug)]
pub struct Calls<'a> {
    outbound: &'a Outbound,
    /// `http.public_url`
    pub(crate) base: &'a str,
    /// The present date.
    pub(crate) now: Timestamp,
    patience: Option<Patience>,
}

/// One request to a provider.
#[derive(Default)]
pub(crate) struct Question<'a> {
    pub(crate) url: &'a str,
    /// The address in the configuration. Only its host may be in a private network: others are what the provider says.
    pub(crate) configured: &'a str,
    /// The fields of a form that is posted.
    pub(crate) form: &'a [(&'a str, &'a str)],
    pub(crate) authorization: Option<&'a str>,
    /// Media types other than JSON.
    pub(crate) accept: Option<&'static str>,
    /// The answer is signed metadata, which needs no TLS.
    pub(crate) is_signed: bool,
    /// Most bytes of an answer that may be long.
    pub(crate) length_max: Option<usize>,
}

impl<'a> Calls<'a> {
    /// For a request that somebody waits for. `base` is `http.public_url`.
    pub fn new(outbound: &'a Outbound, base: &'a str, now: Timestamp) -> Self {
        Self {
            outbound,
            base,
            now,
            patience: None,
        }
    }

    pub(crate) fn in_background(outbound: &'a Outbound, now: Timestamp) -> Self {
        Self {
            patience: Some(SLOW_LINE),
            ..Self::new(outbound, "", now)
        }
    }

    /// Returns any answer but the failure of a server.
    pub(crate) async fn ask(&self, question: Question<'_>) -> Result<Answer, Failure> {
        let target = Target::parse(question.url).map_err(invalid)?;
        let host = target.host().to_owned();
        let is_named = Target::parse(question.configured).is_ok_and(|it| it.has_host_of(&target));
        let pairs = question.form.iter();
        let pairs: Vec<_> = pairs.map(|(n, v)| format!("{n}={}", encode(v))).collect();
        let call = OutboundRequest {
            purpose: Purpose::Upstream,
            reach: match is_named {
                true => Reach::Named,
                false => Reach::Public,
            },
            target,
            plain: question.is_signed || is_protected(question.url),
            posted: (!pairs.is_empty()).then(|| Posted::form(pairs.join("&"))),
            answer_max: question.length_max.unwrap_or(ANSWER_MAX),
        };
        let mut headers = HeaderMap::new();
        let accept = question.accept.unwrap_or("application/json");
        headers.insert(header::ACCEPT, HeaderValue::from_static(accept));
        if let Some(text) = question.authorization {
            let value = HeaderValue::try_from(text);
            let mut value = value.map_err(|_| invalid("a token contains invalid characters"))?;
            value.set_sensitive(true);
            headers.insert(header::AUTHORIZATION, value);
        }
        match self.outbound.download(call, headers, self.patience).await {
            Ok(answer) if answer.status.is_server_error() => {
                Err(Cause::Silent.because(format!("{host} answers {}", answer.status)))
            }
            Ok(answer) => Ok(answer),
            Err(CallError::Private(_)) => Err(invalid(format!(
                "{host} is in a private network; add that to outbound.private_networks"
            ))),
            Err(error @ CallError::Tls(..)) => {
                Err(Cause::Silent
                    .because(format!("{error}; for a private CA, set outbound.ca_file")))
            }
            Err(error @ (CallError::Connect(..) | CallError::Name(_))) => {
                Err(Cause::Silent.because(format!("{error}; behind a proxy, set outbound.proxy")))
            }
            Err(error) => Err(Cause::Silent.because(error)),
        }
    }

    /// The body of a successful answer. `what` says in errors what was asked for.
    pub(crate) async fn text(&self, what: &str, question: Question<'_>) -> Result<String, Failure> {
        let answer = self.ask(question).await?;
        match answer.status.is_success() {
            true => Ok(String::from_utf8_lossy(&answer.body).into_owned()),
            false => Err(invalid(format!(
                "{what}: the response is {}",
                answer.status
            ))),
        }
    }

    /// The same as JSON.
    pub(crate) async fn json<T: serde::de::DeserializeOwned>(
        &self,
        what: &str,
        question: Question<'_>,
    ) -> Result<T, Failure> {
        let text = self.text(what, question).await?;
        // The parser's message could repeat a part of a token.
        serde_json::from_str(&text)
            .map_err(|_| invalid(format!("{what}: the response is not the expected JSON")))
    }

    /// Exchanges a code of OAuth 2 for tokens.
    pub(crate) async fn tokens(
        &self,
        question: Question<'_>,
    ) -> Result<Map<String, Value>, Failure> {
        let answer = self.ask(question).await?;
        let body: Map<String, Value> = serde_json::from_slice(&answer.body).unwrap_or_default();
        let text = |name| body.get(name).and_then(Value::as_str);
        let Some(error) = text("error") else {
            return match answer.status.is_success() && !body.is_empty() {
                true => Ok(body),
                false => Err(invalid(format!(
                    "no tokens: the response is {}",
                    answer.status
                ))),
            };
        };
        let says = format!("{error} {}", text("error_description").unwrap_or_default());
        Err(match error {
            "invalid_grant" | "bad_verification_code" => {
                Cause::Lost.because(format!("the IdP rejected the authorization code: {says}"))
            }
            _ => invalid(format!(
                "no tokens; compare client id and secret with those at the IdP: {says}"
            )),
        })
    }
}
