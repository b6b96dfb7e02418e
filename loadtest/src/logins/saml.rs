//! A SAML service provider: its metadata, its requests, and a look at the response.
//!
//! It signs nothing and verifies no signature.

use crate::cas::form;
use crate::clock;
use crate::http::{Answer, HttpRequest, encode};

const ENTITY_ID: &str = "https://sp.castor.test/metadata";
const CONSUMER: &str = "https://sp.castor.test/acs";
const BASE64: &[u8; 64] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789+/";

/// How the browser carries a request to the IdP.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Binding {
    Redirect,
    Post,
}

pub(super) fn metadata() -> String {
    format!(
        r#"<EntityDescriptor xmlns="urn:oasis:names:tc:SAML:2.0:metadata" entityID="{ENTITY_ID}">
  <SPSSODescriptor protocolSupportEnumeration="urn:oasis:names:tc:SAML:2.0:protocol">
    <AssertionConsumerService index="0" Binding="urn:oasis:names:tc:SAML:2.0:bindings:HTTP-POST" Location="{CONSUMER}"/>
  </SPSSODescriptor>
</EntityDescriptor>
"#
    )
}

/// An `AuthnRequest` with this `id` for the IdP at `base`.
pub(super) fn request(base: &str, binding: Binding, id: &str) -> HttpRequest {
    let now = clock::wall_text();
    let xml = format!(
        r#"<AuthnRequest xmlns="urn:oasis:names:tc:SAML:2.0:protocol" ID="{id}" Version="2.0" IssueInstant="{now}">
  <Issuer xmlns="urn:oasis:names:tc:SAML:2.0:assertion">{ENTITY_ID}</Issuer>
</AuthnRequest>"#
    );
    match binding {
        Binding::Redirect => {
            let message = encode(&encode_base64(&deflate(xml.as_bytes())));
            HttpRequest::get(format!(
                "{base}/idp/profile/SAML2/Redirect/SSO?SAMLRequest={message}"
            ))
        }
        Binding::Post => HttpRequest::post_form(
            format!("{base}/idp/profile/SAML2/POST/SSO"),
            &[("SAMLRequest".to_owned(), encode_base64(xml.as_bytes()))],
        ),
    }
}

/// Whether `page` posts a successful response to the request `id`.
pub(super) fn is_success(page: &Answer, id: &str) -> bool {
    let response = form::find_hidden(&page.text(), "SAMLResponse").unwrap_or_default();
    let response = decode_base64(&response);
    let xml = String::from_utf8_lossy(&response);
    xml.contains(&format!("InResponseTo=\"{id}\"")) && xml.contains(":status:Success\"")
}

/// One final block without compression (RFC 1951, 3.2.4). A request is far below its limit of 64 KiB.
fn deflate(data: &[u8]) -> Vec<u8> {
    let length = u16::try_from(data.len()).unwrap_or(u16::MAX);
    [
        &[1][..],
        &length.to_le_bytes(),
        &(!length).to_le_bytes(),
        data,
    ]
    .concat()
}

fn encode_base64(data: &[u8]) -> String {
    let mut text = String::new();
    for chunk in data.chunks(3) {
        let byte = |at: usize| usize::from(chunk.get(at).copied().unwrap_or(0));
        let bits = byte(0) << 16 | byte(1) << 8 | byte(2);
        text.extend((0..4).map(|at| match at <= chunk.len() {
            true => char::from(BASE64[bits >> (18 - 6 * at) & 63]),
            false => '=',
        }));
    }
    text
}

fn decode_base64(text: &str) -> Vec<u8> {
    let digit = |byte| BASE64.iter().position(|digit| *digit == byte);
    let digits: Vec<usize> = text.bytes().filter_map(digit).collect();
    let mut data = Vec::new();
    for chunk in digits.chunks(4) {
        let bits = (0..4).fold(0, |bits, at| bits << 6 | chunk.get(at).unwrap_or(&0));
        data.extend(bits.to_le_bytes()[..3].iter().rev().take(chunk.len() - 1));
    }
    data
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn base64_matches_rfc_4648() {
        for (data, text) in [
            ("foob", "Zm9vYg=="),
            ("fooba", "Zm9vYmE="),
            ("foobar", "Zm9vYmFy"),
        ] {
            assert_eq!(encode_base64(data.as_bytes()), text);
            assert_eq!(decode_base64(text), data.as_bytes());
        }
    }
}
