//! `[[authn.upstream]]`: external IdPs, one table each.
//!
//! This module has the settings common to all protocols, chiefly the rules that map an external
//! identity to a user name. Protocol-specific settings are in `protocols`.

mod protocols;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};
use std::time::Duration;

use serde::{Deserialize, Deserializer};

use super::federation::TextByLanguage;
use super::ldap::{DirectoryConfigs, parse_duration_in_range};
use super::types::LinkUrl;
use super::value::{SettingValue, ValueError};
use castor_user::{UpstreamLogin, UserKey};

pub use protocols::{
    CasUpstreamConfig, GitHubUpstreamConfig, HeaderUpstreamConfig, OidcUpstreamConfig,
    SamlUpstreamConfig, UpstreamClientAuthMethod, UpstreamProtocolConfig, is_secure_url,
};

/// The name that Apereo CAS gives to the handler of delegated logins.
pub const UPSTREAM_HANDLER: &str = UpstreamLogin::HANDLER;

const MAX_UPSTREAMS: usize = 32;
const CLOCK_SKEW_RANGE: RangeInclusive<Duration> = Duration::ZERO..=Duration::from_secs(300);
const EMAIL_CLAIMS: [&str; 5] = [
    "email",
    "mail",
    "emailaddress",
    "urn:oid:0.9.2342.19200300.100.1.3",
    "urn:oid:1.2.840.113549.1.9.1",
];

/// Returns whether a claim or attribute of this name holds an email address.
pub fn is_mail_claim(name: &str) -> bool {
    let last = name.rsplit('/').next().unwrap_or_default();
    EMAIL_CLAIMS
        .iter()
        .any(|mail| mail.eq_ignore_ascii_case(last))
}

/// The MFA providers that a login at an external IdP can satisfy.
const MFA_PROVIDER_IDS: [&str; 3] = ["mfa-gauth", "mfa-webauthn", "mfa-duo"];

/// The name of an invalid setting, and the reason.
type InvalidSetting = (&'static str, String);

/// The providers, in the order in which the login page shows them.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct UpstreamConfigs(pub Vec<UpstreamConfig>);

/// The settings of an external IdP.
#[derive(Clone, Debug, PartialEq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct UpstreamConfig {
    /// The name used in URLs, service definitions, the audit log and metrics. Apereo CAS calls it
    /// `client-name`.
    pub name: String,
    /// The display name. Defaults to `name`.
    #[serde(default, deserialize_with = "as_value")]
    pub title: Option<TextByLanguage>,
    /// The URL of an image shown next to the title.
    pub logo: Option<String>,
    /// A help link for users who cannot log in with this IdP.
    #[serde(default, deserialize_with = "as_value")]
    pub help: Option<LinkUrl>,
    /// Whether users are redirected to this IdP automatically.
    #[serde(default)]
    pub automatic: bool,
    /// The attribute or claim that identifies the user.
    pub user: String,
    /// A pattern that must match the whole value of `user`. Its capture group, if any, becomes the
    /// user name.
    pub user_pattern: Option<String>,
    /// The domains allowed after the `@` in that value. Only this IdP assigns names in them.
    #[serde(default)]
    pub domains: Vec<String>,
    /// Prepended to the names of users without a local account.
    pub prefix: Option<String>,
    /// Whether the name is changed to lower case.
    #[serde(default)]
    pub lower_case: bool,
    /// Whether users must have a local account.
    pub account: LocalAccountPolicy,
    /// Required attributes. Each must have at least one of the listed values.
    #[serde(default)]
    pub require: BTreeMap<String, Vec<String>>,
    /// The attributes to import, as a map from the IdP's name to the local name.
    #[serde(default)]
    pub attributes: BTreeMap<String, String>,
    /// Whether rules in `[console]` apply to these attributes and to users without a local account.
    #[serde(default)]
    pub grants_rights: bool,
    /// Maps each value that the IdP may assert about a login to the MFA provider id that it
    /// satisfies.
    #[serde(default)]
    pub factors: BTreeMap<String, String>,
    /// The attribute or claim that carries those values. Defaults to the authentication context or
    /// `acr`, which Castor can request.
    pub factors_in: Option<String>,
    /// Whether a login is treated as fresh when the IdP reports no authentication time.
    #[serde(default)]
    pub counts_as_fresh: bool,
    /// Whether a logout is propagated to the IdP.
    #[serde(default)]
    pub sign_out: UpstreamLogoutMode,
    /// Where the IdP's name appears in the callback URL. The default matches Apereo CAS.
    pub return_by: Option<CallbackUrlStyle>,
    /// The allowed clock skew.
    #[serde(default = "default_clock_skew")]
    pub clock_skew: String,
    oidc: Option<OidcUpstreamConfig>,
    github: Option<GitHubUpstreamConfig>,
    saml: Option<SamlUpstreamConfig>,
    cas: Option<CasUpstreamConfig>,
    header: Option<HeaderUpstreamConfig>,
}

