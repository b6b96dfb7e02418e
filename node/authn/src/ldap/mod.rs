//! The handler for users of a directory, over [`castor_ldap`].
//!
//! A sign-in takes one search and one bind, and one more search if groups are configured. A failure between this node
//! and the directory says nothing about the user, so the throttle does not count it.

mod settings;

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use castor_ldap::state::{BindRejection, ExpiryWarning, RejectionReason, is_disabled};
use castor_ldap::{
    AuthenticationResult, ConnectionLimits, Directory, DirectorySettings, Entry, LdapUser,
    PoolSettings, UserLookup, dn, filter,
};
use prometheus::core::Collector;
use zeroize::Zeroizing;

use super::expiry;
use super::in_force::interned;
use super::pools::Pools;
use super::spelling::composed_secret;
use super::{
    AccountDetails, Authenticator, BoxFuture, Credential, NewPassword, Rejection, Trace, Verdict,
};
use castor_config as config;
use castor_user::attributes::{Attributes, normalize};
use castor_user::name::to_nfc;
use castor_user::{Account, AccountId, UserKey, UserName};
use castor_util::boxed;
pub(super) use settings::secret;
use settings::{account, groups, ids, trust, user_search};

/// Attributes with binary values, even if a value looks like text.
const BINARY: [&str; 5] = [
    "objectGUID",
    "GUID",
    "objectSid",
    "jpegPhoto",
    "userCertificate",
];

/// How long the node asks nothing by itself after the directory has refused the password of `bind_dn`: each further attempt could
/// keep the account locked.
const REFUSED_PAUSE: Duration = Duration::from_secs(15 * 60);

fn is_binary(attribute: &str) -> bool {
    BINARY
        .iter()
        .any(|name| name.eq_ignore_ascii_case(attribute))
}

/// The handler of one directory.
#[derive(Debug)]
pub struct LdapAuthenticator {
    name: &'static str,
    directory: Directory,
    user_name: String,
    /// Attributes by which users are found; empty if they are found in another way.
    named_by: Vec<String>,
    /// Pairs of the name in the directory and the name for applications.
    attributes: Vec<(String, String)>,
    /// Attributes with an id that people keep for life.
    ids: Vec<String>,
    groups_name: String,
    is_optional: bool,
    tell_locked: bool,
    changes_passwords: bool,
    absent_after: Duration,
    warn_before: Duration,
    /// Whether it has judged a password.
    judges: AtomicBool,
}

impl LdapAuthenticator {
    /// Reads the files that the settings name, without connecting.
    ///
    /// # Errors
    /// What is wrong, with key and remedy.
    pub fn open(settings: &config::Directory) -> Result<Self, String> {
        let wrong =
            |key: &str, says: String| format!("authn.ldap ({}): {key}: {says}", settings.name);
        let attributes = renamed(&settings.attributes);
        let account = account(settings).map_err(|says| wrong("bind_password_file", says))?;
        let template =
            |key, text: &str| filter::FilterTemplate::parse(text).map_err(|says| wrong(key, says));
        let groups = settings.groups.as_ref().map(groups).transpose();
        let groups = groups.map_err(|says| wrong("groups.filter", says))?;
        let direct_bind = settings.bind_as.as_deref().map(dn::BindNameTemplate::parse);
        let direct_bind = direct_bind
            .transpose()
            .map_err(|says| wrong("bind_as", says))?;
        let answer = settings
            .answer_time()
            .map_err(|says| wrong("answer_time", says))?;
        let pool = PoolSettings {
            size: settings.connections,
            ..PoolSettings::default()
        };
        let filter = template("filter", &settings.filter)?;
        let named_by = filter.username_attributes().unwrap_or_default();
        let named_by = named_by.into_iter().map(str::to_owned).collect();
        let mut fetched: Vec<String> = attributes.iter().map(|(here, _)| here.clone()).collect();
        fetched.push(settings.user_name.clone());
        fetched.extend(expiry::list_attributes().into_iter().map(str::to_owned));
        let ids = ids(settings);
        // Such attributes come only if they are asked for by name.
        fetched.extend(ids.iter().cloned());
        let directory = Directory::new(DirectorySettings {
            servers: settings.servers().map_err(|says| wrong("urls", says))?,
            tls: trust(settings.ca_file.as_deref()).map_err(|says| wrong("ca_file", says))?,
            limits: ConnectionLimits {
                operation_timeout: answer,
                ..ConnectionLimits::default()
            },
            account,
            user_search: user_search(settings, filter),
            direct_bind,
            attributes: fetched,
            groups,
            search_pool: pool,
            bind_pool: pool,
        });
        Ok(Self {
            name: interned(&settings.name),
            directory,
            user_name: settings.user_name.clone(),
            named_by,
            attributes,
            ids,
            groups_name: settings
                .groups
                .as_ref()
                .map_or_else(String::new, |g| g.name.clone()),
            is_optional: settings.optional,
            tell_locked: settings.tell_locked,
            changes_passwords: settings.change_password,
            absent_after: settings
                .absent_after()
                .map_err(|says| wrong("absent_after", says))?,
            warn_before: settings
                .warn_before()
                .map_err(|says| wrong("warn_before", says))?,
            judges: AtomicBool::new(false),
        })
    }

