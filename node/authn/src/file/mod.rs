//! Users from a TOML file.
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
//! The `id` is the person's for life, so their second factors stay theirs under another name. Without one the name has to do:
//! whoever edits the file knows whom a name means.
//!
//! A wrong entry affects only its own user, who cannot sign in; all other entries are in force. If the whole file
//! cannot be read, the last good one stays in force; if it ends within an entry, the previous entries from there on do.
//! A name that is not in the file takes as long to refuse as one that
//! is. [`FileAuthenticator::leavers`] names the users who can no longer sign in, so that their sessions can be ended; while many
//! are missing at once, the file counts as damaged, and nobody has left.

mod roll;

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use arc_swap::ArcSwap;
use prometheus::core::Collector;
use tokio::time::Instant;

use super::costs::{Costs, NameKey};
use super::entries::{self, Entry, Mistake};
use super::password::{Cost, HashPool, StoredHash};
use super::spelling::{self, Spellings};
use super::{AccountDetails, Authenticator, BoxFuture, Credential, Rejection, Trace, Verdict};
use castor_config::Authn;
use castor_user::name::{has_padding, to_nfc};
use castor_user::{Account, AccountId, UserKey, UserName};
use castor_util::clock::Rng;
use castor_util::files;
use castor_util::text::{self, NotText};
use roll::Roll;

pub use roll::Missing;

/// How long a name must be missing from the file before the sessions of the user end: the file may be incomplete while
/// it is copied.
pub const REMOVED_AFTER: Duration = Duration::from_secs(30);
/// Largest users file, in bytes.
pub const FILE_MAX: u64 = 64 * 1024 * 1024;
/// Longest `id` of a user, in bytes.
const ID_MAX: usize = 200;

/// A users file with a mistake; the text names file and line.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct UsersError(pub String);

#[derive(Clone, Debug)]
struct User {
    /// Orders the users as the file does.
    position: usize,
    principal: Account,
    identity: AccountId,
    hash: Arc<StoredHash>,
    loaded: Instant,
    disabled: bool,
}

impl User {
    fn accepted(&self) -> Verdict {
        let identity = self.identity.clone();
        let known = AccountDetails {
            identity,
            password: Some(self.hash.version()),
            password_loaded: Some(self.loaded),
            ..AccountDetails::default()
        };
        Verdict::Accepted(self.principal.clone(), known)
    }
}

/// The content of a users file.
#[derive(Debug)]
pub struct Users {
    by_name: HashMap<String, User>,
    spellings: Spellings,
    costs: Costs,
    /// The users whose entries cannot be read, and whether the entry may disable them.
    spoilt: HashMap<String, bool>,
    mistakes: Vec<Mistake>,
    has_nameless: bool,
    /// There is no text: some programs empty a file before they write it again.
    is_blank: bool,
}

impl Users {
    /// Reads the text of a users file and accepts no mistake.
    ///
    /// # Errors
    /// The first mistake, with its line and without any password hash.
    pub fn parse(text: &str, rng: &Rng) -> Result<Self, UsersError> {
        let users = parse(text, None, rng).map_err(|mistake| UsersError(mistake.to_string()))?;
        match users.mistakes.first() {
            Some(mistake) => Err(UsersError(mistake.to_string())),
            None => Ok(users),
        }
    }

    /// The user with a name, and the hash of their password.
    pub fn get(&self, name: &str) -> Option<(&Account, &StoredHash)> {
        let user = self.by_name.get(name)?;
        Some((&user.principal, &*user.hash))
    }

    /// The user whose name somebody typed, perhaps in another spelling.
    fn meant(&self, typed: &str, ignore_case: bool) -> Option<&User> {
        let exact = self.by_name.get(typed);
        exact.or_else(|| {
            let is_written = |name: &str| self.by_name.contains_key(name);
            let name = self.spellings.meant(typed, ignore_case, is_written)?;
            self.by_name.get(&name)
        })
    }

    /// The users that a file has lost by ending within the entry at `line`: those who came after its last valid entry.
    ///
    /// *Security*: a user who is missing before that entry was removed on purpose, and is not among them.
    fn behind_truncation(
        &self,
        read: &HashMap<String, User>,
        spoilt: &HashMap<String, bool>,
        line: usize,
    ) -> Vec<User> {
        let in_both = read
            .iter()
            .filter_map(|(name, user)| Some((user.position, self.by_name.get(name)?.position)));
        let last = in_both.max().map_or(0, |(_, previous)| previous);
        let ids: HashSet<&str> = read
            .values()
            .filter_map(|user| user.identity.id())
            .collect();
        let lost = self.by_name.iter().filter(|(name, user)| {
            let is_renamed = user.identity.id().is_some_and(|id| ids.contains(id));
            user.position > last && !read.contains_key(*name) && !is_renamed
        });
        let lost = lost.map(|(name, user)| User {
            position: line + user.position - last,
            disabled: user.disabled || spoilt.get(name) == Some(&true),
            ..user.clone()
        });
        lost.collect()
    }

