//! How a user authenticated. These facts follow the user into later sessions, offline sessions and proxy-granting tickets.

use castor_proto::ids::{TicketTime, WallMs};
use castor_proto::ticket::TicketKey;

use crate::attributes::Attributes;
use crate::codec;

const MAX_DUO_WAIVERS: usize = 32;

/// What Castor has recorded about a login.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LoginFacts {
    /// The stable id of the account.
    pub account_id: AccountId,
    /// The first factor.
    pub method: LoginMethod,
    /// Whether the login came from a network or protocol to which `factors.demanded_of` does not apply.
    pub is_mfa_exempt: bool,
    /// In a proxy-granting ticket: the id of the service that holds it.
    pub proxy_service: Option<i64>,
    /// The [alias](Self::family_alias) of the session that this one has replaced.
    pub family: Option<String>,
    pub(crate) factor_ids: Vec<String>,
    /// A trusted browser or a bypass code took the place of the factor.
    pub(crate) is_factor_substituted: bool,
    pub(crate) factor_time: Option<TicketTime>,
    pub(crate) bypass_code_expiry: Option<WallMs>,
    pub(crate) duo_waivers: Vec<(i64, TicketTime)>,
    pub(crate) hook_passed: Vec<HookScope>,
    pub(crate) hook_requires_mfa: Vec<HookScope>,
    /// Facts of a later release, which are stored again unchanged.
    pub(crate) unrecognized: Attributes,
}

/// Distinguishes an account from earlier and later ones with the same name.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub enum AccountId {
    /// The id, as `SOURCE:ID`.
    Known(String),
    /// The source has no ids, so the name identifies the account.
    NotSupported,
    /// The source may have ids, but has not returned this one.
    #[default]
    Unknown,
}

/// The first factor of a login.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum LoginMethod {
    /// A password.
    #[default]
    Password,
    /// A passkey.
    Passkey {
        /// Whether it is too old to satisfy a demand for MFA.
        is_expired: bool,
    },
    /// A login at an IdP.
    Upstream(Box<UpstreamLogin>),
}

/// A login at an IdP.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct UpstreamLogin {
    /// The name of the IdP.
    pub provider: String,
    /// The date of the authentication, if the IdP has sent it.
    pub authenticated_at: Option<WallMs>,
    /// Whether the user authenticated for this very login.
    pub is_fresh: bool,
    /// Whether the user has a local account.
    pub has_account: bool,
    /// Whether the IdP verified a second factor. That does not prove who owns the factors registered here.
    pub has_factor: bool,
    /// What the IdP needs for a logout, sealed.
    pub logout_state: String,
    /// The names by which the IdP can end the session.
    pub aliases: Vec<String>,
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
        /// The date at which the code expires.
        expires_at: WallMs,
    },
}

/// What a verdict of the login hook applies to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HookScope {
    /// The whole session.
    Login,
    /// The service with this id.
    Service(i64),
}

impl AccountId {
    /// The id of an account in a source.
    pub fn new(source: &str, value: &str) -> Self {
        Self::Known(format!("{source}:{value}"))
    }

    /// The id, if it is known.
    pub fn id(&self) -> Option<&str> {
        match self {
            Self::Known(id) => Some(id),
            Self::NotSupported | Self::Unknown => None,
        }
    }

    /// Whether this is certainly the stored id, which is empty for a source without ids.
    pub fn matches(&self, stored: &str) -> bool {
        match self {
            Self::Known(id) => id == stored,
            Self::NotSupported => stored.is_empty(),
            Self::Unknown => false,
        }
    }

    /// Whether `other` is certainly another account. Ids of different sources prove nothing, because accounts move.
    pub fn conflicts_with(&self, other: &str) -> bool {
        self.id()
            .is_some_and(|id| id != other && id.split(':').next() == other.split(':').next())
    }
}

impl LoginMethod {
    /// A login at this IdP about which nothing else is known, for trials of rules.
    pub fn from_idp_name(provider: &str) -> Self {
        Self::Upstream(Box::new(UpstreamLogin {
            provider: provider.to_owned(),
            ..UpstreamLogin::default()
        }))
    }
}

impl LoginFacts {
    /// The details of a login at an IdP.
    pub fn upstream(&self) -> Option<&UpstreamLogin> {
        match &self.method {
            LoginMethod::Upstream(login) => Some(login),
            LoginMethod::Password | LoginMethod::Passkey { .. } => None,
        }
    }

    /// The name of that IdP.
    pub fn provider(&self) -> Option<&str> {
        self.upstream().map(|login| login.provider.as_str())
    }

    /// Whether the first factor was a passkey.
    pub fn is_passkey(&self) -> bool {
        matches!(self.method, LoginMethod::Passkey { .. })
    }

    /// Whether it was a passkey that still satisfies a demand for MFA.
    pub fn has_current_passkey(&self) -> bool {
        matches!(self.method, LoginMethod::Passkey { is_expired: false })
    }

    /// The ids of the second factor. Duo may have two.
    pub fn factor_ids(&self) -> &[String] {
        &self.factor_ids
    }

    /// How the second factor was verified, if there is one.
    pub fn factor_proof(&self) -> Option<FactorProof> {
        self.factor_ids.first()?;
        Some(match self.bypass_code_expiry {
            Some(expires_at) => FactorProof::BypassCode { expires_at },
            None if self.is_factor_substituted => FactorProof::TrustedBrowser,
            None => FactorProof::Presented,
        })
    }