    /// The directory itself.
    pub fn directory(&self) -> &Directory {
        &self.directory
    }

    /// Asks for some person, to find a slip in the settings before they count.
    ///
    /// # Errors
    /// The directory does not answer, or shows nobody.
    #[boxed]
    pub async fn try_out(&self) -> Result<(), String> {
        let (name, key) = (self.name, &self.user_name);
        if !self.directory.can_search() {
            return Ok(());
        }
        match self.directory.find_by_attribute(key, None::<&str>).await {
            Ok(some) if !some.is_empty() => Ok(()),
            Ok(_) => Err(format!(
                "authn.ldap: the directory {name} returns no entry with {key} under its base"
            )),
            Err(error) => Err(self.says(&error)),
        }
    }

    /// Whether people have signed in with this directory, or could have with another password. Some directories let nobody look
    /// for people in general, and are good for that.
    pub fn judges_passwords(&self) -> bool {
        self.judges.load(Ordering::Relaxed)
    }

    /// Whether the node may ask by itself, and not only for somebody who signs in.
    pub fn may_ask(&self) -> bool {
        let refused = self.directory.time_since_search_account_rejected();
        refused.is_none_or(|since| since >= REFUSED_PAUSE)
    }

    fn says(&self, error: &castor_ldap::LdapError) -> String {
        format!("authn.ldap: the directory {}: {error}", self.name)
    }

    /// Time within which a user whom the directory disables or removes loses their sessions.
    pub fn absent_after(&self) -> Duration {
        self.absent_after
    }

    /// The attribute that has the user name.
    pub fn user_name(&self) -> &str {
        &self.user_name
    }

    /// The user name of an entry. If it has several, the one in its DN counts, otherwise the one that was typed,
    /// because any other could also belong to another user.
    pub fn stored_name(&self, entry: &Entry, typed: &str) -> Option<String> {
        let values = entry.values(&self.user_name).iter();
        let values: Vec<&str> = values
            .filter_map(|value| std::str::from_utf8(value).ok())
            .collect();
        let own = dn::normalize(&entry.dn);
        let names_entry = |value: &&&str| {
            let first = dn::normalize(&format!("{}={}", self.user_name, dn::escape_value(value)));
            own.strip_prefix(&first)
                .is_some_and(|rest| rest.is_empty() || rest.starts_with([',', '+']))
        };
        let is_typed = |value: &&&str| UserKey::of(value) == UserKey::of(typed);
        let id = match values.as_slice() {
            [one] => Some(one),
            several => {
                let named = several.iter().find(names_entry);
                named.or_else(|| several.iter().find(is_typed))
            }
        };
        id.map(|id| (*id).to_owned())
    }

    fn read_name(&self, entry: &Entry, typed: &str) -> Option<UserName> {
        UserName::from_source(&to_nfc(&self.stored_name(entry, typed)?)).ok()
    }

