//! Authenticates users from a TOML file.
//!
//! ```toml
//! [[user]]
//! name = "mlee7"
//! password = "$argon2id$v=19$m=19456,t=2,p=1$..."
//! attributes = { mail = ["mlee7@example.edu"], displayName = "M. Lee" }
//! id = "4711"
//! disabled = false
//! ```
//!
//! The `id` is permanent, so a user keeps their second factors after a rename. Without one, the
//! name identifies the user.
//!
//! An invalid entry prevents only that user from logging in. If the whole file is unreadable, the
//! previous content stays in use. If it is truncated within an entry, the previous entries from
//! there on stay in use. Rejecting an unknown name takes as long as rejecting a wrong password.
//!
//! [`FileAuthenticator::deprovisioned_users`] lists the disabled and removed users, so that their
//! sessions can be ended. If many users disappear at once, the file is considered damaged and their
//! sessions continue.

mod removals;

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use arc_swap::ArcSwap;
use prometheus::core::Collector;
use tokio::time::Instant;

use super::costs::{CostDistribution, DummyHashKey};
use super::entries::{self, UserEntry, UserEntryError};
use super::password::{Argon2Cost, HashPool, StoredHash};
use super::unicode::{self, NameIndex};
use super::{
    AccountDetails, AccountTrace, Authenticator, AuthnRejection, BoxFuture, HandlerOutcome,
    PasswordCredential,
};
use castor_config::AuthnConfig;
use castor_user::name::{has_padding, to_nfc};
use castor_user::{Account, AccountId, UserKey, UserName};
use castor_util::clock::Rng;
use castor_util::files;
use castor_util::text::{self, TextDecodeError};
use removals::RemovalTracker;

pub use removals::MissingUsers;

/// How long a user must be absent from the file before the user's sessions end. The file may be
/// incomplete while it is being copied.
pub const REMOVAL_GRACE_PERIOD: Duration = Duration::from_secs(30);
/// The size limit of a users file.
pub const MAX_FILE_BYTES: u64 = 64 * 1024 * 1024;
const MAX_ID_BYTES: usize = 200;

/// Why a users file was not loaded, or only in part.
#[derive(Debug, thiserror::Error)]
pub enum UsersFileError {
    #[error("{0}: cannot read the users file: {1}")]
    Unreadable(PathBuf, std::io::Error),
    #[error("{0}: {1}")]
    Encoding(PathBuf, TextDecodeError),
    #[error("{0}: {1}")]
    Malformed(PathBuf, UserEntryError),
    #[error("{0}; the previous content stays in use")]
    NotReloaded(Box<Self>),
    #[error("{report}")]
    SkippedEntries { report: String },
}

#[derive(Clone, Debug)]
struct FileUser {
    /// The user's order in the file.
    position: usize,
    principal: Account,
    account_id: AccountId,
    hash: Arc<StoredHash>,
    loaded_at: Instant,
    disabled: bool,
}

impl FileUser {
    fn to_accepted(&self) -> HandlerOutcome {
        let account_id = self.account_id.clone();
        let details = AccountDetails {
            account_id,
            password_version: Some(self.hash.version()),
            password_loaded_at: Some(self.loaded_at),
            ..AccountDetails::default()
        };
        HandlerOutcome::Accepted(self.principal.clone(), details)
    }
}

/// The content of a users file.
#[derive(Debug)]
pub struct UsersFile {
    by_name: HashMap<String, FileUser>,
    name_index: NameIndex,
    costs: CostDistribution,
    /// Maps the name in each invalid entry to whether that entry may disable the user.
    invalid: HashMap<String, bool>,
    errors: Vec<UserEntryError>,
    has_unidentified: bool,
    /// Whether the file is empty. Some programs truncate a file before rewriting it.
    is_blank: bool,
}

impl UsersFile {
    /// Parses a users file strictly.
    ///
    /// # Errors
    ///
    /// Returns the first error with its line number. It never contains a password hash.
    pub fn parse(text: &str, rng: &Rng) -> Result<Self, UserEntryError> {
        let users = parse(text, None, rng)?;
        match users.errors.first() {
            Some(error) => Err(error.clone()),
            None => Ok(users),
        }
    }

