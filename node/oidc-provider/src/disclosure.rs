//! Describes the claims that a client will receive, for the consent page.

use castor_oidc::claims::PREFERRED_USERNAME;
use serde_json::Value;

use crate::claims::release_claims;
use castor_services::RegisteredService;
use castor_services::oidc::EMAIL_VERIFIED;
use castor_services::user_view::UserView;
use castor_sso::consents::ConsentRequest;
use castor_sso::sign_in::request::RequestContext;

/// The page shows a pseudonymous subject under `PSEUDONYM_LABEL` instead.
const SUBJECT_CLAIM: &str = "sub";
const PSEUDONYM_LABEL: &str = "pseudonym";

/// Returns whether users must consent before this client receives claims.
pub(crate) fn needs_consent(context: &RequestContext<'_>, service: &RegisteredService) -> bool {
    let is_required = service
        .oidc
        .as_ref()
        .is_some_and(|settings| settings.requires_consent);
    is_required && context.sso.config.load().oidc.ask_consent
}

/// Lists the claims that these scopes and individual claims would release.
pub(crate) fn describe_release(
    context: &RequestContext<'_>,
    user: UserView<'_>,
    scopes: &[String],
    individual: &[String],
) -> Option<ConsentRequest> {
    let settings = user.service().oidc.as_ref()?;
    let released = release_claims(context, user, scopes, individual)?;
    let (name, subject) = match released.username {
        Some(username) => (SUBJECT_CLAIM, vec![username]),
        None => (PSEUDONYM_LABEL, vec![released.subject]),
    };
    let claims = released
        .claims
        .iter()
        .filter(|(name, _)| *name != EMAIL_VERIFIED);
    let claims = claims.map(|(name, value)| (name.clone(), display_values(value)));
    // Most clients get the user name in two claims. Show it once.
    let others = claims.filter(|(name, values)| name != PREFERRED_USERNAME || *values != subject);
    let mut attributes: Vec<_> = others.collect();
    attributes.insert(0, (name.to_owned(), subject));
    Some(ConsentRequest {
        service: settings.client_id.clone(),
        scopes: settings.permitted_scopes(scopes).into_iter().collect(),
        attributes,
        force_prompt: false,
    })
}

/// Flattens a claim into strings for display.
fn display_values(claim: &Value) -> Vec<String> {
    match claim {
        Value::Null => Vec::new(),
        Value::String(text) => vec![text.clone()],
        Value::Array(items) => items.iter().flat_map(display_values).collect(),
        Value::Object(members) => members.values().flat_map(display_values).collect(),
        other => vec![other.to_string()],
    }
}