    /// The principal for an entry that was found by the name `typed`; `None` if the entry has no user name.
    pub fn principal(&self, person: &LdapUser, typed: &str) -> Option<Account> {
        let name = self.read_name(&person.entry, typed)?;
        let attributes = normalize(self.attributes_in(person));
        Some(Account {
            name,
            attributes: attributes.into(),
        })
    }

    /// What tells the person of an entry from others who had the same name.
    pub fn identity(&self, entry: &Entry) -> AccountId {
        if self.ids.is_empty() {
            return AccountId::NotSupported;
        }
        let mut ids = self.ids.iter();
        let found = ids.find_map(|name| {
            let value = entry
                .values(name)
                .first()
                .filter(|value| !value.is_empty())?;
            Some(shown(value, is_binary(name)))
        });
        found.map_or(AccountId::Unknown, |value| {
            AccountId::new(self.name, &value)
        })
    }

    /// The present user name of the person with an id.
    async fn called(&self, id: &str) -> Result<Option<UserName>, castor_ldap::LdapError> {
        let value = id
            .strip_prefix(self.name)
            .and_then(|rest| rest.strip_prefix(':'));
        let Some(value) = value else {
            return Ok(None);
        };
        for name in &self.ids {
            let bytes = match is_binary(name) {
                true => STANDARD.decode(value).unwrap_or_default(),
                false => value.as_bytes().to_vec(),
            };
            if bytes.is_empty() {
                continue;
            }
            let entries = self.directory.find_by_attribute(name, Some(&bytes)).await?;
            if let [entry] = entries.as_slice() {
                return Ok(self.read_name(entry, ""));
            }
        }
        Ok(None)
    }

    /// The person with a user name. People may type another attribute when they sign in, so the entry is searched by its own
    /// name first, and then by what its owner types: the filter may leave out somebody who cannot sign in.
    async fn named(&self, name: &str) -> Result<UserLookup, castor_ldap::LdapError> {
        let is_user_name = |one: &String| one.eq_ignore_ascii_case(&self.user_name);
        if !self.named_by.is_empty() && !self.named_by.iter().any(is_user_name) {
            let entries = self
                .directory
                .find_by_attribute(&self.user_name, Some(name))
                .await?;
            if let [entry] = entries.as_slice() {
                let mut typed = self.named_by.iter().filter_map(|one| entry.text(one));
                let found = match typed.next() {
                    Some(typed) => self.directory.look_up(typed).await?,
                    None => UserLookup::NotFound,
                };
                return Ok(match found {
                    UserLookup::Found(person) if person.entry.dn != entry.dn => {
                        UserLookup::Ambiguous
                    }
                    found => found,
                });
            }
        }
        self.directory.look_up(name).await
    }

    fn is_named(&self, entry: &Entry, id: &str) -> bool {
        let mut values = self.named_by.iter().flat_map(|name| entry.values(name));
        let is_id = |value: &Vec<u8>| {
            let text = std::str::from_utf8(value);
            text.is_ok_and(|text| UserKey::of(text) == UserKey::of(id))
        };
        self.named_by.is_empty() || values.any(is_id)
    }

    fn attributes_in(&self, person: &LdapUser) -> Attributes {
        let told = self
            .attributes
            .iter()
            .map(|(here, there)| -> (String, Vec<String>) {
                let is_binary = is_binary(here);
                let values = person.entry.values(here).iter();
                (
                    there.clone(),
                    values.map(|value| shown(value, is_binary)).collect(),
                )
            });
        let groups: Vec<String> = person
            .groups
            .iter()
            .map(|group| shown(group, false))
            .collect();
        told.chain([(self.groups_name.clone(), groups)]).collect()
    }