/// Whether the users of an IdP have an account in the users file or a directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum LocalAccountPolicy {
    /// A local account is required.
    Required,
    /// Users have no local account. A name that belongs to one is refused.
    None,
}

/// Whether a logout at Castor is propagated to the IdP.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum UpstreamLogoutMode {
    /// The logout page links to the IdP's logout.
    #[default]
    Offer,
    /// The browser is redirected through the IdP's logout.
    Always,
    /// The session at the IdP is left alone.
    Never,
}

/// The form of the URL to which the IdP redirects users.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum CallbackUrlStyle {
    /// `/login/NAME`
    Path,
    /// `/login?client_name=NAME`
    Query,
}

fn default_clock_skew() -> String {
    "60s".to_owned()
}

/// Deserializes a field with the parser of its setting type.
fn as_value<'de, D: Deserializer<'de>, T: SettingValue>(deserializer: D) -> Result<T, D::Error> {
    let value = toml::Value::deserialize(deserializer)?;
    T::from_toml(&value, Path::new("")).map_err(|ValueError(detail)| {
        let detail = detail.map(|detail| format!(": {detail}"));
        let detail = detail.unwrap_or_default();
        serde::de::Error::custom(format!("expected {}, found {value}{detail}", T::EXPECTED))
    })
}

/// `user_pattern` does not compile.
#[derive(Debug, thiserror::Error)]
pub struct UserPatternError(regex::Error);

impl std::fmt::Display for UserPatternError {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let text = self.0.to_string();
        let last = text.lines().last().unwrap_or_default();
        let reason = last.trim_start_matches("error: ");
        write!(f, "is not a valid regular expression: {reason}")
    }
}