    /// Returns a user's account and password hash.
    pub fn get(&self, name: &str) -> Option<(&Account, &StoredHash)> {
        let user = self.by_name.get(name)?;
        Some((&user.principal, &*user.hash))
    }

    /// Finds the user for an entered name, which may differ in case or Unicode form.
    fn resolve(&self, entered: &str, ignore_case: bool) -> Option<&FileUser> {
        let exact = self.by_name.get(entered);
        exact.or_else(|| {
            let exists = |name: &str| self.by_name.contains_key(name);
            let name = self.name_index.resolve(entered, ignore_case, exists)?;
            self.by_name.get(&name)
        })
    }

    /// Returns the users that a new file has lost by being truncated at `line`: those that followed
    /// its last valid entry.
    ///
    /// *Security*: a user who is missing before that entry was removed on purpose, and is not
    /// included.
    fn truncated_users(
        &self,
        parsed: &HashMap<String, FileUser>,
        invalid: &HashMap<String, bool>,
        line: usize,
    ) -> Vec<FileUser> {
        let in_both = parsed
            .iter()
            .filter_map(|(name, user)| Some((user.position, self.by_name.get(name)?.position)));
        let last = in_both.max().map_or(0, |(_, previous)| previous);
        let ids: HashSet<&str> = parsed
            .values()
            .filter_map(|user| user.account_id.id())
            .collect();
        let lost = self.by_name.iter().filter(|(name, user)| {
            let is_renamed = user.account_id.id().is_some_and(|id| ids.contains(id));
            user.position > last && !parsed.contains_key(*name) && !is_renamed
        });
        let lost = lost.map(|(name, user)| FileUser {
            position: line + user.position - last,
            disabled: user.disabled || invalid.get(name) == Some(&true),
            ..user.clone()
        });
        lost.collect()
    }

    /// Returns the users whose sessions remain valid.
    fn active_names(&self) -> impl Iterator<Item = String> {
        let invalid = self.invalid.keys().map(String::as_str);
        let names = self.names().chain(invalid);
        names
            .filter(|name| self.keeps_sessions(name))
            .map(str::to_owned)
    }

    /// Returns whether the file has an entry with this name, valid or not.
    fn contains(&self, name: &str) -> bool {
        self.by_name.contains_key(name) || self.invalid.contains_key(name)
    }

    /// Returns whether to end the sessions of a user who cannot log in. An absent name must stay
    /// absent for [`REMOVAL_GRACE_PERIOD`], because the file may still be being written. It may
    /// also belong to an unidentified entry.
    fn is_deprovisioned(&self, name: &str, since: Instant) -> bool {
        self.contains(name) || !self.has_unidentified && since.elapsed() >= REMOVAL_GRACE_PERIOD
    }

    /// An invalid entry ends its user's sessions only if it appears to set `disabled`.
    fn keeps_sessions(&self, name: &str) -> bool {
        match self.by_name.get(name) {
            Some(user) => !user.disabled,
            None => self.invalid.get(name) == Some(&false),
        }
    }

    /// Returns all user names, in no particular order.
    pub fn names(&self) -> impl Iterator<Item = &str> {
        self.by_name.keys().map(String::as_str)
    }
}

/// The handler named `file`.
#[derive(Debug)]
pub struct FileAuthenticator {
    path: PathBuf,
    users: ArcSwap<UsersFile>,
    pool: Arc<HashPool>,
    dummy_key: DummyHashKey,
    rng: Rng,
    ignore_case: AtomicBool,
    /// If handlers follow, an unknown name needs no dummy hash, because the chain equalizes the
    /// timing of rejections.
    has_later_handlers: AtomicBool,
    removals: RemovalTracker,
}

impl FileAuthenticator {
    /// Loads the users file. `dummy_key` assigns hash costs to unknown names.
    ///
    /// # Errors
    ///
    /// Fails if the file is unreadable or too large, or has no valid entry. The message names the
    /// line.
    pub fn open(
        path: PathBuf,
        pool: Arc<HashPool>,
        dummy_key: DummyHashKey,
        rng: Rng,
    ) -> Result<Self, UsersFileError> {
        let users = Arc::new(load(&path, None, &rng)?);
        Ok(Self {
            path,
            removals: RemovalTracker::new(&users),
            users: ArcSwap::new(users),
            pool,
            dummy_key,
            rng,
            ignore_case: AtomicBool::new(false),
            has_later_handlers: AtomicBool::new(false),
        })
    }

