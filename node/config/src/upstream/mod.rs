//! `[[authn.upstream]]`: other providers at which people sign in, one table for each.
//!
//! This file has what all providers share, above all the rules for who somebody is. `protocols` has the rest.

mod protocols;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::Duration;

use serde::{Deserialize, Deserializer};

use super::federation::Translated;
use super::ldap::{Directories, within};
use super::types::Link;
use super::value::{Mismatch, Value};
use castor_user::{UpstreamLogin, UserKey};

pub use protocols::{
    Cas, ClientAuthentication, GitHub, Header, Oidc, Protocol, Saml, is_protected,
};

/// What Apereo CAS calls the handler of a sign-in at another provider.
pub const HANDLER: &str = UpstreamLogin::HANDLER;

/// Most providers.
const UPSTREAMS_MAX: usize = 32;
/// Smallest and largest difference between the clocks that can be allowed.
const SKEWS: (Duration, Duration) = (Duration::ZERO, Duration::from_secs(300));
/// What providers call a mail address.
const MAIL: [&str; 5] = [
    "email",
    "mail",
    "emailaddress",
    "urn:oid:0.9.2342.19200300.100.1.3",
    "urn:oid:1.2.840.113549.1.9.1",
];

/// Whether a claim or attribute of this name has a mail address.
pub fn is_mail_claim(name: &str) -> bool {
    let last = name.rsplit('/').next().unwrap_or_default();
    MAIL.iter().any(|mail| mail.eq_ignore_ascii_case(last))
}

/// The factors that a provider's proof can stand for.
const FACTORS: [&str; 3] = ["mfa-gauth", "mfa-webauthn", "mfa-duo"];

/// A mistake in a table: the key and the reason.
type Mistake = (&'static str, String);

/// The providers, in the order in which the login page shows them.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Upstreams(pub Vec<Upstream>);

/// One provider.
#[derive(Clone, Debug, PartialEq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Upstream {
    /// Its name in addresses, definitions, the audit log and metrics: `client-name` of Apereo CAS.
    pub name: String,
    /// What people read; by default the name.
    #[serde(default, deserialize_with = "as_value")]
    pub title: Option<Translated>,
    /// The address of a picture beside the title.
    pub logo: Option<String>,
    /// Whom people ask if they cannot sign in this way.
    #[serde(default, deserialize_with = "as_value")]
    pub help: Option<Link>,
    /// Whether people are sent there at once.
    #[serde(default)]
    pub automatic: bool,
    /// The attribute or claim that names the person.
    pub user: String,
    /// Must match all of its value. If it has a group, that is the name.
    pub user_pattern: Option<String>,
    /// The value must end in `@` and one of these. The provider alone assigns names there.
    #[serde(default)]
    pub domains: Vec<String>,
    /// Stands before the name of somebody without an account.
    pub prefix: Option<String>,
    /// Whether the name is changed to lower case.
    #[serde(default)]
    pub lower_case: bool,
    /// Whether the person has an account here.
    pub account: Account,
    /// Attributes of which one value must be among these.
    #[serde(default)]
    pub require: BTreeMap<String, Vec<String>>,
    /// The attributes that come in: the provider's name of each, and its name here.
    #[serde(default)]
    pub attributes: BTreeMap<String, String>,
    /// Whether these attributes, and the names of people without an account, count in `[console]`.
    #[serde(default)]
    pub grants_rights: bool,
    /// What the provider says about a sign-in, and the id of the second factor for which that counts.
    #[serde(default)]
    pub factors: BTreeMap<String, String>,
    /// The attribute or claim in which it says so. By default the authentication context or `acr`, which Castor can ask for.
    pub factors_in: Option<String>,
    /// Whether a sign-in counts as one of just now if the provider does not say when it was.
    #[serde(default)]
    pub counts_as_fresh: bool,
    /// Whether people who sign out here are signed out there, too.
    #[serde(default)]
    pub sign_out: SignOut,
    /// How the name stands in the address to which people return; by default as Apereo CAS has it.
    pub return_by: Option<ReturnBy>,
    /// How far the clock of the provider may differ.
    #[serde(default = "clock_skew")]
    pub clock_skew: String,
    oidc: Option<Oidc>,
    github: Option<GitHub>,
    saml: Option<Saml>,
    cas: Option<Cas>,
    header: Option<Header>,
}