impl UpstreamConfig {
    /// Returns the protocol settings if exactly one protocol is configured, which validation
    /// guarantees.
    pub fn protocol(&self) -> Option<UpstreamProtocolConfig<'_>> {
        let protocols = [
            self.oidc.as_ref().map(UpstreamProtocolConfig::Oidc),
            self.github.as_ref().map(UpstreamProtocolConfig::GitHub),
            self.saml.as_ref().map(UpstreamProtocolConfig::Saml),
            self.cas.as_ref().map(UpstreamProtocolConfig::Cas),
            self.header.as_ref().map(UpstreamProtocolConfig::Header),
        ];
        let mut configured = protocols.into_iter().flatten();
        configured.next().filter(|_| configured.next().is_none())
    }

    /// Returns the configured form of the callback URL, or the protocol's default.
    pub fn callback_style(&self) -> CallbackUrlStyle {
        let by_query = self.saml.is_some() || self.github.is_some();
        self.return_by.unwrap_or(if by_query {
            CallbackUrlStyle::Query
        } else {
            CallbackUrlStyle::Path
        })
    }

    /// Returns the parsed `clock_skew`.
    pub fn allowed_clock_skew(&self) -> Duration {
        parse_duration_in_range(&self.clock_skew, CLOCK_SKEW_RANGE).unwrap_or_default()
    }

    /// Returns whether users choose their IdP at a discovery service.
    pub fn is_federation(&self) -> bool {
        let saml = self.saml.as_ref();
        saml.is_some_and(|saml| saml.discovery_url.is_some())
    }

    /// Returns whether users are identified by an email address.
    pub fn identifies_by_email(&self) -> bool {
        is_mail_claim(&self.user)
    }

    /// Returns the configured files that contain secrets.
    pub fn secret_files(&self) -> Vec<&PathBuf> {
        match self.protocol() {
            Some(UpstreamProtocolConfig::Oidc(oidc)) => vec![&oidc.client_secret_file],
            Some(UpstreamProtocolConfig::GitHub(github)) => vec![&github.client_secret_file],
            Some(UpstreamProtocolConfig::Saml(saml)) => saml.key_files.iter().collect(),
            Some(UpstreamProtocolConfig::Header(header)) => vec![&header.secret_file],
            Some(UpstreamProtocolConfig::Cas(_)) | None => Vec::new(),
        }
    }

    /// Returns all configured files.
    pub fn files(&self) -> Vec<PathBuf> {
        let saml_files = self.saml.iter();
        let saml_files = saml_files.flat_map(|saml| [&saml.metadata_file, &saml.signer_file]);
        let secrets = self.secret_files().into_iter();
        secrets.chain(saml_files.flatten()).cloned().collect()
    }

    fn resolve_paths(&mut self, base: &Path) {
        let secrets = [
            self.oidc
                .as_mut()
                .map(|config| &mut config.client_secret_file),
            self.github
                .as_mut()
                .map(|config| &mut config.client_secret_file),
            self.header.as_mut().map(|config| &mut config.secret_file),
        ];
        let saml_files = self.saml.iter_mut().flat_map(|saml| {
            let others = [&mut saml.metadata_file, &mut saml.signer_file];
            let others = others.into_iter().flatten();
            saml.key_files.iter_mut().chain(others)
        });
        for path in secrets.into_iter().flatten().chain(saml_files) {
            *path = base.join(&*path);
        }
    }

    fn validate(&self) -> Result<(), InvalidSetting> {
        let invalid = |key, message: &str| Err((key, message.to_owned()));
        let is_allowed = |c: char| c.is_alphanumeric() || "-_. ".contains(c);
        let name = self.name.as_str();
        let is_name = name.starts_with(char::is_alphanumeric) && name.chars().all(is_allowed);
        if !is_name || name.len() > 64 || name.ends_with(' ') || ["login", "idp"].contains(&name) {
            let message = "must be up to 64 letters, digits, spaces, `-`, `_` and `.`, and neither `login` \
                 nor `idp`";
            return invalid("name", message);
        }
        let Some(protocol) = self.protocol() else {
            let message = "configure exactly one of them, for example with oidc.issuer";
            return invalid("oidc, github, saml, cas, header", message);
        };
        protocol.validate()?;
        parse_duration_in_range(&self.clock_skew, CLOCK_SKEW_RANGE)
            .map_err(|error| ("clock_skew", error.to_string()))?;
        let is_logo_url = |logo: &String| {
            (logo.starts_with("https://") || logo.starts_with('/') && !logo.starts_with("//"))
                && logo.chars().all(|c| c.is_ascii_graphic() && c != ';')
        };
        if !self.logo.as_ref().is_none_or(is_logo_url) {
            return invalid("logo", "must begin with https://, or with / for this host");
        }
        if self.header.is_some() && self.return_by == Some(CallbackUrlStyle::Query) {
            return invalid("return_by", "the header is accepted only at /login/NAME");
        }
        let is_unknown = |id: &&String| !MFA_PROVIDER_IDS.contains(&id.as_str());
        if let Some(id) = self.factors.values().find(is_unknown) {
            let message = format!(
                "{id:?} is not an MFA provider id; use one of {}",
                MFA_PROVIDER_IDS.join(", ")
            );
            return invalid("factors", &message);
        }
        if let Some((name, _)) = self.require.iter().find(|(_, values)| values.is_empty()) {
            let message = format!("{name}: the list is empty, so no user could log in");
            return invalid("require", &message);
        }
        if self.attributes.values().any(|name| name.trim().is_empty()) {
            return invalid("attributes", "a name is empty");
        }
        self.validate_user_mapping()
    }

    /// Rejects rules that would let the IdP assert the name of a user who does not belong to it.
    fn validate_user_mapping(&self) -> Result<(), InvalidSetting> {
        let invalid = |key, message: &str| Err((key, message.to_owned()));
        if self.user.trim().is_empty() {
            return invalid(
                "user",
                "is empty: set the attribute that holds the user name",
            );
        }
        let pattern = self
            .compile_user_pattern()
            .map_err(|error| ("user_pattern", error.to_string()))?;
        let groups = pattern.map_or(0, |pattern| pattern.captures_len() - 1);
        if groups > 1 {
            let message = "has several capture groups, but only one can be the user name: write the others \
                 as (?:…)";
            return invalid("user_pattern", message);
        }
        let is_allowed = |c: char| c.is_ascii_alphanumeric() || "-_.".contains(c);
        let is_invalid = |domain: &&String| domain.is_empty() || !domain.chars().all(is_allowed);
        if let Some(domain) = self.domains.iter().find(is_invalid) {
            let message = format!("{domain:?} is not a domain such as \"example.edu\"");
            return invalid("domains", &message);
        }
        if self.identifies_by_email() && self.domains.is_empty() {
            let message = "must list the domains in which only this IdP assigns addresses, because user is \
                 an email address, which users can often choose. Prefer an attribute that they \
                 cannot change";
            return invalid("domains", message);
        }
        let is_scoped = !self.domains.is_empty() || self.is_federation();
        match self.account {
            LocalAccountPolicy::Required if self.prefix.is_some() => invalid(
                "prefix",
                "is only for account = \"none\": a local account already has a user name",
            ),
            LocalAccountPolicy::Required
                if self.is_federation() && self.domains.is_empty() && groups > 0 =>
            {
                let message = "must list the domains whose users have local accounts: otherwise any IdP in \
                     the federation could log in to them";
                invalid("domains", message)
            }
            LocalAccountPolicy::Required if self.user_pattern.is_none() => invalid(
                "user_pattern",
                "must match the accounts that this IdP may log in to, such as \
                 '([a-z0-9]+)@example\\.edu', or '.+' for all",
            ),
            LocalAccountPolicy::None if self.prefix.is_none() && (!is_scoped || groups > 0) => {
                invalid(
                    "prefix",
                    "users without a local account need distinct names: set prefix, such as \
                 \"github:\", or set domains and keep the domain in the name. prefix = \"\" lets \
                 this IdP use any name that is not taken",
                )
            }
            LocalAccountPolicy::None
                if self.is_federation() && groups > 0 && self.domains.len() != 1 =>
            {
                let message = "has a capture group, so users of two IdPs in the federation could get the \
                     same name";
                invalid("user_pattern", message)
            }
            _ => Ok(()),
        }
    }

    /// Compiles `user_pattern`, anchored at both ends.
    ///
    /// # Errors
    ///
    /// Fails if it is not a valid regular expression.
    pub fn compile_user_pattern(&self) -> Result<Option<regex::Regex>, UserPatternError> {
        let compile = |source: &String| {
            // Compile it unanchored first, so that `a)|(b` cannot escape the anchors.
            regex::Regex::new(source)?;
            regex::Regex::new(&format!("^(?:{source})$"))
        };
        let compiled = self.user_pattern.as_ref().map(compile).transpose();
        compiled.map_err(UserPatternError)
    }

    /// Returns whether both IdPs could produce the same name for users without a local account.
    fn namespace_overlaps(&self, other: &Self) -> bool {
        let is_in_both = |domain: &String| {
            let mut others = other.domains.iter();
            others.any(|other| other.eq_ignore_ascii_case(domain))
        };
        let both = [self, other];
        both.iter()
            .all(|idp| idp.account == LocalAccountPolicy::None)
            && match both.map(|idp| idp.prefix.as_deref().map(str::to_lowercase)) {
                [Some(a), Some(b)] if a.is_empty() || b.is_empty() => a == b,
                [Some(a), Some(b)] => a.starts_with(&b) || b.starts_with(&a),
                [None, None] => {
                    both.iter().all(|idp| idp.domains.is_empty())
                        || self.domains.iter().any(is_in_both)
                }
                _ => false,
            }
    }
}