    /// Sets whether user names are accepted in any case.
    #[must_use]
    pub fn with_ignore_case(self, ignore_case: bool) -> Self {
        self.ignore_case.store(ignore_case, Ordering::Relaxed);
        self
    }

    /// Applies reloaded settings.
    pub fn apply_config(&self, config: &AuthnConfig) {
        let ignore_case = config.file.ignore_case;
        self.ignore_case.store(ignore_case, Ordering::Relaxed);
        self.pool.set_queue_limit(config.password.queue);
    }

    fn ignores_case(&self) -> bool {
        self.ignore_case.load(Ordering::Relaxed)
    }

    /// Returns the hashing pool, which other handlers share.
    pub fn pool(&self) -> &Arc<HashPool> {
        &self.pool
    }

    /// Sets whether further handlers follow this one.
    #[must_use]
    pub fn with_later_handlers(self, has_later_handlers: bool) -> Self {
        self.set_later_handlers(has_later_handlers);
        self
    }

    /// Updates whether further handlers follow this one, after a reload.
    pub fn set_later_handlers(&self, has_later_handlers: bool) {
        self.has_later_handlers
            .store(has_later_handlers, Ordering::Relaxed);
    }

    /// Returns an enabled user's account, without checking a password.
    pub fn account(&self, username: &str) -> Option<Account> {
        let users = self.users.load();
        let user = users.resolve(username, self.ignores_case())?;
        (!user.disabled).then(|| user.principal.clone())
    }

    /// Returns whether the user exists and is disabled.
    pub fn is_disabled(&self, username: &str) -> bool {
        let users = self.users.load();
        let user = users.resolve(username, self.ignores_case());
        user.is_some_and(|user| user.disabled)
    }

    /// Returns the path of the file.
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Reloads the file, and returns the number of users. Blocking.
    ///
    /// # Errors
    ///
    /// Returns the errors in the file. Its valid entries take effect nevertheless. If it has none,
    /// the previous content stays in use.
    pub fn reload(&self) -> Result<usize, UsersFileError> {
        let users = load(&self.path, Some(&self.users.load_full()), &self.rng);
        let users = Arc::new(users.map_err(|error| UsersFileError::NotReloaded(Box::new(error)))?);
        self.users.store(Arc::clone(&users));
        self.removals.update(&users);
        match self.problems() {
            Some(report) => Err(UsersFileError::SkippedEntries { report }),
            None => Ok(users.by_name.len()),
        }
    }

    /// Lists the errors in the loaded file, one per line, without personal data.
    pub fn problems(&self) -> Option<String> {
        let users = self.users.load();
        let describe = |error: &UserEntryError| format!("{}: {error}", self.path.display());
        let lines: Vec<String> = users.errors.iter().map(describe).collect();
        (!lines.is_empty()).then(|| lines.join("\n"))
    }

    /// Persists the list of users at `path`, so that a bulk removal is also detected across a
    /// restart. Blocking.
    pub fn persist_state_in(&self, path: PathBuf) {
        self.removals.restore_and_persist(path, &self.users.load());
    }

    /// Returns the users of an unconfirmed bulk removal, whose sessions continue.
    pub fn missing_users(&self) -> MissingUsers {
        self.removals.missing_users()
    }

    /// Confirms a bulk removal on behalf of an operator, so that those users' sessions end.
    /// Blocking.
    pub fn confirm_missing_users(&self) {
        self.removals.confirm_missing();
    }

    /// Waits until a user has been disabled or removed.
    ///
    /// *Cancel safety*: no user is missed.
    pub async fn wait_for_deprovisioning(&self) {
        self.removals.wait_for_removal().await;
    }

    /// Returns the users who were disabled, or removed at least [`REMOVAL_GRACE_PERIOD`] ago, and
    /// may still have sessions.
    pub fn deprovisioned_users(&self) -> BTreeSet<String> {
        self.removals.deprovisioned(&self.users.load())
    }

