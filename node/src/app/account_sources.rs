//! Reloads directories and attribute sources without a restart.
//!
//! Unchanged ones keep their connections and caches. If a changed one has an error, the whole
//! previous set stays in use.

use std::path::PathBuf;
use std::sync::{Arc, Mutex, PoisonError};

use prometheus::Registry;
use prometheus::core::Collector;

use super::AppError;
use super::reloads::fingerprint;
use castor_authn::attributes::{AttributeFileError, AttributeResolver, AttributeSourceOpenError};
use castor_authn::file::FileAuthenticator;
use castor_authn::ldap::{DirectoryError, DirectoryOpenError, LdapAuthenticator};
use castor_authn::sql::SqlAuthenticator;
use castor_authn::{Authenticator, ReloadableList};
use castor_config::{AttributeSource, AuthnConfig, DirectoryConfig};
use castor_outbound::OutboundClient;
use castor_preflight::NodeInputs;
use castor_upstream::rest::RestAuthenticator;

/// The active authentication handlers and attribute sources. Cheap to clone.
#[derive(Clone, Debug)]
pub struct AccountSources {
    users_file: Arc<FileAuthenticator>,
    databases: Vec<Arc<SqlAuthenticator>>,
    rest: Option<Arc<RestAuthenticator>>,
    /// The users file, the databases, the directories and the REST service.
    pub(super) handlers: ReloadableList<dyn Authenticator>,
    pub(super) directories: ReloadableList<LdapAuthenticator>,
    pub(super) attribute_sources: ReloadableList<AttributeResolver>,
    opened: Arc<Mutex<OpenSources>>,
    metrics: Registry,
}

/// The open directories and sources, each with the settings that it was built from.
#[derive(Debug)]
struct OpenSources {
    directories: Vec<Configured<DirectoryConfig, LdapAuthenticator>>,
    attribute_sources: Vec<Configured<AttributeSource, AttributeResolver>>,
}

#[derive(Debug)]
struct Configured<S, T> {
    settings: S,
    files_digest: blake3::Hash,
    instance: Arc<T>,
}

impl<S: Clone + PartialEq, T> Configured<S, T> {
    /// Reuses the instance with the same settings and file contents, or opens a new one.
    fn reuse_or_open<E>(
        previous: &[Self],
        settings: &S,
        files: &[PathBuf],
        open: impl FnOnce(&S) -> Result<T, E>,
    ) -> Result<Self, E> {
        let files_digest = fingerprint(files);
        let mut previous = previous.iter();
        let unchanged = previous.find(|configured| {
            configured.settings == *settings && configured.files_digest == files_digest
        });
        Ok(Self {
            settings: settings.clone(),
            files_digest,
            instance: match unchanged {
                Some(unchanged) => Arc::clone(&unchanged.instance),
                None => Arc::new(open(settings)?),
            },
        })
    }
}

/// Why a reload did not take effect, or only in part.
#[derive(Debug, thiserror::Error)]
pub(super) enum SourceReloadError {
    #[error(transparent)]
    Directory(#[from] DirectoryOpenError),
    #[error(transparent)]
    AttributeSource(#[from] AttributeSourceOpenError),
    #[error(
        "authn.ldap: all directories are gone from the configuration; the earlier ones stay in force until the node starts again"
    )]
    NoDirectories,
    #[error(
        "{0}; the earlier directories stay in force: correct it, or reload the service when the directory responds"
    )]
    Probe(DirectoryError),
    #[error("{}", .0.iter().map(ToString::to_string).collect::<Vec<_>>().join("\n"))]
    Files(Vec<AttributeFileError>),
}