impl UpstreamConfigs {
    /// Returns the only IdP that may assert `name` for a user without a local account.
    pub fn find_name_owner(&self, name: &str) -> Option<&UpstreamConfig> {
        let key = UserKey::new(name);
        let name = key.as_str();
        let domain = name.rsplit_once('@').map(|(_, domain)| domain);
        // The most specific rule has the lowest rank and wins.
        let rank = |idp: &UpstreamConfig| match (idp.prefix.as_deref(), domain) {
            _ if idp.account == LocalAccountPolicy::Required => None,
            (Some(""), _) => Some(3),
            (Some(prefix), _) => name.starts_with(UserKey::new(prefix).as_str()).then_some(0),
            (None, None) => None,
            (None, Some(_)) if idp.domains.is_empty() => Some(2),
            (None, Some(domain)) => {
                let mut owned = idp.domains.iter();
                owned
                    .any(|owned| owned.eq_ignore_ascii_case(domain))
                    .then_some(1)
            }
        };
        let ranked = self.0.iter().filter_map(|idp| Some((rank(idp)?, idp)));
        ranked.min_by_key(|(rank, _)| *rank).map(|(_, idp)| idp)
    }
}

impl SettingValue for UpstreamConfigs {
    const EXPECTED: &'static str = "one table [[authn.upstream]] for each external IdP";
    const EMPTY_IS_A_VALUE: bool = true;