    /// The users whose sessions go on.
    fn users_with_sessions(&self) -> impl Iterator<Item = String> {
        let spoilt = self.spoilt.keys().map(String::as_str);
        let names = self.names().chain(spoilt);
        names.filter(|name| self.keeps(name)).map(str::to_owned)
    }

    /// Whether the file has an entry with this name.
    fn has(&self, name: &str) -> bool {
        self.by_name.contains_key(name) || self.spoilt.contains_key(name)
    }

    /// Whether the sessions of a user who cannot sign in end now. A name that is missing has to be so for
    /// [`REMOVED_AFTER`], because the file may still be written, and it may belong to an entry that cannot be read.
    fn has_lost(&self, name: &str, since: Instant) -> bool {
        self.has(name) || !self.has_nameless && since.elapsed() >= REMOVED_AFTER
    }

    /// Whether the sessions of a user go on. An entry that cannot be read ends them only if its text mentions
    /// disabling.
    fn keeps(&self, name: &str) -> bool {
        match self.by_name.get(name) {
            Some(user) => !user.disabled,
            None => self.spoilt.get(name) == Some(&false),
        }
    }

    /// All user names, in no particular order.
    pub fn names(&self) -> impl Iterator<Item = &str> {
        self.by_name.keys().map(String::as_str)
    }
}

/// The handler named `file`.
#[derive(Debug)]
pub struct FileAuthenticator {
    path: PathBuf,
    users: ArcSwap<Users>,
    pool: Arc<HashPool>,
    key: NameKey,
    rng: Rng,
    ignore_case: AtomicBool,
    /// Whether further handlers follow. An unknown name then needs no hash, because the chain evens out the time of all
    /// refusals.
    has_others: AtomicBool,
    roll: Roll,
}

impl FileAuthenticator {
    /// Reads the users file for the first time. `key` assigns costs to names that are not in it.
    ///
    /// # Errors
    /// The file is unreadable or too large, or has no valid entry; the text names the line.
    pub fn open(
        path: PathBuf,
        pool: Arc<HashPool>,
        key: NameKey,
        rng: Rng,
    ) -> Result<Self, UsersError> {
        let users = Arc::new(load(&path, None, &rng)?);
        Ok(Self {
            path,
            roll: Roll::new(&users),
            users: ArcSwap::new(users),
            pool,
            key,
            rng,
            ignore_case: AtomicBool::new(false),
            has_others: AtomicBool::new(false),
        })
    }

    /// Sets whether user names are accepted in any case.
    #[must_use]
    pub fn ignoring_case(self, ignore_case: bool) -> Self {
        self.ignore_case.store(ignore_case, Ordering::Relaxed);
        self
    }

    /// Takes settings that have changed.
    pub fn adjust(&self, config: &Authn) {
        let ignore_case = config.file.ignore_case;
        self.ignore_case.store(ignore_case, Ordering::Relaxed);
        self.pool.set_queue(config.password.queue);
    }

    fn ignores_case(&self) -> bool {
        self.ignore_case.load(Ordering::Relaxed)
    }

    /// The threads that check passwords, which other handlers share.
    pub fn pool(&self) -> &Arc<HashPool> {
        &self.pool
    }

    /// Sets whether further handlers follow this one.
    #[must_use]
    pub fn before_others(self, has_others: bool) -> Self {
        self.set_before_others(has_others);
        self
    }

    /// The same after a reload.
    pub fn set_before_others(&self, has_others: bool) {
        self.has_others.store(has_others, Ordering::Relaxed);
    }

    /// The user with this name, without a password check; `None` if the user cannot sign in.
    pub fn person(&self, username: &str) -> Option<Account> {
        let users = self.users.load();
        let user = users.meant(username, self.ignores_case())?;
        (!user.disabled).then(|| user.principal.clone())
    }

    /// Whether the user with this name is there, and disabled.
    pub fn is_disabled(&self, username: &str) -> bool {
        let users = self.users.load();
        let user = users.meant(username, self.ignores_case());
        user.is_some_and(|user| user.disabled)
    }