    /// Waits until the file has been loaded since the last call.
    pub async fn wait_for_reload(&self) {
        self.removals.reloaded.notified().await;
    }

    /// Returns whether any user has a stable id.
    pub fn has_account_ids(&self) -> bool {
        let users = self.users.load();
        users
            .by_name
            .values()
            .any(|user| user.account_id.id().is_some())
    }

    /// Returns the stable id of the user with exactly this name.
    pub fn account_id(&self, name: &str) -> Option<String> {
        let users = self.users.load();
        users.by_name.get(name)?.account_id.id().map(str::to_owned)
    }

    /// Forgets deprovisioned users after their sessions have been ended. Blocking.
    pub fn forget_deprovisioned(&self, names: &BTreeSet<String>) {
        self.removals.forget(names);
    }
}

impl FileAuthenticator {
    /// Returns the counter of CPU seconds spent on password hashing.
    pub fn hash_time(&self) -> &prometheus::Counter {
        self.pool.cpu_time()
    }
}

impl Authenticator for FileAuthenticator {
    fn name(&self) -> &'static str {
        "file"
    }

    fn is_bulk_removed(&self, username: &str) -> bool {
        self.removals.is_missing(username)
    }

    fn metrics(&self) -> Vec<Box<dyn Collector>> {
        vec![Box::new(self.pool.cpu_time().clone())]
    }

    fn authenticate<'a>(
        &'a self,
        credential: &'a PasswordCredential,
    ) -> BoxFuture<'a, HandlerOutcome> {
        Box::pin(async move {
            let users = self.users.load_full();
            let name = credential.username();
            let user = users.resolve(name, self.ignores_case());
            if self.has_later_handlers.load(Ordering::Relaxed)
                && user.is_none()
                && !users.invalid.contains_key(name)
            {
                return HandlerOutcome::Rejected(AuthnRejection::UnknownUser);
            }
            // Every spelling of a name takes the same time, whether the name exists or not.
            let dummy = || {
                users
                    .costs
                    .dummy_hash(UserKey::new(name).as_str(), &self.dummy_key)
            };
            let hash = user.map_or_else(dummy, |user| &user.hash);
            let will_reject = user.is_none_or(|user| user.disabled);
            let password = credential.password();
            let is_valid =
                match unicode::verify_password(&self.pool, hash, password, will_reject).await {
                    Ok(is_valid) => is_valid,
                    Err(_) => return HandlerOutcome::Busy,
                };
            // The user may have been disabled while the password waited for its check.
            let current = self.users.load();
            let is_still_enabled = |user: &FileUser| {
                let latest = current.by_name.get(user.principal.name.as_str());
                latest.is_some_and(|latest| !latest.disabled)
            };
            match user {
                None if users.invalid.contains_key(name) => {
                    HandlerOutcome::Rejected(AuthnRejection::Disabled)
                }
                None => HandlerOutcome::Rejected(AuthnRejection::UnknownUser),
                Some(_) if !is_valid => HandlerOutcome::Rejected(AuthnRejection::WrongPassword),
                // The correct password allows the reason to be disclosed.
                Some(user) if user.disabled || !is_still_enabled(user) => {
                    HandlerOutcome::Restricted(AuthnRejection::Disabled)
                }
                Some(user) => user.to_accepted(),
            }
        })
    }

    fn check_account<'a>(&'a self, username: &'a str) -> BoxFuture<'a, HandlerOutcome> {
        Box::pin(async {
            let users = self.users.load();
            match users.resolve(username, self.ignores_case()) {
                Some(user) if user.disabled => HandlerOutcome::Rejected(AuthnRejection::Disabled),
                Some(user) => user.to_accepted(),
                None if users.invalid.contains_key(username) => {
                    HandlerOutcome::Rejected(AuthnRejection::Disabled)
                }
                None => HandlerOutcome::Rejected(AuthnRejection::UnknownUser),
            }
        })
    }

    fn trace_account<'a>(
        &'a self,
        username: &'a str,
        id: &'a str,
    ) -> BoxFuture<'a, Option<AccountTrace>> {
        Box::pin(async move {
            let users = self.users.load();
            // The account may be in an unidentified entry, or part of a bulk removal.
            if users.has_unidentified || !self.missing_users().names.is_empty() {
                return None;
            }
            let mut entries = users.by_name.values();
            let owner = entries.find(|user| user.account_id.id() == Some(id));
            Some(AccountTrace {
                has_name: users.by_name.contains_key(username)
                    || users.invalid.contains_key(username),
                current_name: owner.map(|user| user.principal.name.clone()),
            })
        })
    }

    fn has_user<'a>(&'a self, username: &'a str) -> BoxFuture<'a, Option<bool>> {
        Box::pin(async move {
            let users = self.users.load();
            let exists = users.resolve(username, self.ignores_case()).is_some();
            Some(exists || users.invalid.contains_key(username))
        })
    }

    fn is_name_taken<'a>(&'a self, username: &'a str) -> BoxFuture<'a, Option<bool>> {
        let exists =
            self.users.load().resolve(username, true).is_some() || self.is_bulk_removed(username);
        Box::pin(async move { Some(exists || self.has_user(username).await?) })
    }

    fn visit_names(&self, visit: &mut dyn FnMut(&str)) {
        self.users.load().names().for_each(visit);
    }

    fn visit_attributes(&self, visit: &mut dyn FnMut(&str)) {
        let users = self.users.load();
        let entries = users.by_name.values();
        for (name, _) in entries.flat_map(|user| user.principal.attributes.iter()) {
            visit(name);
        }
    }
}

