//! The handler for users in a PostgreSQL, MariaDB or MySQL database.
//!
//! One query returns the user's row, or several rows that differ only in attributes. A row that cannot be read is an outage and not
//! a refusal: it neither logs the user in nor ends their sessions.

mod hash;
mod plain_text;
mod sha_crypt;

use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwapOption;

use castor_config::{Merge, UserDatabase};
use castor_user::name::{normalize_name, to_nfc};
use castor_user::{Account, AccountId, UserKey, UserName};
use prometheus::core::Collector;

use super::attributes::columns::{Columns, values_of};
use super::attributes::database::{Database, ROWS_MAX};
use super::attributes::errors::{FetchError, OpenError};
use super::attributes::{Attributes, merge, normalize};

use super::in_force::interned;
use super::ldap::renamed;
use super::password::HashPool;
use super::spelling::{self};
use super::{AccountDetails, Authenticator, BoxFuture, Credential, Rejection, Trace, Verdict};
use hash::{ForeignHash, HashRules, UnusableHash};

/// The handler of one database.
pub struct SqlAuthenticator {
    name: &'static str,
    settings: UserDatabase,
    absent_after: Duration,
    /// Whether the query is known to return every row that has a given user name.
    searches_by_name: bool,
    database: Arc<Database>,
    pool: Arc<HashPool>,
    /// The hash that was last checked. Passwords for unknown names are checked against it, which takes as long.
    decoy: ArcSwapOption<ForeignHash>,
}

impl std::fmt::Debug for SqlAuthenticator {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "SqlAuthenticator({})", self.name)
    }
}

/// A database whose settings cannot be used.
#[derive(Debug, thiserror::Error)]
#[error("authn.sql ({name}): {cause}")]
pub struct UnusableDatabase {
    name: String,
    cause: OpenError,
}

/// A row without its attributes.
#[derive(PartialEq, Eq)]
struct AccountRow {
    /// The name that services receive.
    name: UserName,
    stored_name: String,
    hash: String,
    salt: String,
    identity: AccountId,
    is_disabled: bool,
    is_expired: bool,
}

impl AccountRow {
    /// Without an id, only the hash tells two accounts with one name apart.
    fn is_same_as(&self, other: &Self) -> bool {
        self.stored_name == other.stored_name
            && self.identity == other.identity
            && (self.identity.id().is_some() || self.hash == other.hash)
    }
}

/// Why a row may not use its name.
#[derive(Debug, thiserror::Error)]
enum NameError {
    #[error(
        "the user name of a row equals that of another row, apart from surrounding whitespace or Unicode form: rename one of them"
    )]
    Taken,
    #[error(
        "the user name of a row has surrounding whitespace or decomposed letters, and the query cannot show that no other row has that name: correct the row"
    )]
    Unverified,
}

/// Why a name has no account that could be checked.
enum Miss {
    Rejected(Rejection),
    Unavailable(ReadError),
}

impl From<ReadError> for Miss {
    fn from(error: ReadError) -> Self {
        Self::Unavailable(error)
    }
}

/// Why the rows of a user cannot be read. The messages name columns and never their values.
#[derive(Debug, thiserror::Error)]
enum ReadError {
    #[error(transparent)]
    Fetch(FetchError),
    #[error("the query returns {ROWS_MAX} rows or more for one user")]
    TooManyRows,
    #[error(
        "the column {0} is neither true nor false: return a condition in its place, such as {0} IS NOT NULL"
    )]
    NotAFlag(String),
    #[error("the column {0} is not a user name")]
    NotAName(String),
    #[error("the query must also find a user by the value of {0}")]
    NotFindable(String),
}

