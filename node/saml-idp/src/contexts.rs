//! Evaluates `RequestedAuthnContext`, and selects the context class for the assertion.
//!
//! The requirement is merged into a copy of the service definition for this request. It is
//! therefore enforced like any other requirement, for sessions, tickets and API clients alike.

use std::sync::Arc;

use castor_saml::message::{ContextComparison, RequestedAuthnContext};

use crate::request::PendingAuthnRequest;
use crate::sp::SamlSp;
use castor_services::RegisteredService;
use castor_services::authn_context::{
    AUTHN_CONTEXTS, AuthnContext, MULTI_FACTOR, PASSWORD_PROTECTED, without_passkeys,
};
use castor_services::factors::Factor;
use castor_services::user_view::UserView;

impl SamlSp {
    /// Returns the classes that a request accepts, in order of preference, or an empty list if it
    /// names none. Returns `None` if no login could satisfy the request and the service definition
    /// sets no class.
    pub(crate) fn accepted_context_classes(
        &self,
        requested: Option<&RequestedAuthnContext>,
    ) -> Option<Vec<String>> {
        let Some(requested) = requested.filter(|requested| !requested.classes.is_empty()) else {
            return Some(Vec::new());
        };
        let accepted = matching_contexts(requested);
        let is_supported = !accepted.is_empty() || self.settings.context_class.is_some();
        is_supported.then(|| {
            let classes = accepted.iter().map(|context| context.class.to_owned());
            classes.collect()
        })
    }

    /// Returns the class to put into the assertion, or `None` if the login satisfies none that the
    /// SP accepts.
    pub(crate) fn asserted_context_class(
        &self,
        request: &PendingAuthnRequest,
        user: UserView<'_>,
    ) -> Option<String> {
        let is_satisfied = |class: &&str| {
            let context = AuthnContext::find(class);
            context.is_some_and(|context| user.satisfies(context))
        };
        let mut accepted = request.contexts.iter().map(String::as_str);
        let satisfied = if request.contexts.is_empty() {
            [MULTI_FACTOR, PASSWORD_PROTECTED]
                .into_iter()
                .find(is_satisfied)
        } else {
            accepted.find(is_satisfied)
        };
        let satisfied = satisfied?;
        match self.settings.context_class.as_deref() {
            // The service definition may set a class that is specific to this SP.
            Some(configured)
                if AuthnContext::find(configured).is_none() || is_satisfied(&configured) =>
            {
                Some(configured.to_owned())
            }
            Some(_) => None,
            None => Some(satisfied.to_owned()),
        }
    }
}

/// Returns all contexts that satisfy a request, in order of preference. Those that the SP lists are
/// preferred, because it is sure to recognize them.
fn matching_contexts(requested: &RequestedAuthnContext) -> Vec<&'static AuthnContext> {
    let listed = requested.classes.iter();
    let find = |class: &String| {
        AUTHN_CONTEXTS
            .iter()
            .find(|context| context.class.eq_ignore_ascii_case(class))
    };
    let listed: Vec<_> = listed.filter_map(find).collect();
    let strengths = || listed.iter().map(|context| context.strength);
    let (Some(weakest), Some(strongest)) = (strengths().min(), strengths().max()) else {
        return Vec::new();
    };
    let is_other = |context: &&AuthnContext| !listed.contains(context);
    // Weakest first, so that no more than necessary is required of the user.
    let mut ascending: Vec<_> = AUTHN_CONTEXTS.iter().collect();
    ascending.sort_by_key(|context| context.strength);
    match requested.comparison {
        ContextComparison::Exact => listed,
        ContextComparison::Minimum => {
            let others = ascending.into_iter().filter(is_other);
            let others = others.filter(|context| context.strength >= weakest);
            listed.iter().copied().chain(others).collect()
        }
        ContextComparison::Better => {
            let better = ascending.into_iter();
            better
                .filter(|context| context.strength > weakest)
                .collect()
        }
        // As strong as possible. `AUTHN_CONTEXTS` begins with the strongest.
        ContextComparison::Maximum => {
            let weaker = AUTHN_CONTEXTS.iter();
            weaker
                .filter(|context| context.strength <= strongest)
                .collect()
        }
    }
}