fn load(path: &Path, previous: Option<&UsersFile>, rng: &Rng) -> Result<UsersFile, UsersFileError> {
    let bytes = files::read_whole(path, MAX_FILE_BYTES);
    let bytes = bytes.map_err(|error| UsersFileError::Unreadable(path.to_owned(), error))?;
    warn_if_world_accessible(path);
    let text = match text::decode(&bytes) {
        // Decode lossily, so that only the entries with non-UTF-8 characters are invalid.
        Err(TextDecodeError::NotUtf8 { .. }) => String::from_utf8_lossy(&bytes).into_owned(),
        other => other.map_err(|error| UsersFileError::Encoding(path.to_owned(), error))?,
    };
    drop(bytes);
    parse(&text, previous, rng).map_err(|error| UsersFileError::Malformed(path.to_owned(), error))
}

fn warn_if_world_accessible(path: &Path) {
    use std::os::unix::fs::PermissionsExt as _;
    let is_accessible = path
        .metadata()
        .is_ok_and(|m| m.permissions().mode() & 0o007 != 0);
    if is_accessible {
        // Log reference: files/permissions | The file's permissions are too open | Run `chmod` as the message says
        tracing::warn!(
            path = %path.display(),
            "every user of this machine can read the users file; set mode 0640"
        );
    }
}

/// Parses all valid entries. Fails if the file contains only errors.
fn parse(text: &str, previous: Option<&UsersFile>, rng: &Rng) -> Result<UsersFile, UserEntryError> {
    let entries = entries::parse_entries(text);
    let mut errors = entries.errors;
    let invalid = entries.invalid.into_iter();
    let mut invalid: HashMap<String, bool> = invalid
        .map(|entry| (entry.name, entry.may_disable))
        .collect();
    if entries.valid.is_empty() && invalid.is_empty() && !errors.is_empty() {
        return Err(errors.remove(0));
    }
    let mut by_name = collect_users(entries.valid, &mut invalid, &mut errors);
    if let (Some(line), Some(previous)) = (entries.truncated_at, previous) {
        let mut retained = previous.truncated_users(&by_name, &invalid, line);
        // If no users followed, this is an error in the last entry, which must not restore an old
        // password.
        if retained
            .iter()
            .all(|user| invalid.contains_key(user.principal.name.as_str()))
        {
            retained.clear();
        } else {
            let message = format!(
                "the file is truncated in this entry; the previous content stays in use from here \
                 on, for {} of the users",
                retained.len()
            );
            errors.push(UserEntryError { line, message });
        }
        by_name.extend(
            retained
                .into_iter()
                .map(|user| (user.principal.name.to_string(), user)),
        );
    }
    let mut costs: BTreeMap<Argon2Cost, u32> = BTreeMap::new();
    for user in by_name.values() {
        *costs.entry(user.hash.cost()).or_default() += 1;
    }
    errors.sort_by_key(|error| error.line);
    Ok(UsersFile {
        name_index: NameIndex::new(by_name.keys().map(String::as_str)),
        by_name,
        costs: CostDistribution::new(costs, rng),
        invalid,
        errors,
        has_unidentified: entries.has_unidentified,
        is_blank: text.trim().is_empty(),
    })
}