impl SqlAuthenticator {
    /// Reads the files that the settings name, without connecting.
    ///
    /// # Errors
    /// What is wrong, with the setting and a remedy.
    pub fn open(settings: &UserDatabase, pool: Arc<HashPool>) -> Result<Self, UnusableDatabase> {
        let wrong = |cause| UnusableDatabase {
            name: settings.name.clone(),
            cause,
        };
        let wrong_time = |says| wrong(OpenError::Time(says));
        let database = Database::open(
            &settings.database().map_err(wrong_time)?,
            list_columns(settings),
        )
        .map_err(wrong)?;
        if let Some(other) = database.lacks(&Account::default()) {
            return Err(wrong(OpenError::UnknownPlaceholder(other.to_owned())));
        }
        Ok(Self {
            name: interned(&settings.name),
            absent_after: settings.absent_after().map_err(wrong_time)?,
            settings: settings.clone(),
            searches_by_name: database.searches_by(&settings.user_column),
            database: Arc::new(database),
            pool,
            decoy: ArcSwapOption::empty(),
        })
    }

    /// Time within which a user who is disabled or deleted loses their sessions.
    pub fn absent_after(&self) -> Duration {
        self.absent_after
    }

    async fn find(&self, name: &str) -> Result<(AccountRow, Attributes), Miss> {
        let name = to_nfc(name);
        let mut rows = self
            .database
            .fetch(&self.database.values_for_name(&name))
            .await
            .map_err(|error| match error {
                FetchError::Unrepresentable => Miss::Rejected(Rejection::UnknownUser),
                error => ReadError::Fetch(error).into(),
            })?;
        if rows.len() >= ROWS_MAX {
            return Err(ReadError::TooManyRows.into());
        }
        let stored_name = |row: &Attributes| read_text(row, &self.settings.user_column);
        // MariaDB also returns the row `admin ` for `admin`, which must not lock the owner of the name out.
        let stored_names: HashSet<String> = rows.iter().map(stored_name).collect();
        rows.retain(|row| {
            let stored = stored_name(row);
            let name = normalize_name(&stored);
            name == stored || !stored_names.contains(&*name)
        });
        // Another user's email column must not capture a name.
        let has_name = |row: &Attributes| normalize_name(&stored_name(row)) == name;
        if rows.iter().any(has_name) {
            rows.retain(has_name);
        }
        let account =
            self.read_account(rows.first().ok_or(Miss::Rejected(Rejection::UnknownUser))?)?;
        let (wanted, mut attributes) = (renamed(&self.settings.attributes), Attributes::new());
        for row in &rows {
            if self.read_account(row)? != account {
                return Err(Miss::Rejected(Rejection::Ambiguous));
            }
            for (column, name) in &wanted {
                let values = values_of(row, column);
                merge(
                    &mut attributes,
                    &vec![(name.clone(), values.to_vec())],
                    Merge::Append,
                );
            }
        }
        Ok((account, normalize(attributes)))
    }

    fn read_account(&self, row: &Attributes) -> Result<AccountRow, ReadError> {
        let settings = &self.settings;
        let optional = |column: &Option<String>| Some(read_text(row, column.as_ref()?));
        // An array with several values is not a flag.
        let flag = |column: &Option<String>| match column
            .as_ref()
            .map(|column| values_of(row, column).join(","))
            .unwrap_or_default()
            .trim()
            .to_ascii_lowercase()
            .as_str()
        {
            "" | "0" | "f" | "false" | "n" | "no" => Ok(false),
            "1" | "t" | "true" | "y" | "yes" => Ok(true),
            _ => Err(ReadError::NotAFlag(column.clone().unwrap_or_default())),
        };
        let stored_name = read_text(row, &settings.user_column);
        let name = UserName::from_source(&normalize_name(&stored_name))
            .map_err(|_| ReadError::NotAName(settings.user_column.clone()))?;
        Ok(AccountRow {
            name,
            stored_name,
            hash: read_text(row, &settings.password_column),
            salt: optional(&settings.salt_column).unwrap_or_default(),
            identity: match optional(&settings.id_column) {
                None => AccountId::NotSupported,
                Some(id) if id.is_empty() => AccountId::Unknown,
                Some(id) => AccountId::new(self.name, &id),
            },
            is_disabled: flag(&settings.disabled_column)?,
            is_expired: flag(&settings.expired_column)?,
        })
    }