impl AccountSources {
    /// Starts with the sources that preflight has opened.
    ///
    /// # Errors
    /// Fails if `authn.rest.url` is invalid.
    pub(super) fn new(
        inputs: &NodeInputs,
        outbound: &OutboundClient,
        metrics: &Registry,
    ) -> Result<Self, AppError> {
        let authn = &inputs.loaded.config.authn;
        let rest = authn
            .rest
            .url
            .as_deref()
            .map(|url| RestAuthenticator::new(url, outbound.clone()).map(Arc::new));
        let directories = authn.ldap.0.iter().zip(&inputs.directories);
        let directories = directories.map(|(settings, instance)| Configured {
            settings: settings.clone(),
            files_digest: fingerprint(&directory_files(settings)),
            instance: Arc::clone(instance),
        });
        let sources = authn.attributes.0.iter().zip(&inputs.attribute_sources);
        let sources = sources.map(|(settings, instance)| Configured {
            settings: settings.clone(),
            files_digest: fingerprint(&source_files(settings)),
            instance: Arc::clone(instance),
        });
        let this = Self {
            databases: inputs.databases.clone(),
            rest: rest
                .transpose()
                .map_err(|error| AppError::Configuration(vec![error.to_string()]))?,
            handlers: Vec::new().into(),
            directories: inputs.directories.clone().into(),
            attribute_sources: inputs.attribute_sources.clone().into(),
            opened: Arc::new(Mutex::new(OpenSources {
                directories: directories.collect(),
                attribute_sources: sources.collect(),
            })),
            users_file: Arc::clone(&inputs.users),
            metrics: metrics.clone(),
        };
        this.set_handlers(&inputs.directories);
        Ok(this)
    }

    fn set_handlers(&self, directories: &[Arc<LdapAuthenticator>]) {
        let mut handlers: Vec<Arc<dyn Authenticator>> = vec![Arc::clone(&self.users_file) as _];
        handlers.extend(
            self.databases
                .iter()
                .map(|handler| Arc::clone(handler) as _),
        );
        handlers.extend(directories.iter().map(|handler| Arc::clone(handler) as _));
        handlers.extend(self.rest.iter().map(|handler| Arc::clone(handler) as _));
        self.users_file.set_later_handlers(handlers.len() > 1);
        self.handlers.replace(handlers);
    }

    /// Switches to the directories and sources of `authn`. Logins in progress finish with the old
    /// ones.
    ///
    /// # Errors
    /// Fails without changing anything if a directory or source cannot be opened. If an attribute
    /// file is invalid, only that file keeps its old content.
    pub(super) fn reload(&self, authn: &AuthnConfig) -> Result<(), SourceReloadError> {
        let mut opened = self.opened.lock().unwrap_or_else(PoisonError::into_inner);
        let directories = authn.ldap.0.iter().map(|settings| {
            let files = directory_files(settings);
            Configured::reuse_or_open(
                &opened.directories,
                settings,
                &files,
                LdapAuthenticator::open,
            )
        });
        let directories: Vec<_> = directories.collect::<Result<_, _>>()?;
        probe_new_directories(&opened.directories, &directories)?;
        let sources = authn.attributes.0.iter().map(|settings| {
            let files = source_files(settings);
            Configured::reuse_or_open(
                &opened.attribute_sources,
                settings,
                &files,
                AttributeResolver::open,
            )
        });
        let attribute_sources: Vec<_> = sources.collect::<Result<_, _>>()?;
        let old = std::mem::replace(
            &mut *opened,
            OpenSources {
                directories,
                attribute_sources,
            },
        );
        let list = |opened: &OpenSources| -> (Vec<_>, Vec<_>) {
            let directories = opened
                .directories
                .iter()
                .map(|entry| Arc::clone(&entry.instance));
            let sources = opened
                .attribute_sources
                .iter()
                .map(|entry| Arc::clone(&entry.instance));
            (directories.collect(), sources.collect())
        };
        let (old, current) = (list(&old), list(&opened));
        self.update_metrics(&old, &current);
        let (directories, sources) = current;
        let kept = sources.iter().filter(|entry| contains(&old.1, entry));
        let failures = kept.filter_map(|source| source.file()?.reload().err());
        let errors: Vec<_> = failures.collect();
        if !same_instances(&old.1, &sources) {
            self.attribute_sources.replace(sources);
        }
        if !same_instances(&old.0, &directories) {
            self.set_handlers(&directories);
            self.directories.replace(directories);
            tracing::info!("the directories have changed");
        }
        if errors.is_empty() {
            Ok(())
        } else {
            Err(SourceReloadError::Files(errors))
        }
    }

