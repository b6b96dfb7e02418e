//! Speaks to an endpoint that was written for Apereo CAS, and translates its response into a verdict.

use castor_config::percent::encode;
use castor_config::types::HookProtocol;
use castor_ops::outbound::Answer;
use http::StatusCode;
use serde::Deserialize;
use serde_json::{Map, Value};

use super::{Event, HookError, Interrupt, Kind, Link, Question, Verdict, parse};
use crate::rest::read_values;

/// The response of a REST interrupt. As in Apereo CAS, it interrupts unless it says otherwise.
#[derive(Deserialize)]
struct InterruptResponse {
    interrupt: Option<bool>,
    block: Option<bool>,
    message: Option<String>,
    links: Option<Map<String, Value>>,
}

/// The URL to get; `None` if such an endpoint has nothing to say about this question.
pub(super) fn url(protocol: HookProtocol, base: &str, question: Question<'_>) -> Option<String> {
    let is_asked = match protocol {
        HookProtocol::ApereoAttributes => question.event == Event::Login,
        HookProtocol::ApereoAccess => question.event == Event::Service,
        // It cannot be told that the user has returned, and would interrupt again.
        HookProtocol::ApereoInterrupt | HookProtocol::Castor => question.resumed.is_none(),
    };
    let separator = if base.contains('?') { '&' } else { '?' };
    let service = question
        .service_url
        .filter(|_| protocol == HookProtocol::ApereoInterrupt);
    let service = service
        .map(|url| format!("&service={}", encode(url)))
        .unwrap_or_default();
    is_asked.then(|| {
        format!(
            "{base}{separator}username={}{service}",
            encode(&question.user.id)
        )
    })
}

pub(super) fn read(protocol: HookProtocol, answer: &Answer) -> Result<Verdict, HookError> {
    match (protocol, answer.status) {
        (HookProtocol::ApereoAccess, StatusCode::OK | StatusCode::ACCEPTED) => Ok(Verdict::ALLOW),
        (HookProtocol::ApereoAccess, status) if !status.is_server_error() => Ok(Verdict::Deny {
            text: String::new(),
        }),
        (HookProtocol::ApereoInterrupt, StatusCode::OK) => Ok(read_interrupt(parse(&answer.body)?)),
        (HookProtocol::ApereoAttributes, StatusCode::OK) => {
            let all: Map<String, Value> = parse(&answer.body)?;
            let attributes = all
                .into_iter()
                .map(|(name, values)| (name, read_values(&values).unwrap_or_default()));
            Ok(Verdict::Allow {
                attributes: attributes.collect(),
                require_mfa: false,
            })
        }
        (_, status) => Err(HookError::Status(status)),
    }
}

fn read_interrupt(response: InterruptResponse) -> Verdict {
    let text = response
        .message
        .unwrap_or_else(|| "Authentication flow is interrupted".to_owned());
    if response.interrupt == Some(false) {
        return Verdict::ALLOW;
    }
    if response.block == Some(true) {
        return Verdict::Deny { text };
    }
    let links = response
        .links
        .into_iter()
        .flatten()
        .map(|(text, url)| Link {
            text,
            url: url.as_str().unwrap_or_default().to_owned(),
        });
    Verdict::Interrupt(Box::new(Interrupt {
        kind: Kind::Message,
        title: String::new(),
        text,
        links: links.collect(),
        url: String::new(),
        state: String::new(),
    }))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn verdict(protocol: HookProtocol, status: u16, body: &'static str) -> Option<Verdict> {
        let answer = Answer {
            status: StatusCode::from_u16(status).unwrap(),
            headers: http::HeaderMap::new(),
            body: body.into(),
        };
        read(protocol, &answer).ok()
    }

    #[test]
    fn responses_for_apereo_cas_become_verdicts() {
        let deny = |text: &str| {
            Some(Verdict::Deny {
                text: text.to_owned(),
            })
        };
        let interrupt = |body| verdict(HookProtocol::ApereoInterrupt, 200, body);
        assert_eq!(
            interrupt(r#"{"interrupt": false, "block": true}"#),
            Some(Verdict::ALLOW)
        );
        assert_eq!(interrupt(r#"{"message": "No", "block": true}"#), deny("No"));
        let page = interrupt(
            r#"{"message": "Hi", "links": {"Go": "https://a.edu/"}, "ssoEnabled": true}"#,
        );
        assert!(
            matches!(page, Some(Verdict::Interrupt(page)) if page.text == "Hi" && page.links.len() == 1)
        );
        assert_eq!(interrupt(""), None);

        let access = |status| verdict(HookProtocol::ApereoAccess, status, "");
        assert_eq!(
            [200, 403, 500].map(access),
            [Some(Verdict::ALLOW), deny(""), None]
        );

        let added = verdict(HookProtocol::ApereoAttributes, 200, r#"{"age": 29}"#);
        assert!(
            matches!(added, Some(Verdict::Allow { attributes, .. }) if attributes["age"] == ["29"])
        );
    }
}
