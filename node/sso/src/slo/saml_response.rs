//! Parses a SAML SP's response to a back-channel logout request.

use castor_saml::message::LogoutResponse;
use castor_saml::namespace::PROTOCOL;
use castor_saml::xml::{Element, XmlLimits, parse};

pub(super) const MAX_RESPONSE_BYTES: usize = 64 * 1024;

/// Returns why the SP did not end its session. A body without a `LogoutResponse` is treated as
/// success.
pub(super) fn find_refusal(body: &[u8]) -> Option<String> {
    let envelope = parse(body, &XmlLimits::MESSAGE).ok()?;
    let mut messages = envelope.elements().flat_map(Element::elements);
    let response = messages.find(|message| message.is(PROTOCOL, "LogoutResponse"))?;
    LogoutResponse::parse(response).ok()?.failure_reason()
}

#[cfg(test)]
mod tests {
    use castor_saml::binding::soap::envelope;
    use castor_saml::message::{MessageHeader, SamlStatus, SamlStatusCode, SamlStatusDetail};

    use super::*;

    #[test]
    fn only_failure_status_is_a_refusal() {
        let refusal_for = |status: SamlStatus| {
            let response = LogoutResponse {
                header: MessageHeader {
                    id: "_a".to_owned(),
                    issue_instant: "2030-01-01T00:00:00Z".parse().unwrap(),
                    destination: None,
                    issuer: "https://app.example.edu/saml".to_owned(),
                },
                in_response_to: None,
                status,
                signed: false,
            };
            find_refusal(envelope(&response.write()).as_bytes())
        };
        assert_eq!(refusal_for(SamlStatus::SUCCESS), None);
        let unknown = SamlStatus::failure(
            SamlStatusCode::Requester,
            SamlStatusDetail::UnknownPrincipal,
        );
        assert_eq!(refusal_for(unknown), None);
        let denied =
            SamlStatus::failure(SamlStatusCode::Responder, SamlStatusDetail::RequestDenied);
        assert_eq!(refusal_for(denied).unwrap(), "it answered RequestDenied");
        let failed = SamlStatus {
            code: SamlStatusCode::Responder,
            ..SamlStatus::SUCCESS
        };
        assert_eq!(refusal_for(failed).unwrap(), "it answered Responder");
        for body in ["", "OK", "<html/>"] {
            assert_eq!(find_refusal(body.as_bytes()), None, "{body}");
        }
    }
}
