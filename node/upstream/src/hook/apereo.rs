//! Speaks to an endpoint that was written for Apereo CAS, and translates its response into a verdict.

use castor_config::types::HookProtocol;
use castor_ops::outbound::Answer;
use castor_util::percent::encode;
use http::StatusCode;
use serde::Deserialize;
use serde_json::{Map, Value};

use super::{Event, HookError, Interrupt, Kind, LINKS_MAX, Link, Question, Verdict, parse};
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
    let mut url = format!(
        "{base}{separator}username={}",
        encode(question.user.name.as_str())
    );
    if protocol == HookProtocol::ApereoInterrupt {
        let pattern = question.service.map(|one| one.service_id.as_str());
        for (name, value) in [
            ("service", question.service_url),
            ("registeredService", pattern),
        ] {
            url.extend(value.map(|value| format!("&{name}={}", encode(value))));
        }
    }
    is_asked.then_some(url)
}

pub(super) fn read(protocol: HookProtocol, answer: &Answer) -> Result<Verdict, HookError> {
    match (protocol, answer.status) {
        (HookProtocol::ApereoAccess, StatusCode::OK | StatusCode::ACCEPTED) => Ok(Verdict::ALLOW),
        (HookProtocol::ApereoAccess, status) if !status.is_server_error() => Ok(Verdict::Deny {
            text: String::new(),
        }),
        (HookProtocol::ApereoInterrupt, StatusCode::OK) => Ok(read_interrupt(parse(&answer.body)?)),
        // Apereo CAS ignores the status. A block must not become a failure, which an optional hook would let pass.
        (HookProtocol::ApereoInterrupt, status) => match parse(&answer.body).map(read_interrupt) {
            Ok(denial @ Verdict::Deny { .. }) => Ok(denial),
            _ => Err(HookError::Status(status)),
        },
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
    if response.interrupt == Some(false) {
        return Verdict::ALLOW;
    }
    let mut text = response
        .message
        .filter(|text| !text.is_empty())
        .unwrap_or_else(|| "Authentication flow is interrupted".to_owned());
    let is_blocked = response.block == Some(true);
    let mut links = Vec::new();
    for (label, url) in response.links.into_iter().flatten() {
        let link = Link {
            text: label,
            url: url.as_str().unwrap_or_default().to_owned(),
        };
        // What the page cannot link to is still shown.
        match !is_blocked && link.is_safe() && links.len() < LINKS_MAX {
            true => links.push(link),
            false => text.push_str(&format!("\n{}: {}", link.text, link.url)),
        }
    }
    if is_blocked {
        return Verdict::Deny { text };
    }
    Verdict::Interrupt(Box::new(Interrupt {
        kind: Kind::Message,
        title: String::new(),
        text,
        links,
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
        let page = interrupt(r#"{"message": "Hi", "links": {"Go": "/help"}}"#);
        assert!(
            matches!(page, Some(Verdict::Interrupt(page)) if page.text == "Hi\nGo: /help" && page.links.is_empty())
        );
        let refused = |body| verdict(HookProtocol::ApereoInterrupt, 403, body);
        let block = r#"{"message": "No", "block": true, "links": {"Pay": "https://a.edu/"}}"#;
        assert_eq!(refused(block), deny("No\nPay: https://a.edu/"));
        assert_eq!(refused(r#"{"interrupt": false}"#), None);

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
