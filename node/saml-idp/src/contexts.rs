//! Which ways of logging in a service accepts, what that demands of users, and what the response says in the end.
//!
//! The demand becomes a part of the definition for this one request. So it holds wherever a session, a ticket or a program is
//! judged, like all other demands.

use std::sync::Arc;

use castor_saml::message::{Comparison, RequestedContext};

use crate::application::Application;
use crate::request::Request;
use castor_services::RegisteredService;
use castor_services::contexts::{
    CONTEXTS, Context, MULTI_FACTOR, PASSWORD_PROTECTED, without_passkeys,
};
use castor_services::factors::Factor;
use castor_services::user_view::UserView;

impl Application {
    /// The classes that a request accepts, the preferred one first; empty if it names none. `None` if no login satisfies
    /// it, unless the definition says what the response has.
    pub(crate) fn contexts(&self, requested: Option<&RequestedContext>) -> Option<Vec<String>> {
        let Some(requested) = requested.filter(|requested| !requested.classes.is_empty()) else {
            return Some(Vec::new());
        };
        let accepted = accepted(requested);
        let is_served = !accepted.is_empty() || self.terms.context_class.is_some();
        is_served.then(|| {
            let classes = accepted.iter().map(|context| context.class.to_owned());
            classes.collect()
        })
    }

    /// What the response says about the way in which a user logged in; `None` if the service accepts only others.
    pub(crate) fn context_of(&self, request: &Request, user: UserView<'_>) -> Option<String> {
        let is_true = |class: &&str| {
            let context = Context::find(class);
            context.is_some_and(|context| user.satisfies(context))
        };
        let mut accepted = request.contexts.iter().map(String::as_str);
        let found = match request.contexts.is_empty() {
            true => [MULTI_FACTOR, PASSWORD_PROTECTED].into_iter().find(is_true),
            false => accepted.find(is_true),
        };
        let found = found?;
        match self.terms.context_class.as_deref() {
            // The definition may have a class that only this service knows.
            Some(own) if Context::find(own).is_none() || is_true(&own) => Some(own.to_owned()),
            Some(_) => None,
            None => Some(found.to_owned()),
        }
    }
}

/// All contexts that satisfy a request, the preferred one first. What the service names itself, it surely knows.
fn accepted(requested: &RequestedContext) -> Vec<&'static Context> {
    let named = requested.classes.iter();
    let find = |class: &String| {
        CONTEXTS
            .iter()
            .find(|one| one.class.eq_ignore_ascii_case(class))
    };
    let named: Vec<_> = named.filter_map(find).collect();
    let strengths = || named.iter().map(|context| context.strength);
    let (Some(weakest), Some(strongest)) = (strengths().min(), strengths().max()) else {
        return Vec::new();
    };
    let is_other = |context: &&Context| !named.contains(context);
    // No more than needed is asked of users.
    let mut rising: Vec<_> = CONTEXTS.iter().collect();
    rising.sort_by_key(|context| context.strength);
    match requested.comparison {
        Comparison::Exact => named,
        Comparison::Minimum => {
            let others = rising.into_iter().filter(is_other);
            let others = others.filter(|context| context.strength >= weakest);
            named.iter().copied().chain(others).collect()
        }
        Comparison::Better => {
            let better = rising.into_iter();
            better
                .filter(|context| context.strength > weakest)
                .collect()
        }
        // As strong as possible. `CONTEXTS` begins with the strongest.
        Comparison::Maximum => {
            let weaker = CONTEXTS.iter();
            weaker
                .filter(|context| context.strength <= strongest)
                .collect()
        }
    }
}

impl Request {
    /// The definition of the service with what this request demands. A service that also accepts a password, but
    /// prefers a second factor, gets one from those who have one.
    pub(crate) fn apply_demands(
        &self,
        registered: &Arc<RegisteredService>,
    ) -> Arc<RegisteredService> {
        let accepted = self.contexts.iter();
        let accepted: Vec<_> = accepted.filter_map(|class| Context::find(class)).collect();
        let wants_factor = |context: &&Context| context.wants_factor();
        if !accepted.first().is_some_and(wants_factor) {
            return without_passkeys(registered, &accepted)
                .unwrap_or_else(|| Arc::clone(registered));
        }
        let mut changed = RegisteredService::clone(registered);
        if accepted.iter().all(wants_factor) {
            let counts = |factor: &Factor| accepted.iter().any(|one| one.factors.contains(factor));
            let factors: Vec<_> = Factor::ALL.into_iter().filter(counts).collect();
            changed.factors = changed.factors.insisting(&factors);
        } else {
            changed.factors.of_owners |= !self.passive;
        }
        Arc::new(changed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MICROSOFT: &str = "http://schemas.microsoft.com/claims/multipleauthn";
    const TOKEN: &str = "urn:oasis:names:tc:SAML:2.0:ac:classes:TimeSyncToken";
    const SINGLE: &str = "https://refeds.org/profile/sfa";
    const PASSWORD: &str = "urn:oasis:names:tc:SAML:2.0:ac:classes:Password";
    const ANY: &str = "urn:oasis:names:tc:SAML:2.0:ac:classes:unspecified";
    const CARD: &str = "urn:oasis:names:tc:SAML:2.0:ac:classes:Smartcard";

    #[test]
    fn each_comparison_accepts_what_the_standard_says() {
        use Comparison::{Better, Exact, Maximum, Minimum};
        let two = [MULTI_FACTOR, MICROSOFT, TOKEN];
        let one = [PASSWORD_PROTECTED, SINGLE];
        let keys = ["https://refeds.org/profile/mfa/phr", "phr"];
        for (comparison, classes, expected) in [
            (
                Exact,
                &[SINGLE, CARD, MULTI_FACTOR][..],
                vec![SINGLE, MULTI_FACTOR],
            ),
            (Exact, &[CARD], vec![]),
            (Minimum, &[CARD], vec![]),
            (
                Minimum,
                &[TOKEN],
                [&[TOKEN, MULTI_FACTOR, MICROSOFT][..], &keys].concat(),
            ),
            (
                Minimum,
                &[SINGLE],
                [&[SINGLE, PASSWORD_PROTECTED][..], &two, &keys].concat(),
            ),
            (Better, &[PASSWORD], [&one[..], &two, &keys].concat()),
            (Better, &[SINGLE], [&two[..], &keys].concat()),
            (Better, &[MULTI_FACTOR], keys.to_vec()),
            (Maximum, &[PASSWORD], vec![PASSWORD, ANY]),
            (
                Maximum,
                &[TOKEN],
                [&two[..], &one, &[PASSWORD, ANY]].concat(),
            ),
        ] {
            let requested = RequestedContext {
                comparison,
                classes: classes.iter().map(|class| (*class).to_owned()).collect(),
            };
            let found = accepted(&requested);
            let found: Vec<_> = found.iter().map(|context| context.class).collect();
            assert_eq!(found, expected, "{comparison:?} {classes:?}");
        }
    }
}
