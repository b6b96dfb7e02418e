//! Attributes from sources other than the user's own handler: databases, files and further directories.
//!
//! The sources are asked in the configured order, once the password has proved right. Each source has a rule for
//! attributes that the user already has, and caches its answers for a while. If it does not answer, the sign-in fails,
//! or goes on without it if it is optional.

pub(super) mod columns;
mod connections;
pub(super) mod database;
pub(super) mod errors;
mod file;
mod mysql;
mod postgres;
mod query;

use std::collections::HashSet;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use moka::future::Cache;
use prometheus::core::Collector;
use prometheus::{IntCounterVec, Opts};

use super::in_force::interned;
use super::ldap::{LdapAuthenticator, renamed};
use super::{Authenticator as _, InForce};
use crate::ldap::AttributeLookupError;
use castor_config::{self as config, Merge};
use castor_user::Account;
pub use castor_user::attributes::{Attributes, normalize};
use castor_util::boxed;
use castor_util::clock;
use columns::Columns;
use database::{Answer, Database};
pub use errors::OpenError;
pub use file::People;

/// Most bytes of answers in the cache of a source.
const KEPT_MAX: u64 = 64 << 20;
/// Pause after an optional source did not answer; without it, each sign-in would wait for the source.
const SILENT: Duration = Duration::from_secs(5);

/// A source that did not answer in full, so that values of its attributes may be missing.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct IncompleteSource {
    /// Its name.
    pub name: &'static str,
    /// The attributes that it gives; empty if the settings do not list them.
    pub attributes: Vec<String>,
    /// Whether it would also change an attribute that the user has already.
    pub changes_values: bool,
    /// Whether it answered, but has more rows than are read, or a value that cannot be read.
    pub is_truncated: bool,
}

/// What a source has added to a user.
#[derive(Debug, Clone, Copy)]
pub struct Added {
    /// The number of attributes.
    pub count: usize,
    /// Whether the source may have more values.
    pub is_truncated: bool,
}

/// One source of attributes.
pub struct Source {
    name: &'static str,
    kind: Kind,
    /// Pairs of the name in the source and the name for applications; empty for all attributes.
    attributes: Vec<(String, String)>,
    /// The names of its attributes for applications; empty if they are not listed.
    names: Vec<String>,
    merge: Merge,
    is_optional: bool,
    /// The handlers whose users it is asked about; empty for all.
    handlers: Vec<String>,
    silent_since: Mutex<Option<Instant>>,
    kept: Cache<Vec<String>, Arc<Answer>>,
}

enum Kind {
    Database(Arc<Database>),
    File(Arc<People>),
    Ldap(Box<LdapAuthenticator>),
}

impl std::fmt::Debug for Source {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Source({})", self.name)
    }
}

impl Source {
    /// Reads the files that the settings name, without connecting.
    ///
    /// # Errors
    /// What is wrong, with key and remedy.
    pub fn open(settings: &config::AttributeSource) -> Result<Self, String> {
        let wrong = |says: String| format!("authn.attributes ({}): {says}", settings.name);
        let kind = match (&settings.file, &settings.ldap) {
            (Some(path), _) => Kind::File(Arc::new(People::open(path.clone()).map_err(wrong)?)),
            (None, Some(directory)) => {
                let name = settings.name.clone();
                let mut directory = config::Directory {
                    name,
                    ..(**directory).clone()
                };
                // The attributes can be listed in either section.
                directory.attributes.extend(settings.attributes.clone());
                let directory = LdapAuthenticator::open(&directory);
                Kind::Ldap(Box::new(directory.map_err(wrong)?))
            }
            (None, None) => {
                let columns = if settings.attributes.is_empty() {
                    Columns::All
                } else {
                    let listed = renamed(&settings.attributes).into_iter();
                    Columns::Named(listed.map(|(column, _)| column).collect())
                };
                let database = Database::open(&settings.database().map_err(wrong)?, columns);
                let database = database.map_err(|error| wrong(error.to_string()))?;
                let pairs = settings
                    .name_column
                    .clone()
                    .zip(settings.value_column.clone());
                Kind::Database(Arc::new(database.with_pairs(pairs)))
            }
        };
        let attributes = match &kind {
            Kind::Ldap(_) => Vec::new(),
            Kind::Database(_) | Kind::File(_) => renamed(&settings.attributes),
        };
        let of_directory = settings.ldap.iter().flat_map(|directory| {
            let groups = directory.groups.iter().map(|groups| groups.name.clone());
            renamed(&directory.attributes)
                .into_iter()
                .map(|(_, name)| name)
                .chain(groups)
        });
        let names = renamed(&settings.attributes)
            .into_iter()
            .map(|(_, name)| name)
            .chain(of_directory)
            .collect();
        let keep = match &kind {
            // A file is in memory already and needs no cache.
            Kind::File(_) => Duration::ZERO,
            Kind::Database(_) | Kind::Ldap(_) => settings.cache().map_err(wrong)?,
        };
        Ok(Self {
            name: interned(&settings.name),
            kind,
            attributes,
            names,
            merge: settings.merge,
            is_optional: settings.optional,
            handlers: settings.handlers.clone(),
            silent_since: Mutex::default(),
            kept: Cache::builder()
                .weigher(|_, found: &Arc<Answer>| weight(&found.attributes))
                .max_capacity(if keep.is_zero() { 0 } else { KEPT_MAX })
                .time_to_live(keep)
                .build(),
        })
    }