/// Builds the users from the parsed entries. Failures are added to `invalid` and `errors`.
fn collect_users(
    entries: Vec<UserEntry>,
    invalid: &mut HashMap<String, bool>,
    errors: &mut Vec<UserEntryError>,
) -> HashMap<String, FileUser> {
    let mut by_name: HashMap<String, FileUser> = HashMap::with_capacity(entries.len());
    let mut ids = HashSet::new();
    // Roles cannot distinguish the Unicode forms of a name, so a second form is a duplicate.
    let mut first_forms: HashMap<String, String> = HashMap::new();
    for mut entry in entries {
        if entry.has_misplaced_disabled {
            let message = "`disabled` is below [user.attributes]: move it above that line; the user is disabled in any case";
            errors.push(UserEntryError {
                line: entry.line,
                message: message.to_owned(),
            });
            entry.disabled = true;
        }
        let (line, name, disabled) = (entry.line, entry.name.clone(), entry.disabled);
        if let Some(id) = &entry.id
            && !ids.insert(id.clone())
        {
            let message = "another user has the same `id`, so it is ignored here: give each user a unique one";
            errors.push(UserEntryError {
                line,
                message: message.to_owned(),
            });
            entry.id = None;
        }
        match build_user(entry) {
            Ok(user) => match by_name.get_mut(
                first_forms
                    .entry(to_nfc(&name).into_owned())
                    .or_insert_with(|| name.clone()),
            ) {
                Some(first) => {
                    let message =
                        "this user name is in the file twice; the first entry is used".to_owned();
                    errors.push(UserEntryError { line, message });
                    first.disabled |= disabled;
                }
                None => {
                    by_name.insert(name, user);
                }
            },
            Err(error) => {
                errors.push(error);
                *invalid.entry(name).or_default() |= disabled;
            }
        }
    }
    // A user may have a second, invalid entry that disables them.
    for (name, disables) in &*invalid {
        if let Some(user) = by_name.get_mut(name) {
            user.disabled |= disables;
        }
    }
    by_name
}

fn build_user(entry: UserEntry) -> Result<FileUser, UserEntryError> {
    let error_at = |line: usize, message: String| UserEntryError { line, message };
    let name = UserName::from_source(&entry.name).ok();
    let Some(name) = name.filter(|name| !has_padding(name.as_str())) else {
        let message = "invalid user name: it is empty or too long, begins or ends with a space, or \
                    has control characters";
        return Err(error_at(entry.line, message.to_owned()));
    };
    if entry
        .id
        .as_ref()
        .is_some_and(|id| id.trim().is_empty() || id.len() > MAX_ID_BYTES)
    {
        let message =
            format!("the `id` of this user is empty, or longer than {MAX_ID_BYTES} bytes");
        return Err(error_at(entry.line, message));
    }
    let hash = StoredHash::parse(&entry.password)
        .map_err(|error| error_at(entry.password_line, format!("the password {error}")))?;
    let attributes = entry.attributes.map_err(|message| {
        error_at(
            entry.line,
            format!("the attributes of this user: {message}"),
        )
    })?;
    Ok(FileUser {
        position: entry.line,
        principal: Account {
            name,
            attributes: attributes.into(),
        },
        account_id: match entry.id {
            Some(id) => AccountId::new("file", &id),
            None => AccountId::NotSupported,
        },
        hash: Arc::new(hash),
        loaded_at: castor_util::clock::timer_now(),
        disabled: entry.disabled,
    })
}

#[cfg(test)]
mod tests;
