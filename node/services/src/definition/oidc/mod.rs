//! Reads what a definition says about an application that uses OpenID Connect or OAuth 2, with the fields of Apereo CAS's
//! `OidcRegisteredService` and `OAuthRegisteredService`.
//!
//! As for [service providers](super::saml), a field without effect here is an error when ignoring it would trust, release or
//! admit more than its author meant, and a warning when the application could notice a difference.

mod claims;
mod client;
mod grants;
mod lives;
mod others;
mod redirect;
mod subject;

use castor_oidc::claims::Shape;
use castor_signing::KeyKind;

use super::Protocol;
use super::reader::Fields;
use crate::oidc::{ClientProof, Grant, OidcTerms};
use crate::pattern::Pattern;

pub(super) use claims::scope;
pub(super) use subject::PAIRWISE;

/// What the pattern of a definition contains that serves only a detour of Apereo CAS itself.
pub(super) const DETOUR: &str = "callbackAuthorize";

/// Reads all fields of a client. `pattern` is the `serviceId`, unless addresses are compared in another way.
pub(super) fn read(
    fields: &mut Fields<'_, '_>,
    protocol: Protocol,
    service_id: &str,
    pattern: Option<&Pattern>,
) -> OidcTerms {
    let has_openid = protocol == Protocol::Oidc;
    let client_id = client::id(fields);
    let (proof, key_file) = client::proof(fields);
    let is_public = matches!(proof, ClientProof::Public);
    let grants = grants::read(fields, is_public);
    let has_address = grants.contains(&Grant::AuthorizationCode);
    let redirect_uris = redirect::read(service_id, pattern);
    if has_address {
        redirect::review(fields, &redirect_uris, pattern);
    }
    let terms = OidcTerms {
        client_id,
        proof,
        has_openid,
        redirect_uris,
        scopes: fields.texts("scopes").unwrap_or_default(),
        grants,
        renews_refresh_tokens: fields.flag("renewRefreshToken", false) || is_public,
        lives: lives::read(fields),
        userinfo: userinfo(fields),
        signing: signing(fields),
        subject: subject::read(fields, service_id),
        asks_consent: !fields.flag("bypassApprovalPrompt", false),
        audiences: fields.texts("audience").unwrap_or_default(),
        has_jwt_access_tokens: fields.flag("jwtAccessToken", false),
        issuer: fields.web_url("idTokenIssuer"),
        key_file,
    };
    if has_openid && terms.scopes.is_empty() && terms.grants.contains(&Grant::RefreshToken) {
        let says = "is empty, so refresh tokens end with the SSO session. To permit `offline_access`, list it with the other scopes";
        fields.warn_at("scopes", says);
    }
    others::read(fields);
    terms
}

fn userinfo(fields: &mut Fields<'_, '_>) -> Shape {
    const KEY: &str = "userProfileViewType";
    let shape = fields.text(KEY).unwrap_or_default();
    match shape.trim().to_ascii_uppercase().as_str() {
        "" | "NESTED" => Shape::Both,
        "FLAT" => Shape::Flat,
        _ => {
            fields.error_at(KEY, "must be NESTED or FLAT");
            Shape::Both
        }
    }
}

fn signing(fields: &mut Fields<'_, '_>) -> KeyKind {
    const KEY: &str = "idTokenSigningAlg";
    let algorithm = fields.text(KEY).unwrap_or_default();
    match algorithm.trim().to_ascii_uppercase().as_str() {
        "" | "RS256" => return KeyKind::Rsa,
        "ES256" => return KeyKind::P256,
        "NONE" => {
            let says = "would let anyone forge tokens: remove it, and configure the client to verify RS256";
            fields.error_at(KEY, says);
        }
        _ => {
            let says = "has no effect: tokens are signed with RS256, or with ES256 if that is set \
                        here. Configure the client to match";
            fields.warn_at(KEY, says);
        }
    }
    KeyKind::Rsa
}
