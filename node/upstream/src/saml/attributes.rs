//! Which attributes of an assertion count, and under which names.

use castor_saml::message::SignedIn;
use castor_saml::metadata::RemoteProvider;
use castor_services::official::{is_same, is_scoped};
use castor_user::attributes::Attributes;

use crate::identity::scope_of;
use crate::provider::Provider;

/// The attribute that stands for the subject.
const NAME_ID: &str = "NameID";
const TRANSIENT: &str = "urn:oasis:names:tc:SAML:2.0:nameid-format:transient";

/// The attributes as they were sent, and again under the names that the table has for them. Values in a scope that is not the
/// provider's are left out: otherwise one university could name the people of another.
pub(super) fn that_count(
    provider: &Provider,
    remote: &RemoteProvider,
    signed_in: &SignedIn,
) -> Attributes {
    let is_federation = provider.settings.is_federation();
    let is_own = |value: &String| scope_of(value).is_some_and(|scope| remote.owns_scope(scope));
    let counts = |name: &str, value: &String| {
        let is_checked = is_scoped(name) && (is_federation || remote.has_scopes());
        !(is_checked || is_federation && name == provider.settings.user) || is_own(value)
    };
    let mut found = Attributes::new();
    let mut add = |name: &str, values: &mut dyn Iterator<Item = &String>| {
        let mut values: Vec<String> = values.filter(|it| counts(name, it)).cloned().collect();
        values.dedup();
        match found.iter_mut().find(|(own, _)| own == name) {
            Some((_, before)) => before.extend(values),
            None => found.push((name.to_owned(), values)),
        }
    };
    // A transient one is another at each sign-in.
    let subject = signed_in.name_id.iter();
    let subject = subject.filter(|id| id.format.as_deref() != Some(TRANSIENT));
    add(NAME_ID, &mut subject.map(|id| &id.value));
    let sent = signed_in
        .attributes
        .iter()
        .filter(|(name, _)| name != NAME_ID);
    for (name, values) in sent.clone() {
        add(name, &mut values.iter());
    }
    for wanted in provider.named() {
        if wanted == NAME_ID || sent.clone().any(|(name, _)| name == wanted) {
            continue;
        }
        let has_official = sent.clone().any(|(name, _)| is_same(name, wanted));
        let is_meant = |name: &String| match has_official {
            true => is_same(name, wanted),
            false => signed_in
                .friendly_names
                .iter()
                .any(|(friendly, own)| friendly == wanted && own == name),
        };
        let meant = sent.clone().filter(|(name, _)| is_meant(name));
        let mut values =
            meant.flat_map(|(name, values)| values.iter().filter(|it| counts(name, it)));
        add(wanted, &mut values);
    }
    found.retain(|(_, values)| !values.is_empty());
    found
}