    async fn check(&self, credential: &Credential) -> Result<Verdict, Miss> {
        let (account, attributes) = self.find(credential.username()).await?;
        let hash = match self.parse_hash(&account) {
            Ok(Some(hash)) => Arc::new(hash),
            Ok(None) => {
                self.imitate_check(credential).await;
                return Err(Miss::Rejected(Rejection::NoPassword));
            }
            Err(problem) => {
                // An outage page would show that the name exists.
                self.log_failure(&problem.to_string());
                self.imitate_check(credential).await;
                return Err(Miss::Rejected(Rejection::UnreadableHash));
            }
        };
        self.decoy.store(Some(Arc::clone(&hash)));
        Ok(
            match spelling::verify(&self.pool, &hash, credential.password(), false).await {
                Err(_) => Verdict::Busy,
                Ok(false) => Verdict::Rejected(Rejection::WrongPassword),
                Ok(true) if account.is_disabled => Verdict::Told(Rejection::Disabled),
                Ok(true) if account.is_expired => Verdict::Told(Rejection::PasswordExpired),
                Ok(true) => {
                    self.check_name(&account, credential.username()).await?;
                    accept(account, attributes, None)
                }
            },
        )
    }

    async fn check_without_password(&self, username: &str) -> Result<Verdict, Miss> {
        let (account, attributes) = self.find(username).await?;
        if account.is_disabled {
            return Err(Miss::Rejected(Rejection::Disabled));
        }
        match self.check_name(&account, username).await {
            // The name is as stored, and no other row has it.
            Err(Miss::Unavailable(ReadError::NotFindable(_))) => {}
            result => result?,
        }
        let password_problem = match self.parse_hash(&account) {
            Ok(Some(_)) => account.is_expired.then_some(Rejection::PasswordExpired),
            Ok(None) => Some(Rejection::NoPassword),
            Err(_) => Some(Rejection::UnreadableHash),
        };
        Ok(accept(account, attributes, password_problem))
    }

    /// `None` if the account has no password.
    fn parse_hash(&self, account: &AccountRow) -> Result<Option<ForeignHash>, UnusableHash> {
        if account.hash.trim().is_empty() {
            return Ok(None);
        }
        let rules = HashRules {
            format: self.settings.hash_format,
            salt_first: self.settings.salt_first,
            allow_weak: self.settings.allow_weak_hashes,
        };
        ForeignHash::parse(&account.hash, &account.salt, rules).map(Some)
    }

    /// Checks that the name which services receive leads back to this account. Later checks know only that name.
    async fn check_name(&self, account: &AccountRow, typed: &str) -> Result<(), Miss> {
        let found;
        let owner = if account.name.as_str() == to_nfc(typed) {
            Some(account)
        } else {
            found = match self.find(account.name.as_str()).await {
                Ok((other, _)) => Some(other),
                Err(Miss::Rejected(Rejection::UnknownUser)) => None,
                Err(Miss::Rejected(_)) => return Err(self.refuse_name(&NameError::Taken)),
                Err(unavailable) => return Err(unavailable),
            };
            found.as_ref().filter(|other| other.name == account.name)
        };
        let column = &self.settings.user_column;
        check_name_owner(account, owner, self.searches_by_name)
            .map_err(|error| self.refuse_name(&error))?;
        owner
            .map(drop)
            .ok_or_else(|| ReadError::NotFindable(column.clone()).into())
    }

    fn refuse_name(&self, error: &NameError) -> Miss {
        self.log_failure(&error.to_string());
        Miss::Rejected(Rejection::Ambiguous)
    }

    fn to_verdict(&self, result: Result<Verdict, Miss>) -> Verdict {
        result.unwrap_or_else(|miss| match miss {
            Miss::Rejected(rejection) => Verdict::Rejected(rejection),
            Miss::Unavailable(error) => {
                self.log_failure(&error.to_string());
                Verdict::Unavailable(format!("authn.sql: the database {}: {error}", self.name))
            }
        })
    }

    fn log_failure(&self, error: &str) {
        // Log reference: logins/database | A database does not respond, or a row is not what the settings say | See
        // [SQL and REST passwords](../operating/passwords.md#troubleshooting)
        tracing::warn!(
            database = self.name,
            error,
            "cannot read a user from the database"
        );
    }
}