    /// Replaces the metrics of removed sources with those of added ones.
    fn update_metrics(&self, old: &SourceLists, current: &SourceLists) {
        let removed = metrics_only_in(old, current).into_iter();
        let added = metrics_only_in(current, old).into_iter();
        let results = removed
            .map(|collector| self.metrics.unregister(collector))
            .chain(added.map(|collector| self.metrics.register(collector)));
        for error in results.filter_map(Result::err) {
            tracing::warn!(%error, "some connections do not appear in the metrics");
        }
    }
}

/// Probes new directories before they are used, so that a typo cannot lock out all users. Blocking.
fn probe_new_directories(
    old: &[Configured<DirectoryConfig, LdapAuthenticator>],
    current: &[Configured<DirectoryConfig, LdapAuthenticator>],
) -> Result<(), SourceReloadError> {
    if current.is_empty() && !old.is_empty() {
        return Err(SourceReloadError::NoDirectories);
    }
    let is_new = |candidate: &&Configured<_, _>| {
        !old.iter()
            .any(|other| Arc::ptr_eq(&candidate.instance, &other.instance))
    };
    let runtime = tokio::runtime::Handle::current();
    for directory in current.iter().filter(is_new) {
        let result = runtime.block_on(directory.instance.probe());
        result.map_err(SourceReloadError::Probe)?;
    }
    Ok(())
}

type SourceLists = (Vec<Arc<LdapAuthenticator>>, Vec<Arc<AttributeResolver>>);

fn same_instances<T>(left: &[Arc<T>], right: &[Arc<T>]) -> bool {
    left.len() == right.len()
        && left
            .iter()
            .zip(right)
            .all(|(left, right)| Arc::ptr_eq(left, right))
}

/// Returns the metrics of the sources that are in `lists` but not in `excluded`.
fn metrics_only_in(lists: &SourceLists, excluded: &SourceLists) -> Vec<Box<dyn Collector>> {
    let directories = lists
        .0
        .iter()
        .filter(|source| !contains(&excluded.0, source));
    let sources = lists
        .1
        .iter()
        .filter(|source| !contains(&excluded.1, source));
    let directories = directories.flat_map(|source| source.metrics());
    directories
        .chain(sources.flat_map(|source| source.metrics()))
        .collect()
}

fn contains<T>(list: &[Arc<T>], target: &Arc<T>) -> bool {
    list.iter().any(|item| Arc::ptr_eq(item, target))
}

/// Returns the files that a directory reads when it is opened.
fn directory_files(directory: &DirectoryConfig) -> Vec<PathBuf> {
    let files = [&directory.ca_file, &directory.bind_password_file];
    files.into_iter().flatten().cloned().collect()
}

/// Returns the files that a source reads when it is opened. An attribute file is reloaded
/// separately.
fn source_files(source: &AttributeSource) -> Vec<PathBuf> {
    let files = [&source.ca_file, &source.password_file];
    let directory = source
        .ldap
        .iter()
        .flat_map(|directory| directory_files(directory));
    files
        .into_iter()
        .flatten()
        .cloned()
        .chain(directory)
        .collect()
}

/// Returns all files that directories and sources depend on.
pub(super) fn watched_files(authn: &AuthnConfig) -> Vec<PathBuf> {
    let directories = authn.ldap.0.iter().flat_map(directory_files);
    let sources = authn.attributes.0.iter();
    let data_files = sources.clone().filter_map(|source| source.file.clone());
    let config_files = sources.flat_map(source_files);
    directories.chain(config_files).chain(data_files).collect()
}