impl PendingAuthnRequest {
    /// Returns the service definition with this request's requirements added. If the SP prefers a
    /// second factor but accepts a password, only users who have a factor are asked for it.
    pub(crate) fn apply_contexts(
        &self,
        service: &Arc<RegisteredService>,
    ) -> Arc<RegisteredService> {
        let accepted = self.contexts.iter();
        let accepted: Vec<_> = accepted
            .filter_map(|class| AuthnContext::find(class))
            .collect();
        let wants_factor = |context: &&AuthnContext| context.requires_mfa();
        if !accepted.first().is_some_and(wants_factor) {
            return without_passkeys(service, &accepted).unwrap_or_else(|| Arc::clone(service));
        }
        let mut effective = RegisteredService::clone(service);
        if accepted.iter().all(wants_factor) {
            let is_accepted = |factor: &Factor| {
                accepted
                    .iter()
                    .any(|context| context.factors.contains(factor))
            };
            let factors: Vec<_> = Factor::ALL.into_iter().filter(is_accepted).collect();
            effective.factors = effective.factors.with_asserted_factors(&factors);
        } else {
            effective.factors.require_if_enrolled |= !self.passive;
        }
        Arc::new(effective)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MICROSOFT_MFA: &str = "http://schemas.microsoft.com/claims/multipleauthn";
    const TIME_SYNC_TOKEN: &str = "urn:oasis:names:tc:SAML:2.0:ac:classes:TimeSyncToken";
    const REFEDS_SFA: &str = "https://refeds.org/profile/sfa";
    const PASSWORD: &str = "urn:oasis:names:tc:SAML:2.0:ac:classes:Password";
    const UNSPECIFIED: &str = "urn:oasis:names:tc:SAML:2.0:ac:classes:unspecified";
    const SMARTCARD: &str = "urn:oasis:names:tc:SAML:2.0:ac:classes:Smartcard";

    #[test]
    fn comparisons_follow_the_standard() {
        use ContextComparison::{Better, Exact, Maximum, Minimum};
        let mfa = [MULTI_FACTOR, MICROSOFT_MFA, TIME_SYNC_TOKEN];
        let sfa = [PASSWORD_PROTECTED, REFEDS_SFA];
        let phr = ["https://refeds.org/profile/mfa/phr", "phr"];
        for (comparison, classes, expected) in [
            (
                Exact,
                &[REFEDS_SFA, SMARTCARD, MULTI_FACTOR][..],
                vec![REFEDS_SFA, MULTI_FACTOR],
            ),
            (Exact, &[SMARTCARD], vec![]),
            (Minimum, &[SMARTCARD], vec![]),
            (
                Minimum,
                &[TIME_SYNC_TOKEN],
                [&[TIME_SYNC_TOKEN, MULTI_FACTOR, MICROSOFT_MFA][..], &phr].concat(),
            ),
            (
                Minimum,
                &[REFEDS_SFA],
                [&[REFEDS_SFA, PASSWORD_PROTECTED][..], &mfa, &phr].concat(),
            ),
            (Better, &[PASSWORD], [&sfa[..], &mfa, &phr].concat()),
            (Better, &[REFEDS_SFA], [&mfa[..], &phr].concat()),
            (Better, &[MULTI_FACTOR], phr.to_vec()),
            (Maximum, &[PASSWORD], vec![PASSWORD, UNSPECIFIED]),
            (
                Maximum,
                &[TIME_SYNC_TOKEN],
                [&mfa[..], &sfa, &[PASSWORD, UNSPECIFIED]].concat(),
            ),
        ] {
            let requested = RequestedAuthnContext {
                comparison,
                classes: classes.iter().map(|class| (*class).to_owned()).collect(),
            };
            let actual = matching_contexts(&requested);
            let actual: Vec<_> = actual.iter().map(|context| context.class).collect();
            assert_eq!(actual, expected, "{comparison:?} {classes:?}");
        }
    }
}