impl Authenticator for SqlAuthenticator {
    fn name(&self) -> &'static str {
        self.name
    }

    fn authenticate<'a>(&'a self, credential: &'a Credential) -> BoxFuture<'a, Verdict> {
        Box::pin(async move { self.to_verdict(self.check(credential).await) })
    }

    fn imitate_check<'a>(&'a self, credential: &'a Credential) -> BoxFuture<'a, ()> {
        Box::pin(async move {
            if let Some(decoy) = self.decoy.load_full() {
                let _ = spelling::verify(&self.pool, &decoy, credential.password(), true).await;
            }
        })
    }

    fn admit<'a>(&'a self, username: &'a str) -> BoxFuture<'a, Verdict> {
        Box::pin(async move { self.to_verdict(self.check_without_password(username).await) })
    }

    fn knows<'a>(&'a self, username: &'a str) -> BoxFuture<'a, Option<bool>> {
        Box::pin(async move {
            match self.admit(username).await {
                Verdict::Unavailable(_) => None,
                verdict => Some(verdict != Verdict::Rejected(Rejection::UnknownUser)),
            }
        })
    }

    fn has_name<'a>(&'a self, username: &'a str) -> BoxFuture<'a, Option<bool>> {
        Box::pin(async move {
            Some(self.knows(username).await? || self.knows(UserKey::of(username).as_str()).await?)
        })
    }

    /// The query takes a name and no id, so a renamed user is not found.
    fn trace<'a>(&'a self, username: &'a str, id: &'a str) -> BoxFuture<'a, Option<Trace>> {
        Box::pin(async move {
            match self.find(username).await {
                Ok((account, _)) => Some(Trace {
                    has_name: true,
                    now_called: account.identity.matches(id).then_some(account.name),
                }),
                Err(Miss::Rejected(rejection)) => Some(Trace {
                    has_name: rejection != Rejection::UnknownUser,
                    now_called: None,
                }),
                Err(Miss::Unavailable(_)) => None,
            }
        })
    }

    fn is_optional(&self) -> bool {
        self.settings.optional
    }

    fn metrics(&self) -> Vec<Box<dyn Collector>> {
        vec![self.database.connections(self.name)]
    }

    fn visit_attributes(&self, visit: &mut dyn FnMut(&str)) {
        renamed(&self.settings.attributes)
            .iter()
            .for_each(|(_, name)| visit(name));
    }
}

fn list_columns(settings: &UserDatabase) -> Columns {
    let optional = [
        &settings.id_column,
        &settings.salt_column,
        &settings.disabled_column,
        &settings.expired_column,
    ];
    let mut names = vec![
        settings.user_column.clone(),
        settings.password_column.clone(),
    ];
    names.extend(optional.into_iter().flatten().cloned());
    names.extend(
        renamed(&settings.attributes)
            .into_iter()
            .map(|(column, _)| column),
    );
    match settings.id_column.clone() {
        Some(id) => Columns::WithId { names, id },
        None => Columns::Named(names),
    }
}

/// Decides whether an account may use its normalized name. `owner` is the account that the query returns for that name.
fn check_name_owner(
    account: &AccountRow,
    owner: Option<&AccountRow>,
    searches_by_name: bool,
) -> Result<(), NameError> {
    match owner {
        Some(owner) if !owner.is_same_as(account) => Err(NameError::Taken),
        Some(_) if searches_by_name => Ok(()),
        _ if account.name.as_str() == account.stored_name => Ok(()),
        _ => Err(NameError::Unverified),
    }
}

fn accept(
    account: AccountRow,
    attributes: Attributes,
    password_problem: Option<Rejection>,
) -> Verdict {
    let details = AccountDetails {
        password: Some(crate::PasswordVersion::of([&account.hash])),
        identity: account.identity,
        stored_name: Some(account.stored_name),
        password_problem,
        ..AccountDetails::default()
    };
    Verdict::Accepted(
        Account {
            name: account.name,
            attributes: attributes.into(),
        },
        details,
    )
}

fn read_text(row: &Attributes, column: &str) -> String {
    values_of(row, column).first().cloned().unwrap_or_default()
}
