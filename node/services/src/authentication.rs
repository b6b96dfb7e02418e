//! How a user authenticated.
//!
//! A session stores these facts as *marks* among the user's attributes, so that they follow into later sessions and proxy
//! tickets. This module is the only reader and writer of marks, and no source of attributes can set one.
//!
//! Marks whose name begins with `castor:` have their data in the name, and no values. Release 0.1 does not know them, but it
//! never releases an attribute without values.

use std::borrow::Cow;

use castor_config::FactorsDuo;
use castor_config::upstream::HANDLER;
use castor_proto::ids::WallMs;
use castor_proto::ticket::{Principal, SessionOwner, Tgt, TicketKey};
use serde::{Deserialize, Serialize};

use super::attributes::{self, Attributes};
use super::factors::Factor;

/// The ids of the verified factor. This mark and the next two have the names that services know from Apereo CAS.
pub(crate) const FACTOR: &str = "authnContextClass";
/// The factor was verified earlier, in a trusted browser.
pub(crate) const TRUSTED: &str = "isFromTrustedMultifactorAuthentication";
/// The login came from an exempt network or protocol.
pub(crate) const EXEMPT: &str = "bypassMultifactorAuthentication";
const RELEASED: [&str; 3] = [FACTOR, TRUSTED, EXEMPT];

/// The date at which the bypass code ends. [`TRUSTED`] is set too, so that older releases allow no change of factors.
const BYPASS_CODE: &str = "castorDayPass";
/// The services that admitted the user while Duo was down, each as `ID TIME`.
const DUO_WAIVERS: &str = "castorWithoutDuo";
/// A passkey replaced the password. The value is [`EXPIRED`] once it no longer counts as MFA.
const PASSKEY: &str = "castorPasskey";
const EXPIRED: &str = "expired";
/// The name of the IdP, then [`UpstreamLogin`] as JSON.
const UPSTREAM: &str = "castorUpstream";
const ALIASES: &str = SessionOwner::ALIASES;
const HIDDEN: [&str; 5] = [BYPASS_CODE, DUO_WAIVERS, PASSKEY, UPSTREAM, ALIASES];

const PREFIX: &str = "castor:";
const ACCOUNT_ID: &str = "castor:id=";
const FACTOR_TIME: &str = "castor:factor-time=";
const PROXY_SERVICE: &str = "castor:proxy-service=";
/// Followed by `CAUSE:RESULTS:ATTRIBUTE`.
const UNKNOWN: &str = "castor:unknown=";
/// The login hook has allowed what follows, a [`HookScope`].
const HOOK_PASSED: &str = "castor:hook=";
/// The same, if it requires a second factor for that.
const HOOK_MFA: &str = "castor:hook-mfa=";
/// Followed by the name of an attribute that came from the login hook.
const HOOK_ATTRIBUTE: &str = "castor:hook-attribute=";
/// Among the aliases: the key of the first session of a browser, in the sessions that have replaced it.
const FAMILY: &str = "castor:family=";

/// What services learn about a login at an IdP, under the names that Apereo CAS has.
const UPSTREAM_FACTS: [&str; 4] = [
    "clientName",
    "credentialType",
    "authenticationMethod",
    "successfulAuthenticationHandlers",
];
const DUO_WAIVERS_MAX: usize = 32;

/// The first factor of a login.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Method<'a> {
    /// A password.
    Password,
    /// A passkey.
    Passkey,
    /// A login at the IdP with this name.
    Upstream(&'a str),
}

/// How a second factor was verified.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FactorProof {
    /// The user presented it, to Castor or to the IdP.
    Presented,
    /// The user presented it earlier in this browser.
    TrustedBrowser,
    /// A bypass code of the help desk replaced it.
    BypassCode {
        /// The date at which the code ends.
        until: WallMs,
    },
}

/// What a verdict of the login hook is about.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HookScope {
    /// The whole session.
    Login,
    /// The service with this id.
    Service(i64),
}