    /// Whether the user presented a second factor or a bypass code at this login.
    pub fn has_verified_factor(&self) -> bool {
        self.factor_proof()
            .is_some_and(|proof| proof != FactorProof::TrustedBrowser)
    }

    /// Whether that happened at Castor, and not at an IdP.
    pub fn has_local_factor(&self) -> bool {
        self.has_verified_factor() && !self.upstream().is_some_and(|login| login.has_factor)
    }

    /// Whether there is anything that [`Self::clear_factor`] would remove.
    pub fn has_factor_or_waiver(&self) -> bool {
        !self.factor_ids.is_empty() || !self.duo_waivers.is_empty()
    }

    /// When the factor was verified, if that was before the session began.
    pub fn factor_time(&self) -> Option<TicketTime> {
        self.factor_time
    }

    /// The date at which the bypass code of this login expires.
    pub fn bypass_code_expiry(&self) -> Option<WallMs> {
        self.bypass_code_expiry
    }

    /// Records a second factor, in place of any earlier one.
    pub fn set_factor(&mut self, id: &str, proof: FactorProof) {
        self.clear_factor();
        self.factor_ids.push(id.to_owned());
        self.is_factor_substituted = proof != FactorProof::Presented;
        self.bypass_code_expiry = match proof {
            FactorProof::BypassCode { expires_at } => Some(expires_at),
            FactorProof::Presented | FactorProof::TrustedBrowser => None,
        };
    }

    /// Records that Duo has allowed the login. Services know Duo by either id.
    pub fn set_duo(&mut self, configured_id: &str, default_id: &str) {
        self.set_factor(configured_id, FactorProof::Presented);
        if configured_id != default_id {
            self.factor_ids.push(default_id.to_owned());
        }
    }

    /// Records when the factor was verified, before it goes into a later session.
    pub fn set_factor_time(&mut self, time: TicketTime) {
        if self.has_factor_or_waiver() {
            self.factor_time = Some(time);
        }
    }

    /// Removes the second factor. The expiry of a bypass code stays, because it limits the session.
    pub fn clear_factor(&mut self) {
        self.factor_ids.clear();
        self.duo_waivers.clear();
        self.is_factor_substituted = false;
        self.factor_time = None;
    }

    /// The services that admitted the user while Duo was down, and when. A waiver is no factor.
    pub fn duo_waivers(&self) -> impl Iterator<Item = (i64, TicketTime)> {
        self.duo_waivers.iter().copied()
    }

    /// Whether this service is among them.
    pub fn has_duo_waiver(&self, service: i64) -> bool {
        self.duo_waivers().any(|(id, _)| id == service)
    }

    /// Records that a service admits the user now because Duo is down.
    pub fn add_duo_waiver(&mut self, service: i64, now: TicketTime) {
        let others = self.duo_waivers().filter(|(id, _)| *id != service);
        let waivers = std::iter::once((service, now))
            .chain(others)
            .take(MAX_DUO_WAIVERS)
            .collect();
        // *Security*: in the new session, an earlier factor would appear to be verified now.
        self.clear_factor();
        self.duo_waivers = waivers;
    }

    /// Removes the waivers from before this time.
    pub fn expire_duo_waivers(&mut self, before: TicketTime) {
        self.duo_waivers.retain(|(_, time)| *time >= before);
    }

    /// Whether the login hook has allowed this.
    pub fn has_passed_hook(&self, scope: HookScope) -> bool {
        self.hook_passed.contains(&scope)
    }

    /// Whether the login hook requires a second factor for the whole session, or for this service.
    pub fn is_mfa_required_by_hook(&self, service: Option<i64>) -> bool {
        self.hook_requires_mfa.iter().any(|scope| {
            *scope == HookScope::Login || Some(*scope) == service.map(HookScope::Service)
        })
    }

    /// Records that the login hook has allowed something. An earlier demand for MFA stays.
    pub fn set_hook_passed(&mut self, scope: HookScope, requires_mfa: bool) {
        if !self.has_passed_hook(scope) {
            self.hook_passed.push(scope);
        }
        if requires_mfa && !self.hook_requires_mfa.contains(&scope) {
            self.hook_requires_mfa.push(scope);
        }
    }

    /// The alias that all successors of this session have. `key` is the session's own key.
    pub fn family_alias(&self, key: TicketKey) -> String {
        self.family
            .clone()
            .unwrap_or_else(|| codec::encode_family(key))
    }

    /// The facts that services receive as authentication attributes, under the names of Apereo CAS.
    pub fn to_attributes(&self) -> Attributes {
        let mut attributes = codec::encode_mfa_attributes(self);
        if let Some(login) = self.upstream() {
            attributes.extend(login.to_attributes());
        }
        attributes
    }
}

impl UpstreamLogin {
    /// The name of the authentication handler for such logins in Apereo CAS.
    pub const HANDLER: &'static str = "DelegatedClientAuthenticationHandler";

    /// The authentication attributes that describe a login at an IdP.
    pub fn to_attributes(&self) -> Attributes {
        codec::encode_upstream_attributes(self)
    }
}