/// Whether people of a provider have an account in the users file or a directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Account {
    /// They must have one.
    Required,
    /// They must not: a name that has one is refused.
    None,
}

/// What happens at the provider when somebody signs out here.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum SignOut {
    /// The last page has a link that signs out there.
    #[default]
    Offer,
    /// The browser goes there, and returns.
    Always,
    /// Nothing.
    Never,
}

/// The form of the address to which people return.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum ReturnBy {
    /// `/login/NAME`
    Path,
    /// `/login?client_name=NAME`
    Query,
}

fn clock_skew() -> String {
    "60s".to_owned()
}

/// Reads a member of a table as a key of this type is read.
fn as_value<'de, D: Deserializer<'de>, T: Value>(from: D) -> Result<T, D::Error> {
    let value = toml::Value::deserialize(from)?;
    T::from_toml(&value, Path::new("")).map_err(|Mismatch(detail)| {
        let detail = detail.map(|detail| format!(": {detail}"));
        let detail = detail.unwrap_or_default();
        serde::de::Error::custom(format!("expected {}, found {value}{detail}", T::EXPECTED))
    })
}

impl Upstream {
    /// How Castor speaks with it; `None` only in a table that is refused.
    pub fn protocol(&self) -> Option<Protocol<'_>> {
        let all = [
            self.oidc.as_ref().map(Protocol::Oidc),
            self.github.as_ref().map(Protocol::GitHub),
            self.saml.as_ref().map(Protocol::Saml),
            self.cas.as_ref().map(Protocol::Cas),
            self.header.as_ref().map(Protocol::Header),
        ];
        let mut given = all.into_iter().flatten();
        given.next().filter(|_| given.next().is_none())
    }

    /// The form of the address to which people return.
    pub fn returns_by(&self) -> ReturnBy {
        let by_query = self.saml.is_some() || self.github.is_some();
        self.return_by.unwrap_or(match by_query {
            true => ReturnBy::Query,
            false => ReturnBy::Path,
        })
    }

    /// How far the clock of the provider may differ.
    pub fn skew(&self) -> Duration {
        within(&self.clock_skew, SKEWS).unwrap_or_default()
    }

    /// Whether people choose one of many providers.
    pub fn is_federation(&self) -> bool {
        let saml = self.saml.as_ref();
        saml.is_some_and(|saml| saml.discovery_url.is_some())
    }

    /// Whether a mail address names the person.
    pub fn names_by_mail(&self) -> bool {
        is_mail_claim(&self.user)
    }

    /// The files with secrets that the table names.
    pub fn secret_files(&self) -> Vec<&PathBuf> {
        match self.protocol() {
            Some(Protocol::Oidc(oidc)) => vec![&oidc.client_secret_file],
            Some(Protocol::GitHub(github)) => vec![&github.client_secret_file],
            Some(Protocol::Saml(saml)) => saml.key_files.iter().collect(),
            Some(Protocol::Header(header)) => vec![&header.secret_file],
            Some(Protocol::Cas(_)) | None => Vec::new(),
        }
    }

    /// All files that the table names.
    pub fn files(&self) -> Vec<PathBuf> {
        let of_saml = self.saml.iter();
        let of_saml = of_saml.flat_map(|saml| [&saml.metadata_file, &saml.signer_file]);
        let secrets = self.secret_files().into_iter();
        secrets.chain(of_saml.flatten()).cloned().collect()
    }

    /// Lets relative paths start at `base`.
    fn rebase(&mut self, base: &Path) {
        let secrets = [
            self.oidc.as_mut().map(|it| &mut it.client_secret_file),
            self.github.as_mut().map(|it| &mut it.client_secret_file),
            self.header.as_mut().map(|it| &mut it.secret_file),
        ];
        let of_saml = self.saml.iter_mut().flat_map(|saml| {
            let others = [&mut saml.metadata_file, &mut saml.signer_file];
            let others = others.into_iter().flatten();
            saml.key_files.iter_mut().chain(others)
        });
        for path in secrets.into_iter().flatten().chain(of_saml) {
            *path = base.join(&*path);
        }
    }

    /// Returns the first mistake.
    fn check(&self) -> Result<(), Mistake> {
        let wrong = |key, says: &str| Err((key, says.to_owned()));
        let symbol = |c: char| c.is_alphanumeric() || "-_. ".contains(c);
        let name = self.name.as_str();
        let is_name = name.starts_with(char::is_alphanumeric) && name.chars().all(symbol);
        if !is_name || name.len() > 64 || name.ends_with(' ') || ["login", "idp"].contains(&name) {
            let says = "must be up to 64 letters, digits, spaces, `-`, `_` and `.`, and neither `login` \
                 nor `idp`";
            return wrong("name", says);
        }
        let Some(protocol) = self.protocol() else {
            let says = "configure exactly one of them, for example with oidc.issuer";
            return wrong("oidc, github, saml, cas, header", says);
        };
        protocol.check()?;
        within(&self.clock_skew, SKEWS).map_err(|says| ("clock_skew", says))?;
        let is_picture = |logo: &String| {
            (logo.starts_with("https://") || logo.starts_with('/') && !logo.starts_with("//"))
                && logo.chars().all(|c| c.is_ascii_graphic() && c != ';')
        };
        if !self.logo.as_ref().is_none_or(is_picture) {
            return wrong("logo", "must begin with https://, or with / for this host");
        }
        if self.header.is_some() && self.return_by == Some(ReturnBy::Query) {
            return wrong("return_by", "the header is accepted only at /login/NAME");
        }
        let is_unknown = |id: &&String| !FACTORS.contains(&id.as_str());
        if let Some(id) = self.factors.values().find(is_unknown) {
            let says = format!(
                "{id:?} is not an MFA provider id; use one of {}",
                FACTORS.join(", ")
            );
            return wrong("factors", &says);
        }
        if let Some((name, _)) = self.require.iter().find(|(_, all)| all.is_empty()) {
            let says = format!("{name}: the list is empty, so no user could log in");
            return wrong("require", &says);
        }
        if self.attributes.values().any(|name| name.trim().is_empty()) {
            return wrong("attributes", "a name is empty");
        }
        self.check_names()
    }

    /// Refuses rules by which the provider could name somebody who is not its own.
    fn check_names(&self) -> Result<(), Mistake> {
        let wrong = |key, says: &str| Err((key, says.to_owned()));
        if self.user.trim().is_empty() {
            return wrong(
                "user",
                "is empty: set the attribute that holds the user name",
            );
        }
        let pattern = self.pattern().map_err(|says| ("user_pattern", says))?;
        let groups = pattern.map_or(0, |pattern| pattern.captures_len() - 1);
        if groups > 1 {
            let says = "has several capture groups, but only one can be the user name: write the others \
                 as (?:…)";
            return wrong("user_pattern", says);
        }
        let symbol = |c: char| c.is_ascii_alphanumeric() || "-_.".contains(c);
        let is_bad = |domain: &&String| domain.is_empty() || !domain.chars().all(symbol);
        if let Some(domain) = self.domains.iter().find(is_bad) {
            let says = format!("{domain:?} is not a domain such as \"example.edu\"");
            return wrong("domains", &says);
        }
        if self.names_by_mail() && self.domains.is_empty() {
            let says = "must list the domains in which only this IdP assigns addresses, because user is \
                 an email address, which users can often choose. Prefer an attribute that they \
                 cannot change";
            return wrong("domains", says);
        }
        let is_scoped = !self.domains.is_empty() || self.is_federation();
        match self.account {
            Account::Required if self.prefix.is_some() => wrong(
                "prefix",
                "is only for account = \"none\": a local account already has a user name",
            ),
            Account::Required if self.is_federation() && self.domains.is_empty() && groups > 0 => {
                let says = "must list the domains whose users have local accounts: otherwise any IdP in \
                     the federation could log in to them";
                wrong("domains", says)
            }
            Account::Required if self.user_pattern.is_none() => wrong(
                "user_pattern",
                "must match the accounts that this IdP may log in to, such as \
                 '([a-z0-9]+)@example\\.edu', or '.+' for all",
            ),
            Account::None if self.prefix.is_none() && (!is_scoped || groups > 0) => wrong(
                "prefix",
                "users without a local account need distinct names: set prefix, such as \
                 \"github:\", or set domains and keep the domain in the name. prefix = \"\" lets \
                 this IdP use any name that is not taken",
            ),
            Account::None if self.is_federation() && groups > 0 && self.domains.len() != 1 => {
                let says = "has a capture group, so users of two IdPs in the federation could get the \
                     same name";
                wrong("user_pattern", says)
            }
            _ => Ok(()),
        }
    }

    /// What must match all of the value that names a person.
    ///
    /// # Errors
    /// What is wrong with `user_pattern`.
    pub fn pattern(&self) -> Result<Option<regex::Regex>, String> {
        let compile = |source: &String| {
            // Alone first: `a)|(b` must not get out of the anchors.
            regex::Regex::new(source)?;
            regex::Regex::new(&format!("^(?:{source})$"))
        };
        let compiled = self.user_pattern.as_ref().map(compile).transpose();
        compiled.map_err(|error| {
            let text = error.to_string();
            let last = text.lines().last().unwrap_or_default();
            format!(
                "is not a valid regular expression: {}",
                last.trim_start_matches("error: ")
            )
        })
    }

    /// Whether both could give the same name to people without an account.
    fn shares_names_with(&self, other: &Self) -> bool {
        let is_in_both = |domain: &String| {
            let mut others = other.domains.iter();
            others.any(|other| other.eq_ignore_ascii_case(domain))
        };
        let both = [self, other];
        both.iter().all(|one| one.account == Account::None)
            && match both.map(|one| one.prefix.as_deref().map(str::to_lowercase)) {
                [Some(a), Some(b)] if a.is_empty() || b.is_empty() => a == b,
                [Some(a), Some(b)] => a.starts_with(&b) || b.starts_with(&a),
                [None, None] => {
                    both.iter().all(|one| one.domains.is_empty())
                        || self.domains.iter().any(is_in_both)
                }
                _ => false,
            }
    }
}