    /// The attributes of a user who signs in with another handler.
    ///
    /// # Errors
    /// The directory cannot be asked, or several entries have this name.
    #[boxed]
    pub async fn attributes_of(&self, id: &str) -> Result<Attributes, AttributeLookupError> {
        match self.directory.look_up(&to_nfc(id)).await {
            // A directory may treat different names as equal, so the name of the entry is compared here.
            Ok(UserLookup::Found(person)) if !self.is_named(&person.entry, id) => {
                Ok(Attributes::new())
            }
            Ok(UserLookup::Found(person)) => Ok(self.attributes_in(&person)),
            Ok(UserLookup::NotFound) => Ok(Attributes::new()),
            Ok(UserLookup::Ambiguous) => Err(AttributeLookupError::Entry(
                "several entries match one user name: narrow base or filter".to_owned(),
            )),
            Err(error @ castor_ldap::LdapError::IncompleteAttribute { .. }) => {
                Err(AttributeLookupError::Entry(error.to_string()))
            }
            Err(error) => Err(AttributeLookupError::Outage(error.to_string())),
        }
    }

    fn accepted(&self, person: &LdapUser, notice: Option<ExpiryWarning>, typed: &str) -> Verdict {
        let now = castor_util::clock::Clock::system().timestamp();
        if expiry::must_change(&person.entry, notice, now) {
            return Verdict::Told(Rejection::MustChange);
        }
        let notice = expiry::notice(&person.entry, notice, self.warn_before, now);
        match self.principal(person, typed) {
            Some(principal) => {
                let identity = self.identity(&person.entry);
                Verdict::Accepted(
                    principal,
                    AccountDetails {
                        stored_name: self.stored_name(&person.entry, typed),
                        identity,
                        password: Some(expiry::password_version(&person.entry)),
                        password_loaded: None,
                        notice,
                        ..AccountDetails::default()
                    },
                )
            }
            None => {
                // Log reference: logins/user-entry | `user_name`, `base` or `filter` does not match the directory | Correct the
                // [directory settings](authentication.md#ldap-settings)
                tracing::error!(
                    directory = self.name,
                    attribute = self.user_name,
                    "a user cannot sign in: the entry has no value, or several, in the attribute that user_name in authn.ldap names"
                );
                Verdict::Unavailable(format!(
                    "authn.ldap: the directory {}: the entry must have exactly one value in {}, \
                     the user_name attribute",
                    self.name, self.user_name
                ))
            }
        }
    }

    fn refused(&self, refusal: BindRejection) -> Verdict {
        let rejection = match refusal.reason {
            // Without a search nobody can tell whether the name or the password is wrong.
            RejectionReason::WrongPassword if !self.directory.can_search() => {
                Rejection::UnknownUser
            }
            problem => rejection_of(problem),
        };
        if refusal.is_password_verified || (self.tell_locked && rejection == Rejection::Locked) {
            Verdict::Told(rejection)
        } else {
            Verdict::Rejected(rejection)
        }
    }
}

/// Why a directory returned no attributes. The text is for the log.
#[derive(Debug)]
pub enum AttributeLookupError {
    /// The problem affects only this user.
    Entry(String),
    /// The directory is unavailable.
    Outage(String),
}