    /// The path of the file, to watch it.
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Reads the file again; blocking. Returns the number of users in force.
    ///
    /// # Errors
    /// The mistakes in the file. All valid entries are in force; if there is none, the previous file stays in force.
    pub fn reload(&self) -> Result<usize, UsersError> {
        let users = load(&self.path, Some(&self.users.load_full()), &self.rng);
        let refused = |error| UsersError(format!("{error}; the previous content stays in use"));
        let users = Arc::new(users.map_err(refused)?);
        self.users.store(Arc::clone(&users));
        self.roll.compare(&users);
        match self.problems() {
            Some(says) => Err(UsersError(says)),
            None => Ok(users.by_name.len()),
        }
    }

    /// The mistakes in the file in force, one line each, without personal data.
    pub fn problems(&self) -> Option<String> {
        let users = self.users.load();
        let says = |mistake: &Mistake| format!("{}: {mistake}", self.path.display());
        let lines: Vec<String> = users.mistakes.iter().map(says).collect();
        (!lines.is_empty()).then(|| lines.join("\n"))
    }

    /// Remembers in `place` who is in the file, so that a restart does not hide that many are missing. Blocking.
    pub fn remember_in(&self, place: PathBuf) {
        self.roll.keep_in(place, &self.users.load());
    }

    /// Who is missing, if so many are that their sessions go on.
    pub fn missing(&self) -> Missing {
        self.roll.missing()
    }

    /// Ends the sessions of those who are missing: an operator says that they have left. Blocking.
    pub fn forget_missing(&self) {
        self.roll.forget_missing();
    }

    /// Completes when a user has left.
    ///
    /// *Cancel safety*: no user is missed.
    pub async fn somebody_left(&self) {
        self.roll.somebody_left().await;
    }

    /// Users who were disabled, or removed at least [`REMOVED_AFTER`] ago, and may still have sessions.
    pub fn leavers(&self) -> BTreeSet<String> {
        self.roll.leavers(&self.users.load())
    }

    /// Completes when the file has been read since the last call.
    pub async fn was_read(&self) {
        self.roll.was_read.notified().await;
    }

    /// The stable id of the user with exactly this name.
    pub fn account_id(&self, name: &str) -> Option<String> {
        let users = self.users.load();
        users.by_name.get(name)?.identity.id().map(str::to_owned)
    }

    /// Forgets users whose sessions are ended. Blocking.
    pub fn forget_leavers(&self, gone: &BTreeSet<String>) {
        self.roll.forget_leavers(gone);
    }
}

impl FileAuthenticator {
    /// Seconds of processor time that its password hashes have taken.
    pub fn hash_time(&self) -> &prometheus::Counter {
        self.pool.spent()
    }
}