impl Upstreams {
    /// The provider that alone may give this name to somebody without an account.
    pub fn owner_of(&self, name: &str) -> Option<&Upstream> {
        let key = UserKey::of(name);
        let name = key.as_str();
        let domain = name.rsplit_once('@').map(|(_, domain)| domain);
        // The most exact rule wins.
        let rank = |one: &Upstream| match (one.prefix.as_deref(), domain) {
            _ if one.account == Account::Required => None,
            (Some(""), _) => Some(3),
            (Some(prefix), _) => name.starts_with(UserKey::of(prefix).as_str()).then_some(0),
            (None, None) => None,
            (None, Some(_)) if one.domains.is_empty() => Some(2),
            (None, Some(domain)) => {
                let mut own = one.domains.iter();
                own.any(|own| own.eq_ignore_ascii_case(domain)).then_some(1)
            }
        };
        let ranked = self.0.iter().filter_map(|one| Some((rank(one)?, one)));
        ranked.min_by_key(|(rank, _)| *rank).map(|(_, one)| one)
    }
}

impl Value for Upstreams {
    const EXPECTED: &'static str = "one table [[authn.upstream]] for each external IdP";
    const EMPTY_IS_A_VALUE: bool = true;

    fn from_toml(value: &toml::Value, base: &Path) -> Result<Self, Mismatch> {
        let toml::Value::Array(tables) = value else {
            return Err(Mismatch::default());
        };
        if tables.len() > UPSTREAMS_MAX {
            let says = format!("there are more than {UPSTREAMS_MAX} external IdPs");
            return Err(Mismatch::because(says));
        }
        let mut all: Vec<Upstream> = Vec::new();
        for (number, table) in (1..).zip(tables) {
            let name = table.get("name").and_then(toml::Value::as_str);
            let name = name.map_or_else(|| number.to_string(), |name| format!("{name:?}"));
            let wrong = |says: String| Mismatch::because(format!("provider {name}: {says}"));
            let read = Upstream::deserialize(table.clone());
            let mut one = read.map_err(|error| wrong(error.message().replace('\n', ", ")))?;
            one.check()
                .map_err(|(key, says)| wrong(format!("{key}: {says}")))?;
            let is_same = |other: &Upstream| other.name.eq_ignore_ascii_case(&one.name);
            if all.iter().any(is_same) {
                let says = "name: is used twice; give each IdP its own name";
                return Err(wrong(says.to_owned()));
            }
            if let Some(other) = all.iter().find(|other| one.shares_names_with(other)) {
                return Err(wrong(format!(
                    "could produce the same user names as {:?}; give each IdP its own prefix or \
                     domains",
                    other.name
                )));
            }
            one.rebase(base);
            all.push(one);
        }
        Ok(Self(all))
    }

    fn text_to_toml(text: &str) -> toml::Value {
        Directories::text_to_toml(text)
    }
}