impl Authenticator for LdapAuthenticator {
    fn name(&self) -> &'static str {
        self.name
    }

    fn metrics(&self) -> Vec<Box<dyn Collector>> {
        vec![Box::new(Pools::of(self.name, self.directory.clone()))]
    }

    fn authenticate<'a>(&'a self, credential: &'a Credential) -> BoxFuture<'a, Verdict> {
        Box::pin(async move {
            // Only one spelling is tried, because a second one would count as a second failure at the directory.
            let user = to_nfc(credential.username());
            let password = composed_secret(credential.password());
            let answer = self.directory.authenticate(&user, &password).await;
            if let Ok(AuthenticationResult::Accepted(..) | AuthenticationResult::Rejected(_)) =
                answer
            {
                self.judges.store(true, Ordering::Relaxed);
            }
            match answer {
                Ok(AuthenticationResult::Accepted(person, notice)) => {
                    self.accepted(&person, notice, &user)
                }
                Ok(AuthenticationResult::Rejected(refusal)) => self.refused(refusal),
                Ok(AuthenticationResult::NotFound) => Verdict::Rejected(Rejection::UnknownUser),
                Ok(AuthenticationResult::Ambiguous) => {
                    // Log reference: logins/user-entry
                    tracing::error!(
                        directory = self.name,
                        "two entries match one user name, so neither user can log in: narrow base \
                         or filter in authn.ldap"
                    );
                    Verdict::Rejected(Rejection::Ambiguous)
                }
                Err(error) => {
                    // Log reference: logins/directory | A directory does not respond | See
                    // [Directory](../operating/directory.md#troubleshooting)
                    tracing::warn!(directory = self.name, %error, "a sign-in could not be decided");
                    Verdict::Unavailable(self.says(&error))
                }
            }
        })
    }

    fn changes_passwords(&self) -> bool {
        self.changes_passwords
    }

    fn change_password<'a>(
        &'a self,
        credential: &'a Credential,
        new: &'a Zeroizing<String>,
    ) -> BoxFuture<'a, Option<NewPassword>> {
        if !self.changes_passwords {
            return self.refuse_change(credential);
        }
        Box::pin(async move {
            // A directory that cannot search is the last handler, so it always answers itself.
            if self.directory.can_search() && self.knows(credential.username()).await == Some(false)
            {
                return None;
            }
            let user = to_nfc(credential.username());
            let (old, new) = (composed_secret(credential.password()), composed_secret(new));
            Some(
                match self.directory.change_password(&user, &old, &new).await {
                    Ok(castor_ldap::PasswordChangeResult::Changed) => NewPassword::Taken,
                    Ok(castor_ldap::PasswordChangeResult::InvalidCredentials) => {
                        NewPassword::Refused
                    }
                    Ok(castor_ldap::PasswordChangeResult::PolicyViolation(weakness)) => {
                        NewPassword::NotGood(weakness)
                    }
                    Ok(castor_ldap::PasswordChangeResult::NotPermitted(says)) => {
                        // Log reference: logins/password-change | The directory refused the change, or did not respond | See
                        // [password changes](../operating/directory.md#password-change-at-login)
                        tracing::error!(
                            directory = self.name,
                            says,
                            "a user could not change their password: check the rights that change_password needs"
                        );
                        NewPassword::NotHere
                    }
                    Err(error) => {
                        // Log reference: logins/password-change
                        tracing::warn!(directory = self.name, %error, "a password may not have been changed");
                        NewPassword::NotNow
                    }
                },
            )
        })
    }

    fn is_optional(&self) -> bool {
        self.is_optional
    }

    fn finds_names(&self) -> bool {
        self.directory.can_search()
    }

    fn knows<'a>(&'a self, username: &'a str) -> BoxFuture<'a, Option<bool>> {
        Box::pin(async move {
            // A directory that cannot search is the last handler, so no later one depends on this answer.
            if !self.directory.can_search() {
                return Some(false);
            }
            match self.directory.has_user(&to_nfc(username)).await {
                Ok(knows) => Some(knows),
                Err(error) => {
                    tracing::warn!(directory = self.name, %error, "a sign-in could not be decided");
                    None
                }
            }
        })
    }

    fn has_name<'a>(&'a self, username: &'a str) -> BoxFuture<'a, Option<bool>> {
        Box::pin(async move {
            let named = self
                .directory
                .find_by_attribute(&self.user_name, Some(username))
                .await;
            Some(!named.ok()?.is_empty() || self.knows(username).await?)
        })
    }

    fn trace<'a>(&'a self, username: &'a str, id: &'a str) -> BoxFuture<'a, Option<Trace>> {
        Box::pin(async move {
            let traced = async {
                // The filter may leave out somebody for a while.
                let named = self
                    .directory
                    .find_by_attribute(&self.user_name, Some(username))
                    .await?;
                Ok::<_, castor_ldap::LdapError>(Trace {
                    has_name: !named.is_empty(),
                    now_called: self.called(id).await?,
                })
            };
            let traced = traced.await.inspect_err(|error| {
                // Log reference: logins/directory
                tracing::warn!(directory = self.name, %error, "a user could not be looked up");
            });
            traced.ok()
        })
    }

    fn admit<'a>(&'a self, username: &'a str) -> BoxFuture<'a, Verdict> {
        Box::pin(async move {
            if !self.directory.can_search() {
                return Verdict::Rejected(Rejection::UnknownUser);
            }
            let user = to_nfc(username);
            let person = match self.named(&user).await {
                Ok(UserLookup::Found(person)) => person,
                Ok(UserLookup::NotFound) => return Verdict::Rejected(Rejection::UnknownUser),
                Ok(UserLookup::Ambiguous) => return Verdict::Rejected(Rejection::Ambiguous),
                Err(error) => {
                    tracing::warn!(directory = self.name, %error, "a user could not be looked up");
                    return Verdict::Unavailable(self.says(&error));
                }
            };
            let now = castor_util::clock::Clock::system().timestamp();
            if is_disabled(&person.entry) {
                return Verdict::Rejected(Rejection::Disabled);
            }
            if expiry::has_ended(&person.entry, now) {
                return Verdict::Rejected(Rejection::AccountEnded);
            }
            match self.principal(&person, &user) {
                Some(principal) => {
                    let identity = self.identity(&person.entry);
                    let known = AccountDetails {
                        identity,
                        stored_name: self.stored_name(&person.entry, &user),
                        password: Some(expiry::password_version(&person.entry)),
                        password_loaded: None,
                        notice: expiry::notice_without_bind(&person.entry, self.warn_before, now),
                        must_change: expiry::is_reset(&person.entry, now),
                        password_problem: expiry::find_password_problem(&person.entry, now),
                    };
                    Verdict::Accepted(principal, known)
                }
                None => Verdict::Rejected(Rejection::Ambiguous),
            }
        })
    }
}