/// What a session keeps of a login at an IdP.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct UpstreamLogin {
    /// The date of the authentication, if the IdP says it.
    pub proved_at: Option<u64>,
    /// Whether the user authenticated for this very login.
    pub is_fresh: bool,
    /// Whether the user has an account here.
    pub has_account: bool,
    /// The attributes that came from the IdP, or that it withheld.
    pub added: Vec<String>,
    /// Whether the IdP verified a second factor. That does not prove who owns the factors registered here.
    pub has_factor: bool,
    /// What the IdP needs for a logout, sealed.
    pub logout: String,
}

/// Why a session may lack values of an attribute.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum UnknownCause {
    /// The values do not fit into a session.
    #[error("it is too large for a session, and the rule is newer than the login")]
    TooLarge,
    /// The IdP sent a link in place of the values.
    #[error(
        "the IdP sent a link in place of its values; configure it to send only the groups that \
         are assigned to Castor"
    )]
    Withheld,
    /// An optional source did not answer.
    #[error("its source did not answer")]
    SourceDown,
    /// The source has more values than Castor reads.
    #[error("its source has more rows than Castor reads")]
    Truncated,
}

impl UnknownCause {
    const ALL: [Self; 4] = [
        Self::TooLarge,
        Self::Withheld,
        Self::SourceDown,
        Self::Truncated,
    ];

    fn as_str(self) -> &'static str {
        match self {
            Self::TooLarge => "large",
            Self::Withheld => "withheld",
            Self::SourceDown => "down",
            Self::Truncated => "truncated",
        }
    }
}

/// Attributes of which a session may lack values.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Unknown<'a> {
    /// The name, [`Self::ALL`] or [`Self::ABSENT`].
    pub attribute: &'a str,
    /// The reason.
    pub cause: UnknownCause,
    /// The conditions that were evaluated while all values were at hand; see [`rules`](crate::rules).
    pub results: &'a str,
}

impl<'a> Unknown<'a> {
    /// Stands for every attribute.
    pub const ALL: &'static str = "*";
    /// Stands for every attribute that the user does not have.
    pub const ABSENT: &'static str = "?";

    /// An attribute about which nothing was evaluated.
    pub fn new(attribute: &'a str, cause: UnknownCause) -> Self {
        Self {
            attribute,
            cause,
            results: "",
        }
    }

    fn parse(name: &'a str) -> Option<Self> {
        let (cause, rest) = name.strip_prefix(UNKNOWN)?.split_once(':')?;
        let (results, attribute) = rest.split_once(':')?;
        let known = UnknownCause::ALL
            .into_iter()
            .find(|one| one.as_str() == cause);
        Some(Self {
            attribute,
            cause: known.unwrap_or(UnknownCause::SourceDown),
            results,
        })
    }
}

/// Whether only a login may set this attribute.
pub fn is_mark(name: &str) -> bool {
    is_hidden(name) || RELEASED.iter().any(|mark| mark.eq_ignore_ascii_case(name))
}

/// Whether this attribute is a mark that no service gets.
pub fn is_hidden(name: &str) -> bool {
    name.starts_with(PREFIX) || HIDDEN.iter().any(|mark| mark.eq_ignore_ascii_case(name))
}

/// When the user of a session authenticated. `None` if the IdP did not say it.
pub fn authenticated_at(session: &Tgt) -> Option<WallMs> {
    let upstream = Authentication::of(&session.principal).upstream();
    upstream
        .is_none_or(|login| login.proved_at.is_some())
        .then_some(session.authenticated_at)
}

/// Whether two logins are of the same user: the name is the same, and no source has told them apart.
pub fn is_same_user(one: &Principal, other: &Principal) -> bool {
    let other_id = Authentication::of(other).account_id();
    one.id == other.id && other_id.is_none_or(|id| !Authentication::of(one).is_other_account(id))
}

/// A user without the attributes of the login hook, which grant no role and waive no factor.
pub fn without_hook_attributes(user: &Principal) -> Cow<'_, Principal> {
    let (added, mut own) = (
        Authentication::of(user).hook_attributes(),
        Cow::Borrowed(user),
    );
    if !added.is_empty() {
        own.to_mut()
            .attributes
            .retain(|(name, _)| !is_about(name, &added));
    }
    own
}

/// Reads the marks of a user.
#[derive(Clone, Copy)]
pub struct Authentication<'a>(&'a [(String, Vec<String>)]);