impl Authenticator for FileAuthenticator {
    fn name(&self) -> &'static str {
        "file"
    }

    fn misses(&self, username: &str) -> bool {
        self.roll.misses(username)
    }

    fn metrics(&self) -> Vec<Box<dyn Collector>> {
        vec![Box::new(self.pool.spent().clone())]
    }

    fn authenticate<'a>(&'a self, credential: &'a Credential) -> BoxFuture<'a, Verdict> {
        Box::pin(async move {
            let users = self.users.load_full();
            let name = credential.username();
            let user = users.meant(name, self.ignores_case());
            if self.has_others.load(Ordering::Relaxed)
                && user.is_none()
                && !users.spoilt.contains_key(name)
            {
                return Verdict::Rejected(Rejection::UnknownUser);
            }
            // Every spelling of a name takes the same time, whether the name exists or not.
            let dummy = || users.costs.dummy(UserKey::of(name).as_str(), &self.key);
            let hash = user.map_or_else(dummy, |user| &user.hash);
            let is_refused = user.is_none_or(|user| user.disabled);
            let password = credential.password();
            let fits = match spelling::verify(&self.pool, hash, password, is_refused).await {
                Ok(fits) => fits,
                Err(_) => return Verdict::Busy,
            };
            // The user may have been disabled while the password waited for its check.
            let current = self.users.load();
            let is_current = |user: &User| {
                let now = current.by_name.get(user.principal.name.as_str());
                now.is_some_and(|now| !now.disabled)
            };
            match user {
                None if users.spoilt.contains_key(name) => Verdict::Rejected(Rejection::Disabled),
                None => Verdict::Rejected(Rejection::UnknownUser),
                Some(_) if !fits => Verdict::Rejected(Rejection::WrongPassword),
                // Whoever has the password may learn why it opens nothing.
                Some(user) if user.disabled || !is_current(user) => {
                    Verdict::Told(Rejection::Disabled)
                }
                Some(user) => user.accepted(),
            }
        })
    }

    fn admit<'a>(&'a self, username: &'a str) -> BoxFuture<'a, Verdict> {
        Box::pin(async {
            let users = self.users.load();
            match users.meant(username, self.ignores_case()) {
                Some(user) if user.disabled => Verdict::Rejected(Rejection::Disabled),
                Some(user) => user.accepted(),
                None if users.spoilt.contains_key(username) => {
                    Verdict::Rejected(Rejection::Disabled)
                }
                None => Verdict::Rejected(Rejection::UnknownUser),
            }
        })
    }

    fn trace<'a>(&'a self, username: &'a str, id: &'a str) -> BoxFuture<'a, Option<Trace>> {
        Box::pin(async move {
            let users = self.users.load();
            // An entry that cannot be read, or is missing with many others, may be that of the person.
            if users.has_nameless || !self.missing().names.is_empty() {
                return None;
            }
            let mut all = users.by_name.values();
            let owner = all.find(|user| user.identity.id() == Some(id));
            Some(Trace {
                has_name: users.by_name.contains_key(username)
                    || users.spoilt.contains_key(username),
                now_called: owner.map(|user| user.principal.name.clone()),
            })
        })
    }

    fn knows<'a>(&'a self, username: &'a str) -> BoxFuture<'a, Option<bool>> {
        Box::pin(async move {
            let users = self.users.load();
            let is_there = users.meant(username, self.ignores_case()).is_some();
            Some(is_there || users.spoilt.contains_key(username))
        })
    }

    fn has_name<'a>(&'a self, username: &'a str) -> BoxFuture<'a, Option<bool>> {
        let is_there = self.users.load().meant(username, true).is_some() || self.misses(username);
        Box::pin(async move { Some(is_there || self.knows(username).await?) })
    }

    fn visit_names(&self, visit: &mut dyn FnMut(&str)) {
        self.users.load().names().for_each(visit);
    }

    fn visit_attributes(&self, visit: &mut dyn FnMut(&str)) {
        let users = self.users.load();
        let all = users.by_name.values();
        for (name, _) in all.flat_map(|user| user.principal.attributes.iter()) {
            visit(name);
        }
    }
}

fn load(path: &Path, previous: Option<&Users>, rng: &Rng) -> Result<Users, UsersError> {
    let in_file = |says: String| UsersError(format!("{}: {says}", path.display()));
    let bytes = files::read_whole(path, FILE_MAX);
    let bytes = bytes.map_err(|error| in_file(format!("cannot read the users file: {error}")))?;
    warn_if_open_to_all(path);
    let text = match text::decode(&bytes) {
        // Replaces letters in another encoding, so that only their own entries are wrong.
        Err(NotText::CodePage { .. }) => String::from_utf8_lossy(&bytes).into_owned(),
        other => other.map_err(|error| in_file(error.to_string()))?,
    };
    drop(bytes);
    parse(&text, previous, rng).map_err(|mistake| in_file(mistake.to_string()))
}

fn warn_if_open_to_all(path: &Path) {
    use std::os::unix::fs::PermissionsExt as _;
    let open = path
        .metadata()
        .is_ok_and(|m| m.permissions().mode() & 0o007 != 0);
    if open {
        // Log reference: files/permissions | The file's permissions are too open | Run `chmod` as the message says
        tracing::warn!(
            path = %path.display(),
            "every user of this machine can read the users file; set mode 0640"
        );
    }
}