    /// Its name.
    pub fn name(&self) -> &'static str {
        self.name
    }

    /// The file that a reload reads again, if the source is one.
    pub fn file(&self) -> Option<&Arc<People>> {
        match &self.kind {
            Kind::File(people) => Some(people),
            Kind::Database(_) | Kind::Ldap(_) => None,
        }
    }

    /// The values in the files of these sources that were left out, one line each.
    pub fn problems(sources: &[Arc<Self>]) -> Option<String> {
        let lines: Vec<String> = sources
            .iter()
            .filter_map(|source| source.file()?.problems())
            .collect();
        (!lines.is_empty()).then(|| lines.join("\n"))
    }

    /// The metrics of its connections.
    pub fn metrics(&self) -> Vec<Box<dyn Collector>> {
        match &self.kind {
            Kind::Database(database) => vec![database.connections(self.name)],
            Kind::Ldap(directory) => directory.metrics(),
            Kind::File(_) => Vec::new(),
        }
    }

    /// The attributes of a user, under their names for applications.
    ///
    /// # Errors
    /// The source gave no answer, or a wrong one; the text is for the log.
    async fn ask(&self, person: &Account) -> Result<Arc<Answer>, String> {
        let key = match &self.kind {
            Kind::Database(database) => match database.values(person) {
                Some(values) => values,
                // The user lacks an attribute that the query needs.
                None => return Ok(Arc::default()),
            },
            Kind::File(_) | Kind::Ldap(_) => vec![person.name.to_string()],
        };
        let asked = async {
            let whole = |attributes| Answer {
                attributes,
                is_truncated: false,
            };
            let mut answer = match &self.kind {
                Kind::Database(database) => database.ask(&key).await.map_err(|error| {
                    if error.is_outage() {
                        self.pause();
                    }
                    error.to_string()
                })?,
                Kind::File(people) => people.get(person.name.as_str()),
                Kind::Ldap(directory) => {
                    let found = directory.attributes_of(person.name.as_str()).await;
                    match found {
                        Ok(attributes) => whole(attributes),
                        Err(AttributeLookupError::Entry(cause)) => return Err(cause),
                        Err(AttributeLookupError::Outage(cause)) => {
                            self.pause();
                            return Err(cause);
                        }
                    }
                }
            };
            answer.attributes = normalize(self.taken(answer.attributes));
            Ok::<_, String>(Arc::new(answer))
        };
        match self.kept.policy().max_capacity() {
            Some(0) => asked.await,
            // Simultaneous sign-ins of one user share one query.
            _ => {
                let kept = self.kept.try_get_with(key.clone(), asked).await;
                kept.map_err(|error: Arc<String>| error.to_string())
            }
        }
    }

    /// Adds the attributes of this source to a user.
    ///
    /// # Errors
    /// As [`Self::ask`].
    #[boxed]
    pub async fn add_to(&self, person: &mut Account) -> Result<Added, String> {
        let since = *self.silent_since();
        if self.is_optional && since.is_some_and(|since| since.elapsed() < SILENT) {
            return Err("skipped because it failed a moment ago".to_owned());
        }
        let found = self.ask(person).await?;
        *self.silent_since() = None;
        let mut merged = std::mem::take(&mut person.attributes).into();
        merge(&mut merged, &found.attributes, self.merge);
        person.attributes = normalize(merged).into();
        Ok(Added {
            count: found.attributes.len(),
            is_truncated: found.is_truncated,
        })
    }

    fn pause(&self) {
        *self.silent_since() = Some(clock::monotonic());
    }

    fn silent_since(&self) -> MutexGuard<'_, Option<Instant>> {
        self.silent_since
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
    }

    fn describe_incomplete(&self, is_truncated: bool) -> IncompleteSource {
        IncompleteSource {
            name: self.name,
            attributes: self.names.clone(),
            changes_values: is_truncated || self.merge != Merge::First,
            is_truncated,
        }
    }

    /// The attribute that the look-up needs and the user does not have.
    pub fn lacks(&self, person: &Account) -> Option<&str> {
        match &self.kind {
            Kind::Database(database) => database.lacks(person),
            Kind::File(_) | Kind::Ldap(_) => None,
        }
    }

    /// Whether users can sign in while it does not answer.
    pub fn is_optional(&self) -> bool {
        self.is_optional
    }

    /// Whether it is asked about the users of a handler.
    pub fn is_for(&self, handler: &str) -> bool {
        self.handlers.is_empty() || self.handlers.iter().any(|name| name == handler)
    }

    /// The configured attributes, under their names for applications.
    fn taken(&self, found: Attributes) -> Attributes {
        if self.attributes.is_empty() {
            return found;
        }
        let mut taken = Attributes::new();
        for (here, there) in &self.attributes {
            // A database may have changed the case of the names.
            let matching = found
                .iter()
                .filter(|(name, _)| name.eq_ignore_ascii_case(here));
            let matching = matching.map(|(_, values)| (there.clone(), values.clone()));
            merge(&mut taken, &matching.collect(), Merge::Append);
        }
        taken
    }
}