impl<'a> Authentication<'a> {
    /// The authentication of the user of a session.
    pub fn of(principal: &'a Principal) -> Self {
        Self(&principal.attributes)
    }

    fn values(self, mark: &str) -> &'a [String] {
        attributes::get(self.0, mark).unwrap_or_default()
    }

    fn data(self, mark: &str) -> Option<&'a str> {
        self.0.iter().find_map(|(name, _)| name.strip_prefix(mark))
    }

    /// The first factor.
    pub fn method(self) -> Method<'a> {
        match self.provider() {
            Some(name) => Method::Upstream(name),
            None if self.values(PASSKEY).is_empty() => Method::Password,
            None => Method::Passkey,
        }
    }

    /// The name of the IdP, after a login at one.
    pub fn provider(self) -> Option<&'a str> {
        self.values(UPSTREAM).first().map(String::as_str)
    }

    /// The details of that login.
    pub fn upstream(self) -> Option<UpstreamLogin> {
        let (_, rest) = self.values(UPSTREAM).split_first()?;
        Some(
            rest.first()
                .and_then(|text| serde_json::from_str(text).ok())
                .unwrap_or_default(),
        )
    }

    /// The stable id of the account as `SOURCE:ID`, if the source told it.
    pub fn account_id(self) -> Option<&'a str> {
        self.data(ACCOUNT_ID).filter(|id| !id.is_empty())
    }

    /// Whether the source has no ids. If it has, and the session lacks one, the id is unknown.
    pub fn has_source_without_ids(self) -> bool {
        self.data(ACCOUNT_ID) == Some("")
    }

    /// Whether this is the id of another account. Ids of different sources say nothing, because accounts move.
    pub fn is_other_account(self, id: &str) -> bool {
        self.account_id()
            .is_some_and(|own| own != id && own.split(':').next() == id.split(':').next())
    }

    /// The ids of the second factor. Duo may have two.
    pub fn factor_ids(self) -> &'a [String] {
        self.values(FACTOR)
    }

    /// How the second factor was verified, if there is one.
    pub fn factor_proof(self) -> Option<FactorProof> {
        self.factor_ids().first()?;
        Some(match self.bypass_code_end() {
            Some(until) => FactorProof::BypassCode { until },
            None if self.values(TRUSTED).iter().any(|value| value == "true") => {
                FactorProof::TrustedBrowser
            }
            None => FactorProof::Presented,
        })
    }

    /// Whether the user presented a second factor or a bypass code at this login.
    pub fn has_verified_factor(self) -> bool {
        self.factor_proof()
            .is_some_and(|proof| proof != FactorProof::TrustedBrowser)
    }

    /// Whether that happened at Castor, and not at an IdP.
    pub fn has_local_factor(self) -> bool {
        self.has_verified_factor() && !self.upstream().is_some_and(|login| login.has_factor)
    }

    /// Whether there is anything that [`AuthenticationMut::forget_factor`] would remove.
    pub fn has_factor_or_waiver(self) -> bool {
        !self.factor_ids().is_empty() || !self.values(DUO_WAIVERS).is_empty()
    }

    /// The ticket time at which the factor was verified, if that was before the session began.
    pub fn factor_time(self) -> Option<WallMs> {
        self.data(FACTOR_TIME)?.parse().ok()
    }

    /// Whether the login had a passkey that still counts as MFA.
    pub fn has_current_passkey(self) -> bool {
        self.values(PASSKEY)
            .first()
            .is_some_and(|value| value != EXPIRED)
    }

    /// The date at which the bypass code of this login ends.
    pub fn bypass_code_end(self) -> Option<WallMs> {
        self.values(BYPASS_CODE).first()?.parse().ok()
    }

    /// Whether the login came from where `factors.demanded_of` does not apply.
    pub fn is_exempt(self) -> bool {
        !self.values(EXEMPT).is_empty()
    }

    /// The services that admitted the user while Duo was down, and when. A waiver is no factor.
    pub fn duo_waivers(self) -> impl Iterator<Item = (i64, WallMs)> + 'a {
        self.values(DUO_WAIVERS).iter().filter_map(|value| {
            let (service, time) = value.split_once(' ')?;
            Some((service.parse().ok()?, time.parse().ok()?))
        })
    }

    /// Whether this service is among them.
    pub fn has_duo_waiver(self, service: i64) -> bool {
        self.duo_waivers().any(|(id, _)| id == service)
    }

    /// Why values of this attribute may be missing; `None` if the session has them all.
    pub fn unknown(self, attribute: &str) -> Option<Unknown<'a>> {
        let covers = |unknown: &Unknown<'_>| match unknown.attribute {
            Unknown::ALL => true,
            Unknown::ABSENT => attributes::get(self.0, attribute).is_none(),
            name => name.eq_ignore_ascii_case(attribute),
        };
        let all = self.0.iter().filter_map(|(name, _)| Unknown::parse(name));
        all.filter(covers)
            .max_by_key(|unknown| unknown.results.len())
    }

    /// Whether an optional source of attributes did not answer.
    pub fn lacks_source(self) -> bool {
        self.0
            .iter()
            .filter_map(|(name, _)| Unknown::parse(name))
            .any(|unknown| unknown.cause == UnknownCause::SourceDown)
    }

    /// The attributes of which values may be missing, as in [`Unknown::attribute`].
    pub fn unknown_attributes(self) -> impl Iterator<Item = &'a str> {
        let all = self.0.iter().filter_map(|(name, _)| Unknown::parse(name));
        all.map(|unknown| unknown.attribute)
    }

    /// Whether the login hook has allowed this.
    pub fn has_passed_hook(self, scope: HookScope) -> bool {
        self.hook_scopes(HOOK_PASSED).any(|one| one == scope)
    }

    /// Whether the login hook requires a second factor for the whole session, or for this service.
    pub fn needs_factor_by_hook(self, service: Option<i64>) -> bool {
        self.hook_scopes(HOOK_MFA)
            .any(|one| one == HookScope::Login || Some(one) == service.map(HookScope::Service))
    }

    fn hook_scopes(self, mark: &'static str) -> impl Iterator<Item = HookScope> + 'a {
        let all = self
            .0
            .iter()
            .filter_map(move |(name, _)| name.strip_prefix(mark));
        all.map(|id| id.parse().map_or(HookScope::Login, HookScope::Service))
    }

    fn hook_attributes(self) -> Vec<String> {
        let all = self
            .0
            .iter()
            .filter_map(|(name, _)| name.strip_prefix(HOOK_ATTRIBUTE));
        all.map(str::to_owned).collect()
    }

    /// In a proxy-granting ticket: the id of the service that holds it.
    pub fn proxy_service(self) -> Option<i64> {
        self.data(PROXY_SERVICE)?.parse().ok()
    }

    /// The alias that all successors of this session have. `key` is its own key.
    pub fn family(self, key: TicketKey) -> String {
        let inherited = self
            .values(ALIASES)
            .iter()
            .find(|alias| alias.starts_with(FAMILY));
        inherited
            .cloned()
            .unwrap_or_else(|| format!("{FAMILY}{:032x}", u128::from_be_bytes(key.0)))
    }

    /// Whether this session has replaced another one of the same user.
    pub fn is_successor(self) -> bool {
        self.values(ALIASES)
            .iter()
            .any(|alias| alias.starts_with(FAMILY))
    }

    /// The facts that services learn with the authentication attributes.
    pub fn released(self) -> impl Iterator<Item = &'a (String, Vec<String>)> {
        let is_upstream = self.provider().is_some();
        let factors = self
            .0
            .iter()
            .filter(|(name, _)| RELEASED.contains(&name.as_str()));
        factors.chain(
            self.0
                .iter()
                .filter(move |(name, _)| is_upstream && UPSTREAM_FACTS.contains(&name.as_str())),
        )
    }
}

