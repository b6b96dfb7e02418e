//! Calls an endpoint that was written for Apereo CAS, and translates its response into a verdict.

use castor_config::types::HookProtocol;
use castor_outbound::OutboundResponse;
use castor_util::percent::encode;
use http::StatusCode;
use serde::Deserialize;
use serde_json::{Map, Value};

use super::{
    HookError, HookEvent, HookRequest, HookVerdict, Interrupt, InterruptKind, InterruptLink,
    MAX_LINKS, parse,
};
use crate::rest::parse_values;

/// The response of a REST interrupt. As in Apereo CAS, `interrupt` defaults to true.
#[derive(Deserialize)]
struct InterruptResponse {
    interrupt: Option<bool>,
    block: Option<bool>,
    message: Option<String>,
    links: Option<Map<String, Value>>,
}

/// Returns the URL to fetch, or `None` if this kind of endpoint does not apply to the request.
pub(super) fn request_url(
    protocol: HookProtocol,
    base: &str,
    request: HookRequest<'_>,
) -> Option<String> {
    let applies = match protocol {
        HookProtocol::ApereoAttributes => request.event == HookEvent::Login,
        HookProtocol::ApereoAccess => request.event == HookEvent::Service,
        // The protocol cannot express that the user has returned, so the endpoint would interrupt
        // again.
        HookProtocol::ApereoInterrupt | HookProtocol::Castor => request.resumed.is_none(),
    };
    let separator = if base.contains('?') { '&' } else { '?' };
    let mut url = format!(
        "{base}{separator}username={}",
        encode(request.user.name.as_str())
    );
    if protocol == HookProtocol::ApereoInterrupt {
        let pattern = request.service.map(|service| service.service_id.as_str());
        for (name, value) in [
            ("service", request.service_url),
            ("registeredService", pattern),
        ] {
            url.extend(value.map(|value| format!("&{name}={}", encode(value))));
        }
    }
    applies.then_some(url)
}

pub(super) fn parse_response(
    protocol: HookProtocol,
    response: &OutboundResponse,
) -> Result<HookVerdict, HookError> {
    match (protocol, response.status) {
        (HookProtocol::ApereoAccess, StatusCode::OK | StatusCode::ACCEPTED) => {
            Ok(HookVerdict::ALLOW)
        }
        (HookProtocol::ApereoAccess, status) if !status.is_server_error() => {
            Ok(HookVerdict::Deny {
                text: String::new(),
            })
        }
        (HookProtocol::ApereoInterrupt, StatusCode::OK) => {
            Ok(interrupt_verdict(parse(&response.body)?))
        }
        // Apereo CAS ignores the status. A block must not become a failure, which an optional hook
        // would ignore.
        (HookProtocol::ApereoInterrupt, status) => {
            match parse(&response.body).map(interrupt_verdict) {
                Ok(denial @ HookVerdict::Deny { .. }) => Ok(denial),
                _ => Err(HookError::Status(status)),
            }
        }
        (HookProtocol::ApereoAttributes, StatusCode::OK) => {
            let fields: Map<String, Value> = parse(&response.body)?;
            let attributes = fields
                .into_iter()
                .map(|(name, values)| (name, parse_values(&values).unwrap_or_default()));
            Ok(HookVerdict::Allow {
                attributes: attributes.collect(),
                require_mfa: false,
            })
        }
        (_, status) => Err(HookError::Status(status)),
    }
}

fn interrupt_verdict(response: InterruptResponse) -> HookVerdict {
    if response.interrupt == Some(false) {
        return HookVerdict::ALLOW;
    }
    let mut text = response
        .message
        .filter(|text| !text.is_empty())
        .unwrap_or_else(|| "Authentication flow is interrupted".to_owned());
    let is_blocked = response.block == Some(true);
    let mut links = Vec::new();
    for (label, url) in response.links.into_iter().flatten() {
        let link = InterruptLink {
            text: label,
            url: url.as_str().unwrap_or_default().to_owned(),
        };
        // Links that cannot be rendered as such are displayed as text.
        if !is_blocked && link.is_safe() && links.len() < MAX_LINKS {
            links.push(link)
        } else {
            text.push_str(&format!("\n{}: {}", link.text, link.url))
        }
    }
    if is_blocked {
        return HookVerdict::Deny { text };
    }
    HookVerdict::Interrupt(Box::new(Interrupt {
        kind: InterruptKind::Message,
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

    fn verdict(protocol: HookProtocol, status: u16, body: &'static str) -> Option<HookVerdict> {
        let response = OutboundResponse {
            status: StatusCode::from_u16(status).unwrap(),
            headers: http::HeaderMap::new(),
            body: body.into(),
        };
        parse_response(protocol, &response).ok()
    }

    #[test]
    fn responses_for_apereo_cas_become_verdicts() {
        let deny = |text: &str| {
            Some(HookVerdict::Deny {
                text: text.to_owned(),
            })
        };
        let interrupt = |body| verdict(HookProtocol::ApereoInterrupt, 200, body);
        assert_eq!(
            interrupt(r#"{"interrupt": false, "block": true}"#),
            Some(HookVerdict::ALLOW)
        );
        assert_eq!(interrupt(r#"{"message": "No", "block": true}"#), deny("No"));
        let page = interrupt(
            r#"{"message": "Hi", "links": {"Go": "https://a.edu/"}, "ssoEnabled": true}"#,
        );
        assert!(
            matches!(page, Some(HookVerdict::Interrupt(page)) if page.text == "Hi" && page.links.len() == 1)
        );
        assert_eq!(interrupt(""), None);
        let page = interrupt(r#"{"message": "Hi", "links": {"Go": "/help"}}"#);
        assert!(
            matches!(page, Some(HookVerdict::Interrupt(page)) if page.text == "Hi\nGo: /help" && page.links.is_empty())
        );
        let refused = |body| verdict(HookProtocol::ApereoInterrupt, 403, body);
        let block = r#"{"message": "No", "block": true, "links": {"Pay": "https://a.edu/"}}"#;
        assert_eq!(refused(block), deny("No\nPay: https://a.edu/"));
        assert_eq!(refused(r#"{"interrupt": false}"#), None);

        let access = |status| verdict(HookProtocol::ApereoAccess, status, "");
        assert_eq!(
            [200, 403, 500].map(access),
            [Some(HookVerdict::ALLOW), deny(""), None]
        );

        let added = verdict(HookProtocol::ApereoAttributes, 200, r#"{"age": 29}"#);
        assert!(
            matches!(added, Some(HookVerdict::Allow { attributes, .. }) if attributes["age"] == ["29"])
        );
    }
}
