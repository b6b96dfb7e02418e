//! The claims about a user, and about how the user authenticated.

use castor_oidc::claims::ClaimMapping;
use jiff::Timestamp;

use castor_services::authn_context::{AuthnContext, MULTI_FACTOR, PASSWORD_PROTECTED};
use castor_services::oidc::{UserClaims, claim_mapping};
use castor_services::user_view::UserView;
use castor_sso::gate::Authorized;
use castor_sso::sign_in::request::RequestContext;
use castor_user::LoginMethod;
use castor_util::clock;

/// Returns the configured claim mappings and custom scopes.
pub(crate) fn configured_claim_mapping(context: &RequestContext<'_>) -> ClaimMapping {
    claim_mapping(&context.sso.config.load().oidc)
}

/// Returns the claims to release for these scopes and individual claims, or `None` if the user has
/// no subject identifier for the client.
pub(crate) fn release_claims(
    context: &RequestContext<'_>,
    user: UserView<'_>,
    scopes: &[String],
    individual: &[String],
) -> Option<UserClaims> {
    user.claims(scopes, individual, &configured_claim_mapping(context))
}

/// Returns when the user authenticated, or `None` if the external IdP did not report it.
pub(crate) fn auth_time(
    context: &RequestContext<'_>,
    authorized: &Authorized<'_>,
) -> Option<Timestamp> {
    Some(clock::timestamp(
        context
            .sso
            .replica
            .to_wall_time(authorized.authenticated_at()?),
    ))
}

/// Returns the first requested authentication context that the login satisfies.
pub(crate) fn acr(requested: &[String], user: UserView<'_>) -> Option<&'static str> {
    let mut contexts = requested
        .iter()
        .filter_map(|class| AuthnContext::find(class));
    contexts
        .find(|context| user.satisfies(context))
        .map(|context| context.class)
}

/// Like `acr`, but falls back to the default context for the login.
pub(crate) fn acr_or_default(requested: &[String], user: UserView<'_>) -> &'static str {
    acr(requested, user).unwrap_or(if has_mfa(user) {
        MULTI_FACTOR
    } else {
        PASSWORD_PROTECTED
    })
}

/// Returns the authentication method references (RFC 8176).
pub(crate) fn amr(user: UserView<'_>) -> &'static [&'static str] {
    match (user.method(), has_mfa(user)) {
        (LoginMethod::Passkey { .. }, true) => &["pop", "mfa"],
        (LoginMethod::Passkey { .. }, false) => &["pop"],
        (LoginMethod::Password, true) => &["pwd", "mfa"],
        (LoginMethod::Password, false) => &["pwd"],
        // The first factor at an external IdP is unknown.
        (LoginMethod::Upstream(_), true) => &["mfa"],
        (LoginMethod::Upstream(_), false) => &[],
    }
}

fn has_mfa(user: UserView<'_>) -> bool {
    AuthnContext::find(MULTI_FACTOR).is_some_and(|context| user.satisfies(context))
}
