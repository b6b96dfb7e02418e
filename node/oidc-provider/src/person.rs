//! What a client reads about the way in which a user logged in.

use castor_oidc::claims::Names;
use castor_proto::ticket::Principal;

use castor_services::contexts::{Context, MULTI_FACTOR, PASSWORD_PROTECTED};
use castor_services::factors::is_by_passkey;
use castor_services::oidc::names;
use castor_services::upstream;
use castor_sso::sign_in::request::RequestContext;

/// The attributes behind the claims, and the scopes of this installation.
pub(crate) fn claim_names(context: &RequestContext<'_>) -> Names {
    names(&context.sso.config.load().oidc)
}

/// The way of logging in that a client reads: the first of those it knows that is true. `None` if none is.
pub(crate) fn acr(wanted: &[String], principal: &Principal) -> Option<&'static str> {
    let known = wanted.iter().filter_map(|class| Context::find(class));
    let mut known = known.filter(|context| context.is_true_of(principal));
    known.next().map(|context| context.class)
}

/// The same for a client that also takes others.
pub(crate) fn acr_or_usual(wanted: &[String], principal: &Principal) -> &'static str {
    let usual = if has_factor(principal) {
        MULTI_FACTOR
    } else {
        PASSWORD_PROTECTED
    };
    acr(wanted, principal).unwrap_or(usual)
}

/// How a user proved who they are, in the words of RFC 8176.
pub(crate) fn amr(principal: &Principal) -> &'static [&'static str] {
    // Nobody here knows what another provider has asked for.
    match (upstream::provider(principal), has_factor(principal)) {
        (None, _) if is_by_passkey(principal) => &["pop", "mfa"],
        (None, true) => &["pwd", "mfa"],
        (None, false) => &["pwd"],
        (Some(_), true) => &["mfa"],
        (Some(_), false) => &[],
    }
}

fn has_factor(principal: &Principal) -> bool {
    Context::find(MULTI_FACTOR).is_some_and(|context| context.is_true_of(principal))
}
