//! The second factor that an application demands: one choice in the form, `multifactorPolicy` in the definition.

use serde_json::{Map, Value as Json, json};

use super::fields::{OTHER, PACKAGE, list};
use castor_services::factors::Factor;

const KEY: &str = "multifactorPolicy";
const FACTORS: &str = "multifactorAuthenticationProviders";
const FAILURE_MODE: &str = "failureMode";

/// The choices that the form has beside the present one. Those with Duo need it to be set up.
pub(super) fn offered(has_duo: bool, present: &str) -> Vec<&'static str> {
    let is_offered = |(choice, factors): &(&str, Vec<Factor>)| {
        has_duo || *choice == present || !factors.contains(&Factor::Duo)
    };
    choices().filter(is_offered).map(|(name, _)| name).collect()
}

/// The choices, with what they demand: nothing, any factor of Castor's, one of a kind, or any at all.
fn choices() -> impl Iterator<Item = (&'static str, Vec<Factor>)> {
    let kinds = Factor::OWN.into_iter().rev().chain([Factor::Duo]);
    let kinds = kinds.map(|factor| (factor.names().shown, vec![factor]));
    [("no", Vec::new()), ("any", Factor::OWN.to_vec())]
        .into_iter()
        .chain(kinds)
        .chain([("all", Factor::ALL.to_vec())])
}

/// The choice that says the same as a definition; [`OTHER`] if none does.
pub(super) fn choice_of(document: &Json) -> String {
    let policy = document[KEY].as_object();
    let mut members = policy.into_iter().flatten();
    // What Apereo CAS writes for a member that nobody has set.
    let is_unset = |value: &Json| matches!(value, Json::Null | Json::Bool(false));
    let is_shown = |name: &str| ["@class", FACTORS, FAILURE_MODE].contains(&name);
    let is_simple = members.all(|(name, value)| is_shown(name) || is_unset(value));
    let ids = list(&document[KEY][FACTORS]);
    let factors: Option<Vec<Factor>> = ids.iter().map(|id| Factor::parse(id)).collect();
    let same = factors.filter(|_| is_simple).and_then(|factors| {
        let is_same = |wanted: &[Factor]| {
            let mut all = Factor::ALL.iter();
            all.all(|one| wanted.contains(one) == factors.contains(one))
        };
        choices().find(|(_, wanted)| is_same(wanted))
    });
    same.map_or(OTHER, |(choice, _)| choice).to_owned()
}

/// Writes a choice into a definition.
pub(super) fn choose(choice: &str, document: &mut Map<String, Json>) {
    let found = choices().find(|(name, _)| *name == choice);
    match found {
        None => {}
        Some((_, factors)) if factors.is_empty() => drop(document.shift_remove(KEY)),
        Some((_, factors)) => {
            let ids: Vec<&str> = factors.iter().map(|factor| factor.id()).collect();
            let mut policy = json!({
                "@class": format!("{PACKAGE}DefaultRegisteredServiceMultifactorPolicy"),
                FACTORS: ["java.util.HashSet", ids],
            });
            // The form does not show it.
            if let Some(mode) = document
                .get(KEY)
                .and_then(|before| before.get(FAILURE_MODE))
                && factors.contains(&Factor::Duo)
            {
                policy[FAILURE_MODE] = mode.clone();
            }
            document.insert(KEY.to_owned(), policy);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use castor_services::RegisteredService;

    #[test]
    fn a_choice_is_read_back_and_demands_what_it_says() {
        let mut document = json!({
            "@class": "org.apereo.cas.services.CasRegisteredService",
            "serviceId": "^https://a.example/.*", "name": "A", "id": 1,
        });
        for (choice, factors) in choices().chain(choices().take(1)) {
            choose(choice, document.as_object_mut().unwrap());
            assert_eq!(choice_of(&document), choice);
            let text = document.to_string();
            let service = RegisteredService::read(&text, &mut Default::default()).unwrap();
            assert_eq!(service.factors.factors, factors, "{text}");
        }
    }

    #[test]
    fn what_the_form_cannot_show_stays() {
        for (policy, choice) in [
            (
                json!({ "bypassEnabled": false, "failureMode": "CLOSED" }),
                "no",
            ),
            (json!({ FACTORS: ["mfa-webauthn"], "script": null }), "key"),
            (
                json!({ FACTORS: ["mfa-gauth"], "forceExecution": true }),
                OTHER,
            ),
            (json!({ FACTORS: ["mfa-duo"] }), "duo"),
            (json!({ FACTORS: ["mfa-duo-staff"] }), OTHER),
        ] {
            let mut document = json!({ KEY: policy });
            assert_eq!(choice_of(&document), choice, "{document}");
            let before = document.clone();
            choose(OTHER, document.as_object_mut().unwrap());
            assert_eq!(document, before);
        }
    }
}
