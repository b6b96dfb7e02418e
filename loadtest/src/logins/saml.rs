//! A minimal SAML service provider. It neither signs requests nor verifies signatures.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;

use crate::cas::form;
use crate::clock;
use crate::http::{HttpRequest, HttpResponse, encode};

const ENTITY_ID: &str = "https://sp.castor.test/metadata";
const ACS_URL: &str = "https://sp.castor.test/acs";

/// How the browser carries a request to the IdP.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum RequestBinding {
    Redirect,
    Post,
}

pub(super) fn metadata() -> String {
    format!(
        r#"<EntityDescriptor xmlns="urn:oasis:names:tc:SAML:2.0:metadata" entityID="{ENTITY_ID}">
  <SPSSODescriptor protocolSupportEnumeration="urn:oasis:names:tc:SAML:2.0:protocol">
    <AssertionConsumerService index="0" Binding="urn:oasis:names:tc:SAML:2.0:bindings:HTTP-POST" Location="{ACS_URL}"/>
  </SPSSODescriptor>
</EntityDescriptor>
"#
    )
}

/// An `AuthnRequest` with this `id` for the IdP at `base`.
pub(super) fn authn_request(base: &str, binding: RequestBinding, id: &str) -> HttpRequest {
    let now = clock::now_rfc3339();
    let xml = format!(
        r#"<AuthnRequest xmlns="urn:oasis:names:tc:SAML:2.0:protocol" ID="{id}" Version="2.0" IssueInstant="{now}">
  <Issuer xmlns="urn:oasis:names:tc:SAML:2.0:assertion">{ENTITY_ID}</Issuer>
</AuthnRequest>"#
    );
    match binding {
        RequestBinding::Redirect => {
            let message = encode(&STANDARD.encode(deflate(xml.as_bytes())));
            HttpRequest::get(format!(
                "{base}/idp/profile/SAML2/Redirect/SSO?SAMLRequest={message}"
            ))
        }
        RequestBinding::Post => HttpRequest::post_form(
            format!("{base}/idp/profile/SAML2/POST/SSO"),
            &[("SAMLRequest".to_owned(), STANDARD.encode(xml))],
        ),
    }
}

/// Whether `page` posts a successful response to the request `id`.
pub(super) fn is_success(page: &HttpResponse, id: &str) -> bool {
    let response = form::find_hidden(&page.text(), "SAMLResponse").unwrap_or_default();
    let response = STANDARD.decode(response).unwrap_or_default();
    let xml = String::from_utf8_lossy(&response);
    xml.contains(&format!("InResponseTo=\"{id}\"")) && xml.contains(":status:Success\"")
}

/// Encodes `data` as a single uncompressed DEFLATE block (RFC 1951, 3.2.4). A request is far below
/// the block size limit of 64 KiB.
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