/// Writes the marks of a user.
pub struct AuthenticationMut<'a>(&'a mut Attributes);

impl<'a> AuthenticationMut<'a> {
    /// The authentication of a user who is logging in.
    pub fn of(principal: &'a mut Principal) -> Self {
        Self(&mut principal.attributes)
    }

    fn set(&mut self, mark: &str, values: Vec<String>) {
        attributes::set(self.0, mark.to_owned(), values);
    }

    fn set_data(&mut self, mark: &str, data: impl std::fmt::Display) {
        self.0.retain(|(name, _)| !name.starts_with(mark));
        self.0.push((format!("{mark}{data}"), Vec::new()));
    }

    /// Removes every mark. Attributes that come from a source pass here first.
    pub fn clear(&mut self) {
        self.0.retain(|(name, _)| !is_mark(name));
    }

    /// Records the stable id of the account; an empty one if its source has none.
    pub fn set_account_id(&mut self, id: &str) {
        self.set_data(ACCOUNT_ID, id);
    }

    /// Records that a passkey replaced the password. It is a security key as well.
    pub fn set_passkey(&mut self) {
        self.set_factor(Factor::Key.id(), FactorProof::Presented);
        self.set(PASSKEY, vec!["true".to_owned()]);
    }

    /// Records a login at an IdP, which can end the session by `aliases`.
    pub fn set_upstream(&mut self, provider: &str, login: &UpstreamLogin, aliases: Vec<String>) {
        for (name, value) in
            UPSTREAM_FACTS
                .into_iter()
                .zip([provider, "ClientCredential", HANDLER, HANDLER])
        {
            self.set(name, vec![value.to_owned()]);
        }
        self.set(
            UPSTREAM,
            vec![provider.to_owned(), serde_json::json!(login).to_string()],
        );
        self.set(ALIASES, aliases);
    }