    fn from_toml(value: &toml::Value, base: &Path) -> Result<Self, ValueError> {
        let toml::Value::Array(tables) = value else {
            return Err(ValueError::default());
        };
        if tables.len() > MAX_UPSTREAMS {
            let message = format!("there are more than {MAX_UPSTREAMS} external IdPs");
            return Err(ValueError::with_detail(message));
        }
        let mut idps: Vec<UpstreamConfig> = Vec::new();
        for (number, table) in (1..).zip(tables) {
            let name = table.get("name").and_then(toml::Value::as_str);
            let name = name.map_or_else(|| number.to_string(), |name| format!("{name:?}"));
            let invalid =
                |message: String| ValueError::with_detail(format!("provider {name}: {message}"));
            let parsed = UpstreamConfig::deserialize(table.clone());
            let mut idp = parsed.map_err(|error| invalid(error.message().replace('\n', ", ")))?;
            idp.validate()
                .map_err(|(key, message)| invalid(format!("{key}: {message}")))?;
            let is_same = |other: &UpstreamConfig| other.name.eq_ignore_ascii_case(&idp.name);
            if idps.iter().any(is_same) {
                let message = "name: is used twice; give each IdP its own name";
                return Err(invalid(message.to_owned()));
            }
            if let Some(other) = idps.iter().find(|other| idp.namespace_overlaps(other)) {
                return Err(invalid(format!(
                    "could produce the same user names as {:?}; give each IdP its own prefix or \
                     domains",
                    other.name
                )));
            }
            idp.resolve_paths(base);
            idps.push(idp);
        }
        Ok(Self(idps))
    }

    fn text_to_toml(text: &str) -> toml::Value {
        DirectoryConfigs::text_to_toml(text)
    }
}