/// Reads all valid entries; an error if there are only mistakes.
fn parse(text: &str, previous: Option<&Users>, rng: &Rng) -> Result<Users, Mistake> {
    let entries = entries::read(text);
    let mut mistakes = entries.mistakes;
    let spoilt = entries.spoilt.into_iter();
    let mut spoilt: HashMap<String, bool> = spoilt.map(|one| (one.name, one.disables)).collect();
    if entries.good.is_empty() && spoilt.is_empty() && !mistakes.is_empty() {
        return Err(mistakes.remove(0));
    }
    let mut by_name = collect_users(entries.good, &mut spoilt, &mut mistakes);
    if let (Some(line), Some(previous)) = (entries.truncated_at, previous) {
        let mut kept = previous.behind_truncation(&by_name, &spoilt, line);
        // With nobody behind it, this is a mistake in the last entry, which must not revive an old password.
        if kept
            .iter()
            .all(|user| spoilt.contains_key(user.principal.name.as_str()))
        {
            kept.clear();
        } else {
            let says = format!(
                "the file is truncated in this entry; the previous content stays in use from here \
                 on, for {} of the users",
                kept.len()
            );
            mistakes.push(Mistake { line, says });
        }
        by_name.extend(
            kept.into_iter()
                .map(|user| (user.principal.name.to_string(), user)),
        );
    }
    let mut costs: BTreeMap<Cost, u32> = BTreeMap::new();
    for user in by_name.values() {
        *costs.entry(user.hash.cost()).or_default() += 1;
    }
    mistakes.sort_by_key(|mistake| mistake.line);
    Ok(Users {
        spellings: Spellings::new(by_name.keys().map(String::as_str)),
        by_name,
        costs: Costs::new(costs, rng),
        spoilt,
        mistakes,
        has_nameless: entries.has_nameless,
        is_blank: text.trim().is_empty(),
    })
}

/// The users of valid entries. The others are added to `spoilt` and `mistakes`.
fn collect_users(
    entries: Vec<Entry>,
    spoilt: &mut HashMap<String, bool>,
    mistakes: &mut Vec<Mistake>,
) -> HashMap<String, User> {
    let mut by_name: HashMap<String, User> = HashMap::with_capacity(entries.len());
    let mut ids = HashSet::new();
    // Roles cannot distinguish the Unicode forms of a name, so a second form is a duplicate.
    let mut first_forms: HashMap<String, String> = HashMap::new();
    for mut entry in entries {
        if entry.has_misplaced_disabled {
            let says = "`disabled` is below [user.attributes]: move it above that line; the user is disabled in any case";
            mistakes.push(Mistake {
                line: entry.line,
                says: says.to_owned(),
            });
            entry.disabled = true;
        }
        let (line, name, disabled) = (entry.line, entry.name.clone(), entry.disabled);
        if let Some(id) = &entry.id
            && !ids.insert(id.clone())
        {
            let says = "another user has the same `id`, so it is ignored here: give each user a unique one";
            mistakes.push(Mistake {
                line,
                says: says.to_owned(),
            });
            entry.id = None;
        }
        match user(entry) {
            Ok(user) => match by_name.get_mut(
                first_forms
                    .entry(to_nfc(&name).into_owned())
                    .or_insert_with(|| name.clone()),
            ) {
                Some(first) => {
                    let says =
                        "this user name is in the file twice; the first entry is used".to_owned();
                    mistakes.push(Mistake { line, says });
                    first.disabled |= disabled;
                }
                None => {
                    by_name.insert(name, user);
                }
            },
            Err(mistake) => {
                mistakes.push(mistake);
                *spoilt.entry(name).or_default() |= disabled;
            }
        }
    }
    // A user may have two entries, and the one that cannot be read may disable them.
    for (name, disables) in &*spoilt {
        if let Some(user) = by_name.get_mut(name) {
            user.disabled |= disables;
        }
    }
    by_name
}

fn user(entry: Entry) -> Result<User, Mistake> {
    let wrong = |line: usize, says: String| Mistake { line, says };
    let name = UserName::from_source(&entry.name).ok();
    let Some(name) = name.filter(|name| !has_padding(name.as_str())) else {
        let says = "invalid user name: it is empty or too long, begins or ends with a space, or \
                    has control characters";
        return Err(wrong(entry.line, says.to_owned()));
    };
    if entry
        .id
        .as_ref()
        .is_some_and(|id| id.trim().is_empty() || id.len() > ID_MAX)
    {
        let says = format!("the `id` of this user is empty, or longer than {ID_MAX} bytes");
        return Err(wrong(entry.line, says));
    }
    let hash = StoredHash::parse(&entry.password)
        .map_err(|error| wrong(entry.password_line, format!("the password {error}")))?;
    let attributes = entry
        .attributes
        .map_err(|says| wrong(entry.line, format!("the attributes of this user: {says}")))?;
    Ok(User {
        position: entry.line,
        principal: Account {
            name,
            attributes: attributes.into(),
        },
        identity: match entry.id {
            Some(id) => AccountId::new("file", &id),
            None => AccountId::NotSupported,
        },
        hash: Arc::new(hash),
        loaded: castor_util::clock::timer_now(),
        disabled: entry.disabled,
    })
}

#[cfg(test)]
mod tests;
