//! What a client is about to learn, for the page that asks whether it may.

use serde_json::Value;

use crate::claims::release_claims;
use castor_services::RegisteredService;
use castor_services::oidc::EMAIL_VERIFIED;
use castor_services::user_view::UserView;
use castor_sso::consents::Disclosure;
use castor_sso::sign_in::request::RequestContext;

/// The claims with the name of a user, and what stands for it if the client gets a pseudonym.
const SUBJECT: &str = "sub";
const USER_NAME: &str = "preferred_username";
const PSEUDONYM: &str = "pseudonym";

/// Whether users are asked what the client learns.
pub(crate) fn needs_consent(context: &RequestContext<'_>, registered: &RegisteredService) -> bool {
    let asks = registered
        .oidc
        .as_ref()
        .is_some_and(|terms| terms.asks_consent);
    asks && context.sso.config.load().oidc.ask_consent
}

/// What the client learns about this user with these scopes and single claims.
pub(crate) fn describe_release(
    context: &RequestContext<'_>,
    user: UserView<'_>,
    scopes: &[String],
    single: &[String],
) -> Option<Disclosure> {
    let terms = user.service().oidc.as_ref()?;
    let released = release_claims(context, user, scopes, single)?;
    let (name, subject) = match released.username {
        Some(username) => (SUBJECT, vec![username]),
        None => (PSEUDONYM, vec![released.subject]),
    };
    let claims = released
        .claims
        .iter()
        .filter(|(name, _)| *name != EMAIL_VERIFIED);
    let claims = claims.map(|(name, value)| (name.clone(), values(value)));
    // Most clients get the user name twice.
    let others = claims.filter(|(name, values)| name != USER_NAME || *values != subject);
    let mut attributes: Vec<_> = others.collect();
    attributes.insert(0, (name.to_owned(), subject));
    Some(Disclosure {
        application: terms.client_id.clone(),
        scopes: terms.permitted(scopes).into_iter().collect(),
        attributes,
        asks_again: false,
    })
}

/// A claim as users read it.
fn values(claim: &Value) -> Vec<String> {
    match claim {
        Value::Null => Vec::new(),
        Value::String(text) => vec![text.clone()],
        Value::Array(all) => all.iter().flat_map(values).collect(),
        Value::Object(members) => members.values().flat_map(values).collect(),
        other => vec![other.to_string()],
    }
}