    /// Records a second factor, in place of any earlier one.
    pub fn set_factor(&mut self, id: &str, proof: FactorProof) {
        self.forget_factor();
        self.0.retain(|(name, _)| name != BYPASS_CODE);
        self.set(FACTOR, vec![id.to_owned()]);
        if proof != FactorProof::Presented {
            self.set(TRUSTED, vec!["true".to_owned()]);
        }
        if let FactorProof::BypassCode { until } = proof {
            self.set(BYPASS_CODE, vec![until.to_string()]);
        }
    }

    /// Records that Duo has allowed the login. Services know Duo by either id.
    pub fn set_duo(&mut self, duo: &FactorsDuo) {
        self.set_factor(FactorsDuo::ID, FactorProof::Presented);
        if duo.id != FactorsDuo::ID {
            self.set(FACTOR, vec![duo.id.clone(), FactorsDuo::ID.to_owned()]);
        }
    }

    /// Records when the factor was verified, before it goes into a later session.
    pub fn set_factor_time(&mut self, time: WallMs) {
        if Authentication(self.0).has_factor_or_waiver() {
            self.set_data(FACTOR_TIME, time);
        }
    }

    /// Removes the second factor. The end of a bypass code stays.
    pub fn forget_factor(&mut self) {
        self.0.retain(|(name, _)| {
            ![FACTOR, TRUSTED, DUO_WAIVERS].contains(&name.as_str())
                && !name.starts_with(FACTOR_TIME)
        });
    }

    /// Lets the passkey count as a first factor only.
    pub fn expire_passkey(&mut self) {
        self.set(PASSKEY, vec![EXPIRED.to_owned()]);
    }

    /// Records whether `factors.demanded_of` is waived for this login.
    pub fn set_exempt(&mut self, is_exempt: bool) {
        self.0.retain(|(name, _)| name != EXEMPT);
        if is_exempt {
            self.set(EXEMPT, vec!["true".to_owned()]);
        }
    }

    /// Records that a service admits the user now because Duo is down.
    pub fn add_duo_waiver(&mut self, service: i64, now: WallMs) {
        let others = Authentication(self.0)
            .duo_waivers()
            .filter(|(id, _)| *id != service);
        let all = std::iter::once((service, now))
            .chain(others)
            .take(DUO_WAIVERS_MAX)
            .collect();
        // *Security*: in the new session, an earlier factor would count as verified now.
        self.forget_factor();
        self.set_duo_waivers(all);
    }

    /// Removes the waivers from before this time.
    pub fn expire_duo_waivers(&mut self, before: WallMs) {
        let recent = Authentication(self.0)
            .duo_waivers()
            .filter(|(_, time)| *time >= before)
            .collect();
        self.set_duo_waivers(recent);
    }