/// The reason for the audit record.
pub fn rejection_of(problem: RejectionReason) -> Rejection {
    match problem {
        RejectionReason::WrongPassword => Rejection::WrongPassword,
        RejectionReason::PasswordExpired => Rejection::PasswordExpired,
        RejectionReason::MustChange => Rejection::MustChange,
        RejectionReason::AccountExpired => Rejection::AccountEnded,
        RejectionReason::Disabled => Rejection::Disabled,
        RejectionReason::Locked => Rejection::Locked,
        RejectionReason::OutsideHours => Rejection::OutsideHours,
        RejectionReason::InvalidWorkstation => Rejection::NotHere,
        RejectionReason::NoPassword => Rejection::NoPassword,
        RejectionReason::NotAllowed => Rejection::NotAllowed,
    }
}

/// Pairs of the name in the directory and the name for applications.
pub(super) fn renamed(attributes: &[String]) -> Vec<(String, String)> {
    let named = attributes.iter().map(|attribute| {
        let (here, there) = attribute.split_once(':').unwrap_or((attribute, attribute));
        (here.trim().to_owned(), there.trim().to_owned())
    });
    named.collect()
}

/// A value as text; binary values are in base64.
pub(super) fn shown(value: &[u8], is_binary: bool) -> String {
    match std::str::from_utf8(value) {
        Ok(text) if !is_binary => text.to_owned(),
        _ => STANDARD.encode(value),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn of_several_user_names_the_one_of_the_entry_counts() {
        let settings = toml::toml! {
            urls = ["ldaps://localhost"]
            base = "dc=example"
        };
        let settings = settings.try_into().unwrap();
        let directory = LdapAuthenticator::open(&settings).unwrap();
        let id = |dn: &str, values: &[&str], typed: &str| {
            let values = values.iter().map(|value| value.as_bytes().to_vec());
            let entry = Entry {
                dn: dn.to_owned(),
                attributes: vec![("uid".to_owned(), values.collect())],
            };
            directory.stored_name(&entry, typed)
        };
        let ada = Some("Ada".to_owned());
        assert_eq!(id("cn=x,dc=example", &["Ada"], "a@example.edu"), ada);
        assert_eq!(id("uid=ada,dc=example", &["office", "Ada"], "office"), ada);
        assert_eq!(id("cn=x,dc=example", &["office", "Ada"], "ADA"), ada);
        assert_eq!(id("cn=x,dc=example", &["office", "Ada"], "eva"), None);
        assert_eq!(id("cn=x,dc=example", &[], "ada"), None);
    }
}