/// All sources in the configured order.
#[derive(Clone, Debug)]
pub struct Sources {
    all: InForce<Source>,
    looked: IntCounterVec,
}

impl Sources {
    /// Counts the answers of the sources in `metrics`.
    ///
    /// # Errors
    /// A metric is registered already.
    pub fn new(
        all: InForce<Source>,
        metrics: &prometheus::Registry,
    ) -> Result<Self, prometheus::Error> {
        let opts = Opts::new(
            "castor_attributes_looked_up_total",
            "Attribute lookups: `found`, `nothing`, `failed`.",
        );
        let looked = IntCounterVec::new(opts, &["source", "outcome"])?;
        metrics.register(Box::new(looked.clone()))?;
        for collector in all.iter().flat_map(|source| source.metrics()) {
            metrics.register(collector)?;
        }
        Ok(Self { all, looked })
    }

    /// Adds the attributes of all sources to a user. Returns those that did not answer in full; `None` if a
    /// required one failed.
    #[boxed]
    pub async fn complete(
        &self,
        person: &mut Account,
        handler: &str,
    ) -> Option<Vec<IncompleteSource>> {
        let mut missing = Vec::new();
        for source in self.all.iter().filter(|source| source.is_for(handler)) {
            let answer = source.add_to(person).await;
            let outcome = match &answer {
                Ok(Added { count: 0, .. }) => "nothing",
                Ok(_) => "found",
                Err(_) => "failed",
            };
            self.looked.with_label_values(&[source.name, outcome]).inc();
            match answer {
                Ok(added) if added.is_truncated => missing.push(source.describe_incomplete(true)),
                // Its query needs an attribute that an earlier source may have.
                Ok(_) if !missing.is_empty() && source.lacks(person).is_some() => {
                    missing.push(source.describe_incomplete(false))
                }
                Ok(_) => {}
                Err(error) if source.is_optional => {
                    // Log reference: logins/attribute-source | An attribute source does not respond | See
                    // [Attributes](../operating/users.md#troubleshooting-attribute-sources)
                    tracing::warn!(
                        source = source.name,
                        error,
                        "a user signs in without the attributes of this source"
                    );
                    missing.push(source.describe_incomplete(false));
                }
                Err(error) => {
                    // Log reference: logins/attribute-source
                    tracing::error!(
                        source = source.name,
                        error,
                        "a source of attributes failed, so users cannot sign in; with optional = true they can"
                    );
                    return None;
                }
            }
        }
        person.attributes = normalize(std::mem::take(&mut person.attributes).into()).into();
        Some(missing)
    }
}

/// Adds the attributes of a source to those that the user already has.
pub(super) fn merge(into: &mut Attributes, found: &Attributes, rule: Merge) {
    // An attribute without values does not replace the values of another source.
    for (name, values) in found.iter().filter(|(_, values)| !values.is_empty()) {
        match into.iter_mut().find(|(there, _)| there == name) {
            None => into.push((name.clone(), values.clone())),
            Some((_, there)) => match rule {
                Merge::First => {}
                Merge::Replace => there.clone_from(values),
                Merge::Append => {
                    let mut known: HashSet<String> = there.iter().cloned().collect();
                    there.extend(
                        values
                            .iter()
                            .filter(|value| known.insert((*value).clone()))
                            .cloned(),
                    );
                }
            },
        }
    }
}

fn weight(attributes: &Attributes) -> u32 {
    let bytes = attributes.iter().map(|(name, values)| {
        name.len() + values.iter().map(|value| value.len() + 32).sum::<usize>()
    });
    u32::try_from(bytes.sum::<usize>() + 128).unwrap_or(u32::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn attributes(pairs: &[(&str, &[&str])]) -> Attributes {
        let owned = |values: &&[&str]| values.iter().map(|value| (*value).to_owned()).collect();
        let pairs = pairs.iter();
        pairs
            .map(|(name, values)| ((*name).to_owned(), owned(values)))
            .collect()
    }

    #[test]
    fn each_rule_leaves_what_it_says() {
        let found = [
            ("mail", &["new", "both"][..]),
            ("unit", &["x"]),
            ("none", &[]),
        ];
        let found = attributes(&found);
        for (rule, mail) in [
            (Merge::Replace, &["new", "both"][..]),
            (Merge::First, &["old", "both"]),
            (Merge::Append, &["old", "both", "new"]),
        ] {
            let mut there = attributes(&[("mail", &["old", "both"])]);
            merge(&mut there, &found, rule);
            assert_eq!(
                there,
                attributes(&[("mail", mail), ("unit", &["x"])]),
                "{rule:?}"
            );
        }
    }
}
