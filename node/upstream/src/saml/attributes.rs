//! Filters the attributes of an assertion and resolves their names.

use castor_saml::message::ValidatedAssertion;
use castor_saml::metadata::RemoteIdp;
use castor_services::attribute_names::{is_same_attribute, is_scoped};
use castor_user::attributes::Attributes;

use crate::identity::scope;
use crate::provider::UpstreamProvider;

/// The pseudo-attribute that holds the subject.
const NAME_ID: &str = "NameID";
const TRANSIENT: &str = "urn:oasis:names:tc:SAML:2.0:nameid-format:transient";

/// Returns the attributes under their original names, and also under the names that the settings
/// use. Values outside the IdP's scopes are dropped, so that one university cannot impersonate the
/// users of another.
pub(super) fn trusted_attributes(
    provider: &UpstreamProvider,
    idp: &RemoteIdp,
    assertion: &ValidatedAssertion,
) -> Attributes {
    let is_federation = provider.settings.is_federation();
    let is_in_scope = |value: &String| scope(value).is_some_and(|scope| idp.owns_scope(scope));
    let is_trusted = |name: &str, value: &String| {
        let needs_scope_check = is_scoped(name) && (is_federation || idp.has_scopes());
        !(needs_scope_check || is_federation && name == provider.settings.user)
            || is_in_scope(value)
    };
    let mut attributes = Attributes::new();
    let mut add = |name: &str, values: &mut dyn Iterator<Item = &String>| {
        let mut values: Vec<String> = values
            .filter(|value| is_trusted(name, value))
            .cloned()
            .collect();
        values.dedup();
        match attributes.iter_mut().find(|(key, _)| key == name) {
            Some((_, existing)) => existing.extend(values),
            None => attributes.push((name.to_owned(), values)),
        }
    };
    // A transient NameID changes at every login.
    let subject = assertion.name_id.iter();
    let subject = subject.filter(|id| id.format.as_deref() != Some(TRANSIENT));
    add(NAME_ID, &mut subject.map(|id| &id.value));
    let received = assertion
        .attributes
        .iter()
        .filter(|(name, _)| name != NAME_ID);
    for (name, values) in received.clone() {
        add(name, &mut values.iter());
    }
    for claim in provider.referenced_claims() {
        if claim == NAME_ID || received.clone().any(|(name, _)| name == claim) {
            continue;
        }
        let has_standard_name = received
            .clone()
            .any(|(name, _)| is_same_attribute(name, claim));
        let matches_claim = |name: &String| {
            if has_standard_name {
                is_same_attribute(name, claim)
            } else {
                assertion
                    .friendly_names
                    .iter()
                    .any(|(friendly, key)| friendly == claim && key == name)
            }
        };
        let matching = received.clone().filter(|(name, _)| matches_claim(name));
        let mut values = matching
            .flat_map(|(name, values)| values.iter().filter(|value| is_trusted(name, value)));
        add(claim, &mut values);
    }
    attributes.retain(|(_, values)| !values.is_empty());
    attributes
}