    fn set_duo_waivers(&mut self, waivers: Vec<(i64, WallMs)>) {
        self.set(
            DUO_WAIVERS,
            waivers
                .into_iter()
                .map(|(id, time)| format!("{id} {time}"))
                .collect(),
        );
    }

    /// Records that values of an attribute may be missing.
    pub fn add_unknown(
        &mut self,
        Unknown {
            attribute,
            cause,
            results,
        }: Unknown<'_>,
    ) {
        self.0.push((
            format!("{UNKNOWN}{}:{results}:{attribute}", cause.as_str()),
            Vec::new(),
        ));
    }

    /// Records that the login hook has allowed something.
    pub fn set_hook_passed(&mut self, scope: HookScope, requires_mfa: bool) {
        let id = match scope {
            HookScope::Login => String::new(),
            HookScope::Service(id) => id.to_string(),
        };
        for mark in std::iter::once(HOOK_PASSED).chain(requires_mfa.then_some(HOOK_MFA)) {
            let name = format!("{mark}{id}");
            if attributes::get(self.0, &name).is_none() {
                self.0.push((name, Vec::new()));
            }
        }
    }

    /// Adds an attribute of the login hook; without `values` it is unknown. The hook cannot change what the login or a source
    /// says, or would say if it answered.
    pub fn add_hook_attribute(&mut self, name: &str, values: Option<&[String]>) {
        let is_taken = is_mark(name)
            || super::official::is_identifier(name)
            || UPSTREAM_FACTS
                .iter()
                .any(|fact| fact.eq_ignore_ascii_case(name))
            || attributes::get(self.0, name).is_some()
            || Authentication(self.0).unknown(name).is_some();
        match values {
            _ if is_taken => return,
            Some([]) => return,
            Some(values) => self.set(name, values.to_vec()),
            None => self.add_unknown(Unknown::new(name, UnknownCause::SourceDown)),
        }
        self.0.push((format!("{HOOK_ATTRIBUTE}{name}"), Vec::new()));
    }

    /// Records which service holds a proxy-granting ticket.
    pub fn set_proxy_service(&mut self, service: i64) {
        self.set_data(PROXY_SERVICE, service);
    }

    /// Makes the session a successor within a [family](Authentication::family), or of none.
    pub fn set_family(&mut self, family: Option<String>) {
        let others = Authentication(self.0)
            .values(ALIASES)
            .iter()
            .filter(|alias| !alias.starts_with(FAMILY));
        let aliases: Vec<String> = others.cloned().chain(family).collect();
        self.0.retain(|(name, _)| name != ALIASES);
        if !aliases.is_empty() {
            self.set(ALIASES, aliases);
        }
    }

    /// Removes the attributes that came from the IdP, and all that is known about them.
    pub fn remove_upstream_attributes(&mut self) {
        let added = Authentication(self.0).upstream().unwrap_or_default().added;
        self.0.retain(|(name, _)| !is_about(name, &added));
    }

    /// Takes over the login of `before`, for attributes that were read from the sources again.
    pub fn inherit(&mut self, before: Authentication<'_>) {
        let mut added = before.upstream().unwrap_or_default().added;
        added.extend(before.hook_attributes());
        let is_of_login = |name: &str| is_mark(name) && !name.starts_with(UNKNOWN);
        // `sub` is made from the id, and must not change within a grant.
        if before.data(ACCOUNT_ID).is_some() {
            self.0.retain(|(name, _)| !name.starts_with(ACCOUNT_ID));
        }
        let kept = before
            .0
            .iter()
            .filter(|(name, _)| is_of_login(name) || is_about(name, &added));
        for (name, values) in kept.chain(before.released()) {
            if attributes::get(self.0, name).is_none() {
                self.0.push((name.clone(), values.clone()));
            }
        }
    }
}

/// Whether this is one of these attributes, or says that one of them is unknown.
fn is_about(name: &str, attributes: &[String]) -> bool {
    let name = Unknown::parse(name).map_or(name, |unknown| unknown.attribute);
    attributes.iter().any(|one| one == name)
}

#[cfg(test)]
mod tests;
