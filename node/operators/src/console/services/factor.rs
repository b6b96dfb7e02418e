//! Converts between the MFA choice in the form and `multifactorPolicy` in the definition.

use serde_json::{Map, Value as Json, json};

use super::fields::{JAVA_PACKAGE, OTHER, json_list};
use castor_services::factors::Factor;

const POLICY_KEY: &str = "multifactorPolicy";
const PROVIDERS_KEY: &str = "multifactorAuthenticationProviders";
const FAILURE_MODE_KEY: &str = "failureMode";

/// Returns the choices to offer. Those with Duo are omitted unless Duo is configured or already
/// chosen.
pub(super) fn available_choices(has_duo: bool, current: &str) -> Vec<&'static str> {
    let is_offered = |(choice, factors): &(&str, Vec<Factor>)| {
        has_duo || *choice == current || !factors.contains(&Factor::Duo)
    };
    choices().filter(is_offered).map(|(name, _)| name).collect()
}

/// Returns each choice with the factors that it accepts: none, any built-in factor, one specific
/// factor, or all.
fn choices() -> impl Iterator<Item = (&'static str, Vec<Factor>)> {
    let kinds = Factor::BUILT_IN.into_iter().rev().chain([Factor::Duo]);
    let kinds = kinds.map(|factor| (factor.names().label, vec![factor]));
    [("no", Vec::new()), ("any", Factor::BUILT_IN.to_vec())]
        .into_iter()
        .chain(kinds)
        .chain([("all", Factor::ALL.to_vec())])
}

/// Returns the choice that is equivalent to the definition, or [`OTHER`] if there is none.
pub(super) fn read_choice(document: &Json) -> String {
    let policy = document[POLICY_KEY].as_object();
    let mut members = policy.into_iter().flatten();
    // Apereo CAS writes these values for unset members.
    let is_unset = |value: &Json| matches!(value, Json::Null | Json::Bool(false));
    let is_supported = |name: &str| ["@class", PROVIDERS_KEY, FAILURE_MODE_KEY].contains(&name);
    let is_simple = members.all(|(name, value)| is_supported(name) || is_unset(value));
    let ids = json_list(&document[POLICY_KEY][PROVIDERS_KEY]);
    let factors: Option<Vec<Factor>> = ids.iter().map(|id| Factor::parse(id)).collect();
    let matching = factors.filter(|_| is_simple).and_then(|factors| {
        let is_same = |accepted: &[Factor]| {
            let mut known_factors = Factor::ALL.iter();
            known_factors.all(|factor| accepted.contains(factor) == factors.contains(factor))
        };
        choices().find(|(_, accepted)| is_same(accepted))
    });
    matching.map_or(OTHER, |(choice, _)| choice).to_owned()
}

/// Writes a choice into a definition.
pub(super) fn write_choice(choice: &str, document: &mut Map<String, Json>) {
    let selected = choices().find(|(name, _)| *name == choice);
    match selected {
        None => {}
        Some((_, factors)) if factors.is_empty() => drop(document.shift_remove(POLICY_KEY)),
        Some((_, factors)) => {
            let ids: Vec<&str> = factors.iter().map(|factor| factor.id()).collect();
            let mut policy = json!({
                "@class": format!("{JAVA_PACKAGE}DefaultRegisteredServiceMultifactorPolicy"),
                PROVIDERS_KEY: ["java.util.HashSet", ids],
            });
            // Preserve the failure mode, which the form does not show.
            if let Some(mode) = document
                .get(POLICY_KEY)
                .and_then(|before| before.get(FAILURE_MODE_KEY))
                && factors.contains(&Factor::Duo)
            {
                policy[FAILURE_MODE_KEY] = mode.clone();
            }
            document.insert(POLICY_KEY.to_owned(), policy);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use castor_services::RegisteredService;

    #[test]
    fn choice_round_trips_and_requires_its_factors() {
        let mut document = json!({
            "@class": "org.apereo.cas.services.CasRegisteredService",
            "serviceId": "^https://a.example/.*", "name": "A", "id": 1,
        });
        for (choice, factors) in choices().chain(choices().take(1)) {
            write_choice(choice, document.as_object_mut().unwrap());
            assert_eq!(read_choice(&document), choice);
            let text = document.to_string();
            let service = RegisteredService::parse(&text, &mut Default::default()).unwrap();
            assert_eq!(service.factors.factors, factors, "{text}");
        }
    }

    #[test]
    fn unsupported_policy_is_preserved() {
        for (policy, choice) in [
            (
                json!({ "bypassEnabled": false, "failureMode": "CLOSED" }),
                "no",
            ),
            (
                json!({ PROVIDERS_KEY: ["mfa-webauthn"], "script": null }),
                "key",
            ),
            (
                json!({ PROVIDERS_KEY: ["mfa-gauth"], "forceExecution": true }),
                OTHER,
            ),
            (json!({ PROVIDERS_KEY: ["mfa-duo"] }), "duo"),
            (json!({ PROVIDERS_KEY: ["mfa-duo-staff"] }), OTHER),
        ] {
            let mut document = json!({ POLICY_KEY: policy });
            assert_eq!(read_choice(&document), choice, "{document}");
            let before = document.clone();
            write_choice(OTHER, document.as_object_mut().unwrap());
            assert_eq!(document, before);
        }
    }
}
