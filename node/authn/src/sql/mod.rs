//! The handler for users in a PostgreSQL, MariaDB or MySQL database.
//!
//! One query returns the user's row, or several rows that differ only in attributes. A row that cannot be read is an outage and not
//! a refusal: it neither logs the user in nor ends their sessions.

mod hash;
mod plain_text;
mod sha_crypt;

use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwapOption;
use castor_config::{Merge, UserDatabase};
use castor_proto::ticket::Principal;
use prometheus::core::Collector;

use super::attributes::database::{Database, ROWS_MAX};
use super::attributes::errors::{FetchError, OpenError};
use super::attributes::{Attributes, merge, normalize};
use super::credential::USERNAME_MAX;
use super::in_force::interned;
use super::ldap::renamed;
use super::password::HashPool;
use super::spelling::{self, composed, folded};
use super::{
    AccountDetails, Authenticator, BoxFuture, Credential, Identity, Rejection, Trace, Verdict,
};
use hash::{ForeignHash, HashRules};

/// The handler of one database.
pub struct SqlAuthenticator {
    name: &'static str,
    settings: UserDatabase,
    absent_after: Duration,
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
struct Account {
    name: String,
    hash: String,
    salt: String,
    identity: Identity,
    is_disabled: bool,
    is_expired: bool,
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
        "the query returns no column {0}: add it to the query, or correct the setting that names it"
    )]
    NoColumn(String),
    /// Leaving the attribute out would let the user pass a rule that denies by it.
    #[error("the query returns no column {0}: add it to the query, or remove it from attributes")]
    NoAttributeColumn(String),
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
        let database = Database::open(&settings.database().map_err(wrong_time)?).map_err(wrong)?;
        if let Some(other) = database.lacks(&Principal::default()) {
            return Err(wrong(OpenError::UnknownPlaceholder(other.to_owned())));
        }
        Ok(Self {
            name: interned(&settings.name),
            absent_after: settings.absent_after().map_err(wrong_time)?,
            settings: settings.clone(),
            database: Arc::new(database),
            pool,
            decoy: ArcSwapOption::empty(),
        })
    }

    /// Time within which a user who is disabled or deleted loses their sessions.
    pub fn absent_after(&self) -> Duration {
        self.absent_after
    }

    async fn find(&self, name: &str) -> Result<(Account, Attributes), Miss> {
        let user = Principal {
            id: composed(name).into_owned(),
            attributes: Attributes::new(),
        };
        let mut rows = self
            .database
            .fetch(&self.database.values(&user).unwrap_or_default())
            .await
            .map_err(ReadError::Fetch)?;
        if rows.len() >= ROWS_MAX {
            return Err(ReadError::TooManyRows.into());
        }
        // Another user's email column must not capture a name.
        let has_name = |row: &Attributes| {
            values_of(row, &self.settings.user_column).is_some_and(|names| {
                names
                    .first()
                    .is_some_and(|one| composed(one.trim()) == user.id)
            })
        };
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
                let values = values_of(row, column)
                    .ok_or_else(|| ReadError::NoAttributeColumn(column.clone()))?;
                merge(
                    &mut attributes,
                    &vec![(name.clone(), values.to_vec())],
                    Merge::Append,
                );
            }
        }
        Ok((account, normalize(attributes)))
    }

    fn read_account(&self, row: &Attributes) -> Result<Account, ReadError> {
        let settings = &self.settings;
        let text = |column: &str| {
            let text =
                values_of(row, column).map(|values| values.first().cloned().unwrap_or_default());
            text.ok_or_else(|| ReadError::NoColumn(column.to_owned()))
        };
        let optional = |column: &Option<String>| column.as_deref().map(text).transpose();
        let flag = |column: &Option<String>| match optional(column)?
            .unwrap_or_default()
            .trim()
            .to_ascii_lowercase()
            .as_str()
        {
            "" | "0" | "f" | "false" | "n" | "no" => Ok(false),
            "1" | "t" | "true" | "y" | "yes" => Ok(true),
            _ => Err(ReadError::NotAFlag(column.clone().unwrap_or_default())),
        };
        let name = composed(text(&settings.user_column)?.trim()).into_owned();
        if name.is_empty() || name.len() > USERNAME_MAX || name.contains(char::is_control) {
            return Err(ReadError::NotAName(settings.user_column.clone()));
        }
        Ok(Account {
            name,
            hash: text(&settings.password_column)?,
            salt: optional(&settings.salt_column)?.unwrap_or_default(),
            identity: match optional(&settings.id_column)? {
                None => Identity::Name,
                Some(id) if id.is_empty() => Identity::Untold,
                Some(id) => Identity::new(self.name, &id),
            },
            is_disabled: flag(&settings.disabled_column)?,
            is_expired: flag(&settings.expired_column)?,
        })
    }

    async fn check(&self, credential: &Credential) -> Result<Verdict, Miss> {
        let (account, attributes) = self.find(credential.username()).await?;
        if account.hash.trim().is_empty() {
            self.imitate_check(credential).await;
            return Err(Miss::Rejected(Rejection::NoPassword));
        }
        let rules = HashRules {
            format: self.settings.hash_format,
            salt_first: self.settings.salt_first,
            allow_weak: self.settings.allow_weak_hashes,
        };
        let hash = match ForeignHash::parse(&account.hash, &account.salt, rules) {
            Ok(hash) => Arc::new(hash),
            Err(problem) => {
                // An outage page would show that the name exists.
                self.log_failure(&problem.to_string());
                self.imitate_check(credential).await;
                return Err(Miss::Rejected(Rejection::NoPassword));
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
                    self.check_findable(&account, credential.username()).await?;
                    accept(account, attributes)
                }
            },
        )
    }

    /// Later checks know only the user name. If the query did not find it, they would take the account for deleted.
    async fn check_findable(&self, account: &Account, typed: &str) -> Result<(), Miss> {
        if account.name == composed(typed) {
            return Ok(());
        }
        match self.find(&account.name).await {
            Ok((again, _)) if again.name == account.name => Ok(()),
            Err(Miss::Unavailable(error)) => Err(error.into()),
            _ => Err(ReadError::NotFindable(self.settings.user_column.clone()).into()),
        }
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
        Box::pin(async move {
            self.to_verdict(self.find(username).await.map(|(account, attributes)| {
                match account.is_disabled {
                    true => Verdict::Rejected(Rejection::Disabled),
                    false => accept(account, attributes),
                }
            }))
        })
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
            Some(self.knows(username).await? || self.knows(&folded(username)).await?)
        })
    }

    /// The query takes a name and no id, so a renamed user is not found.
    fn trace<'a>(&'a self, username: &'a str, id: &'a str) -> BoxFuture<'a, Option<Trace>> {
        Box::pin(async move {
            match self.find(username).await {
                Ok((account, _)) => Some(Trace {
                    has_name: true,
                    now_called: account.identity.is_that_of(id).then_some(account.name),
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

fn accept(account: Account, attributes: Attributes) -> Verdict {
    let details = AccountDetails {
        identity: account.identity,
        ..AccountDetails::default()
    };
    Verdict::Accepted(
        Principal {
            id: account.name,
            attributes,
        },
        details,
    )
}

/// A database may have changed the case of a column's name.
fn values_of<'a>(row: &'a Attributes, column: &str) -> Option<&'a [String]> {
    let found = row
        .iter()
        .find(|(name, _)| name.eq_ignore_ascii_case(column));
    found.map(|(_, values)| values.as_slice())
}
