//! Parses the settings of an OIDC or OAuth 2 client: Apereo CAS's `OidcRegisteredService` and
//! `OAuthRegisteredService`.
//!
//! As for [SPs](super::saml), an unsupported field is an error if ignoring it would weaken security
//! or release more data. It is a warning if the client could notice the difference.

mod claims;
mod client;
mod grants;
mod redirect;
mod subject;
mod token_lifetimes;
mod unsupported;

use castor_oidc::claims::UserinfoFormat;
use castor_signing::KeyKind;

use super::ServiceProtocol;
use super::reader::FieldReader;
use crate::oidc::{AllowedGrant, ClientAuthMethod, OidcClientSettings};
use crate::pattern::Pattern;

pub(super) use claims::read_scope_policy;
pub(super) use subject::PAIRWISE_CLASS;

/// Identifies the definition that Apereo CAS needs for its internal OAuth callback.
pub(super) const APEREO_CALLBACK_PATH: &str = "callbackAuthorize";

/// Reads all client settings. `pattern` is the compiled `serviceId`, unless the matching strategy
/// is not a regular expression.
pub(super) fn read(
    fields: &mut FieldReader<'_, '_>,
    protocol: ServiceProtocol,
    service_id: &str,
    pattern: Option<&Pattern>,
) -> OidcClientSettings {
    let allows_openid = protocol == ServiceProtocol::Oidc;
    let client_id = client::read_id(fields);
    let (auth_method, key_file) = client::read_auth_method(fields);
    let is_public = matches!(auth_method, ClientAuthMethod::Public);
    let grants = grants::read(fields, is_public);
    let uses_redirects = grants.contains(&AllowedGrant::AuthorizationCode);
    let redirect_uris = redirect::read(service_id, pattern);
    if uses_redirects {
        redirect::check_redirect_uris(fields, &redirect_uris, pattern);
    }
    let settings = OidcClientSettings {
        client_id,
        auth_method,
        allows_openid,
        redirect_uris,
        scopes: fields.text_list("scopes").unwrap_or_default(),
        grants,
        has_default_grants: !fields.is_set(grants::GRANT_TYPES_KEY),
        rotates_refresh_tokens: fields.flag("renewRefreshToken", false) || is_public,
        token_lifetimes: token_lifetimes::read(fields),
        userinfo_format: read_userinfo_format(fields),
        signing_key_kind: read_signing_algorithm(fields),
        subject: subject::read(fields, service_id),
        requires_consent: !fields.flag("bypassApprovalPrompt", false),
        audiences: fields.text_list("audience").unwrap_or_default(),
        has_jwt_access_tokens: fields.flag("jwtAccessToken", false),
        issuer: fields.web_url("idTokenIssuer"),
        allows_query_parameters: read_query_permission(fields),
        key_file,
    };
    if allows_openid
        && settings.scopes.is_empty()
        && settings.grants.contains(&AllowedGrant::RefreshToken)
    {
        let message = "is empty, so refresh tokens end with the SSO session. To permit `offline_access`, list it with the other scopes";
        fields.warn_at("scopes", message);
    }
    unsupported::check(fields);
    settings
}

fn read_query_permission(fields: &mut FieldReader<'_, '_>) -> Option<bool> {
    const KEY: &str = "allowQueryParameters";
    let is_allowed = fields.flag(KEY, false);
    (is_allowed || fields.is_set(KEY)).then_some(is_allowed)
}

fn read_userinfo_format(fields: &mut FieldReader<'_, '_>) -> UserinfoFormat {
    const KEY: &str = "userProfileViewType";
    let view_type = fields.text(KEY).unwrap_or_default();
    match view_type.trim().to_ascii_uppercase().as_str() {
        "" | "NESTED" => UserinfoFormat::Both,
        "FLAT" => UserinfoFormat::Flat,
        _ => {
            fields.error_at(KEY, "must be NESTED or FLAT");
            UserinfoFormat::Both
        }
    }
}

fn read_signing_algorithm(fields: &mut FieldReader<'_, '_>) -> KeyKind {
    const KEY: &str = "idTokenSigningAlg";
    let algorithm = fields.text(KEY).unwrap_or_default();
    match algorithm.trim().to_ascii_uppercase().as_str() {
        "" | "RS256" => return KeyKind::Rsa,
        "ES256" => return KeyKind::P256,
        "NONE" => {
            let message = "would let anyone forge tokens: remove it, and configure the client to verify RS256";
            fields.error_at(KEY, message);
        }
        _ => {
            let message = "has no effect: tokens are signed with RS256, or with ES256 if that is set \
                        here. Configure the client to match";
            fields.warn_at(KEY, message);
        }
    }
    KeyKind::Rsa
}
