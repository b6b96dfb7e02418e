//! Sign-ins at other providers: which of them an application takes, and what a session keeps of one.
//!
//! Like its factors, a session carries this among the attributes of the person, so it follows into every later session and
//! proxy ticket. No source of attributes can set the [marks](is_mark), and no application gets them.

use std::borrow::Cow;

use castor_config::upstream::Upstreams;
use castor_proto::ids::WallMs;
use castor_proto::ticket::{Principal, SessionOwner, Tgt};
use serde::{Deserialize, Serialize};

use super::{RegisteredService, attributes};

/// The attribute of a session that began at another provider: its name, then [`Note`] as JSON.
pub const MARK: &str = "castorUpstream";
/// What Apereo CAS calls the handler of such a sign-in. Sessions of people without an account have it.
pub const HANDLER: &str = castor_config::upstream::HANDLER;

/// What applications learn about such a sign-in, under the names that Apereo CAS has.
const FACTS: [&str; 4] = [
    "clientName",
    "credentialType",
    "authenticationMethod",
    "successfulAuthenticationHandlers",
];

/// The `delegatedAuthenticationPolicy` of a definition.
#[derive(Debug, Clone, Default)]
pub struct UpstreamPolicy {
    /// Names of providers, in upper or lower case; `None` for all.
    pub allowed: Option<Vec<String>>,
    /// A password does not count.
    pub exclusive: bool,
}

impl UpstreamPolicy {
    /// Whether people may come from this provider, or with `None` by their password.
    pub fn allows(&self, provider: Option<&str>) -> bool {
        match (provider, &self.allowed) {
            (None, _) => !self.exclusive,
            (Some(_), None) => true,
            (Some(name), Some(all)) => all.iter().any(|one| one.eq_ignore_ascii_case(name)),
        }
    }
}

impl RegisteredService {
    /// Whether people may come from this provider, or with `None` by their password.
    pub fn takes_way(&self, provider: Option<&str>) -> bool {
        let has_handler = provider.is_none() || self.handlers.admit(HANDLER);
        has_handler && self.access.takes_way(provider)
    }

    /// Whether it takes the way in which somebody has signed in. After a provider, the session has the handler of the account,
    /// which ends it when the person leaves; rules see [`HANDLER`].
    pub(crate) fn takes_sign_in(&self, principal: &Principal, handler: &str) -> bool {
        let provider = provider(principal);
        self.takes_way_of(principal) && (provider.is_some() || self.handlers.admit(handler))
    }

    /// The same without the handler, which another sign-in would not change.
    pub(crate) fn takes_way_of(&self, principal: &Principal) -> bool {
        let lacks_password =
            self.handlers.wants_password && super::factors::is_by_passkey(principal);
        self.takes_way(provider(principal)) && !lacks_password
    }
}

/// What a session keeps of its sign-in at another provider.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Note {
    /// The date at which the person proved there who they are, in milliseconds since 1970, if the provider says so.
    pub proved_at: Option<u64>,
    /// Whether they did so for this sign-in.
    pub is_fresh: bool,
    /// Whether the person has an account here.
    pub has_account: bool,
    /// The attributes that came from the provider.
    pub added: Vec<String>,
    /// Whether the provider has proved a second factor. That says nothing about whose the factors here are.
    pub has_factor: bool,
    /// What the provider needs to sign the person out, sealed.
    pub logout: String,
}

/// Whether only a sign-in at another provider may set this attribute.
pub fn is_mark(name: &str) -> bool {
    name.eq_ignore_ascii_case(MARK) || name.eq_ignore_ascii_case(SessionOwner::ALIASES)
}

/// Notes that somebody has signed in at a provider. `aliases` are the names by which that can end the session.
pub fn note(principal: &mut Principal, provider: &str, note: &Note, aliases: Vec<String>) {
    let all = &mut principal.attributes;
    let values = [provider, "ClientCredential", HANDLER, HANDLER];
    for (name, value) in FACTS.into_iter().zip(values) {
        attributes::set(all, name.to_owned(), vec![value.to_owned()]);
    }
    let values = vec![provider.to_owned(), serde_json::json!(note).to_string()];
    attributes::set(all, MARK.to_owned(), values);
    attributes::set(all, SessionOwner::ALIASES.to_owned(), aliases);
}

/// The name of the provider at which somebody has signed in; `None` after a password.
pub fn provider(principal: &Principal) -> Option<&str> {
    let values = attributes::get(&principal.attributes, MARK)?;
    values.first().map(String::as_str)
}

/// What the session keeps of that.
pub fn noted(principal: &Principal) -> Option<Note> {
    let values = attributes::get(&principal.attributes, MARK)?;
    let note = values
        .get(1)
        .and_then(|text| serde_json::from_str(text).ok());
    Some(note.unwrap_or_default())
}

/// What applications learn about a sign-in at another provider; nothing after a password.
pub fn facts(all: &[(String, Vec<String>)]) -> impl Iterator<Item = &(String, Vec<String>)> {
    let is_upstream = attributes::get(all, MARK).is_some();
    let all = all.iter();
    all.filter(move |(name, _)| is_upstream && FACTS.contains(&name.as_str()))
}

/// When the person of a session proved who they are, for checks that it was not long ago. If their provider has not said it, it
/// may have been at any time.
pub fn proved_at(session: &Tgt) -> WallMs {
    match noted(&session.principal) {
        Some(Note {
            proved_at: None, ..
        }) => 0,
        _ => session.authenticated_at,
    }
}

/// Whether the provider has proved a second factor.
pub fn has_proved_factor(principal: &Principal) -> bool {
    noted(principal).is_some_and(|note| note.has_factor)
}

/// Somebody as the lists of operators see them; `None` if their provider gives no rights, or is gone.
pub fn for_rights<'p>(
    principal: &'p Principal,
    providers: &Upstreams,
) -> Option<Cow<'p, Principal>> {
    let Some((name, note)) = provider(principal).zip(noted(principal)) else {
        return Some(Cow::Borrowed(principal));
    };
    let table = providers.0.iter().find(|one| one.name == name)?;
    if table.grants_rights {
        return Some(Cow::Borrowed(principal));
    }
    let mut person = principal.clone();
    person
        .attributes
        .retain(|(name, _)| !note.added.contains(name));
    note.has_account.then_some(Cow::Owned(person))
}
