//! Puts changed directories and sources of attributes in force without a restart.
//!
//! What has not changed stays, with its connections and what it remembers. If one of the others has a mistake, everything
//! stays as it was.

use std::path::PathBuf;
use std::sync::{Arc, Mutex, PoisonError};

use prometheus::Registry;
use prometheus::core::Collector;

use super::AppError;
use super::reloads::fingerprint;
use castor_authn::attributes::AttributeResolver;
use castor_authn::file::FileAuthenticator;
use castor_authn::ldap::LdapAuthenticator;
use castor_authn::sql::SqlAuthenticator;
use castor_authn::{Authenticator, ReloadableList};
use castor_config::{AttributeSource, AuthnConfig, DirectoryConfig};
use castor_ops::outbound::OutboundClient;
use castor_preflight::NodeInputs;
use castor_upstream::rest::RestAuthenticator;

/// The handlers and sources in force; cheap to clone.
#[derive(Clone, Debug)]
pub struct AccountSources {
    users: Arc<FileAuthenticator>,
    databases: Vec<Arc<SqlAuthenticator>>,
    rest: Option<Arc<RestAuthenticator>>,
    /// The users file, the databases, the directories and the REST service.
    pub(super) handlers: ReloadableList<dyn Authenticator>,
    pub(super) directories: ReloadableList<LdapAuthenticator>,
    pub(super) sources: ReloadableList<AttributeResolver>,
    opened: Arc<Mutex<OpenSources>>,
    metrics: Registry,
}

/// Each directory and source with what it was made from.
#[derive(Debug)]
struct OpenSources {
    directories: Vec<Configured<DirectoryConfig, LdapAuthenticator>>,
    sources: Vec<Configured<AttributeSource, AttributeResolver>>,
}

#[derive(Debug)]
struct Configured<S, T> {
    settings: S,
    files_digest: blake3::Hash,
    instance: Arc<T>,
}

impl<S: Clone + PartialEq, T> Configured<S, T> {
    /// Takes what was made from the same settings and files, or makes a new one.
    fn reuse_or_open(
        previous: &[Self],
        settings: &S,
        files: &[PathBuf],
        open: impl FnOnce(&S) -> Result<T, String>,
    ) -> Result<Self, String> {
        let files_digest = fingerprint(files);
        let mut previous = previous.iter();
        let unchanged =
            previous.find(|item| item.settings == *settings && item.files_digest == files_digest);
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

impl AccountSources {
    /// Begins with what was checked.
    ///
    /// # Errors
    /// `authn.rest.url` cannot be called.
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
        let sources = authn.attributes.0.iter().zip(&inputs.sources);
        let sources = sources.map(|(settings, instance)| Configured {
            settings: settings.clone(),
            files_digest: fingerprint(&source_files(settings)),
            instance: Arc::clone(instance),
        });
        let this = Self {
            databases: inputs.databases.clone(),
            rest: rest
                .transpose()
                .map_err(|message| AppError::Configuration(vec![message]))?,
            handlers: Vec::new().into(),
            directories: inputs.directories.clone().into(),
            sources: inputs.sources.clone().into(),
            opened: Arc::new(Mutex::new(OpenSources {
                directories: directories.collect(),
                sources: sources.collect(),
            })),
            users: Arc::clone(&inputs.users),
            metrics: metrics.clone(),
        };
        this.set_handlers(&inputs.directories);
        Ok(this)
    }

    fn set_handlers(&self, directories: &[Arc<LdapAuthenticator>]) {
        let mut handlers: Vec<Arc<dyn Authenticator>> = vec![Arc::clone(&self.users) as _];
        handlers.extend(self.databases.iter().map(|item| Arc::clone(item) as _));
        handlers.extend(directories.iter().map(|item| Arc::clone(item) as _));
        handlers.extend(self.rest.iter().map(|item| Arc::clone(item) as _));
        self.users.set_later_handlers(handlers.len() > 1);
        self.handlers.replace(handlers);
    }

    /// Puts the directories and sources of this configuration in force. Sign-ins under way end with the earlier ones.
    ///
    /// # Errors
    /// What is wrong with one of them; nothing changes then. Or what is wrong with a file of people's attributes, whose earlier
    /// content stays.
    pub(super) fn reload(&self, authn: &AuthnConfig) -> Result<(), String> {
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
            Configured::reuse_or_open(&opened.sources, settings, &files, AttributeResolver::open)
        });
        let sources: Vec<_> = sources.collect::<Result<_, _>>()?;
        let old = std::mem::replace(
            &mut *opened,
            OpenSources {
                directories,
                sources,
            },
        );
        let list = |opened: &OpenSources| -> (Vec<_>, Vec<_>) {
            let directories = opened
                .directories
                .iter()
                .map(|item| Arc::clone(&item.instance));
            let sources = opened.sources.iter().map(|item| Arc::clone(&item.instance));
            (directories.collect(), sources.collect())
        };
        let (old, current) = (list(&old), list(&opened));
        self.update_metrics(&old, &current);
        let (directories, sources) = current;
        let kept = sources.iter().filter(|item| contains(&old.1, item));
        let failures = kept.filter_map(|source| source.file()?.reload().err());
        let errors: Vec<String> = failures.collect();
        if !same_instances(&old.1, &sources) {
            self.sources.replace(sources);
        }
        if !same_instances(&old.0, &directories) {
            self.set_handlers(&directories);
            self.directories.replace(directories);
            tracing::info!("the directories have changed");
        }
        match errors.is_empty() {
            true => Ok(()),
            false => Err(errors.join("\n")),
        }
    }

    /// Shows the metrics of the new connections instead of the earlier ones.
    fn update_metrics(&self, old: &SourceLists, current: &SourceLists) {
        let removed = metrics_only_in(old, current).into_iter();
        let added = metrics_only_in(current, old).into_iter();
        let changed = removed
            .map(|item| self.metrics.unregister(item))
            .chain(added.map(|item| self.metrics.register(item)));
        for error in changed.filter_map(Result::err) {
            tracing::warn!(%error, "some connections do not appear in the metrics");
        }
    }
}

/// Whether directories can replace the earlier ones: a slip in a file must not shut out everybody. Blocking.
fn probe_new_directories(
    old: &[Configured<DirectoryConfig, LdapAuthenticator>],
    current: &[Configured<DirectoryConfig, LdapAuthenticator>],
) -> Result<(), String> {
    if current.is_empty() && !old.is_empty() {
        return Err(
            "authn.ldap: all directories are gone from the configuration; the earlier ones stay in force until the node \
             starts again"
                .to_owned(),
        );
    }
    let is_new = |item: &&Configured<_, _>| {
        !old.iter()
            .any(|other| Arc::ptr_eq(&item.instance, &other.instance))
    };
    let runtime = tokio::runtime::Handle::current();
    for directory in current.iter().filter(is_new) {
        let result = runtime.block_on(directory.instance.probe());
        result.map_err(|message| {
            format!(
                "{message}; the earlier directories stay in force: correct it, or reload the service \
                 when the directory responds"
            )
        })?;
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

/// The metrics of the directories and sources that are in the first lists only.
fn metrics_only_in(lists: &SourceLists, excluded: &SourceLists) -> Vec<Box<dyn Collector>> {
    let directories = lists.0.iter().filter(|item| !contains(&excluded.0, item));
    let sources = lists.1.iter().filter(|item| !contains(&excluded.1, item));
    let directories = directories.flat_map(|item| item.metrics());
    directories
        .chain(sources.flat_map(|item| item.metrics()))
        .collect()
}

fn contains<T>(list: &[Arc<T>], target: &Arc<T>) -> bool {
    list.iter().any(|item| Arc::ptr_eq(item, target))
}

/// The files whose content a directory keeps.
fn directory_files(directory: &DirectoryConfig) -> Vec<PathBuf> {
    let files = [&directory.ca_file, &directory.bind_password_file];
    files.into_iter().flatten().cloned().collect()
}

/// The same for a source. A file with people is read again by itself.
fn source_files(source: &AttributeSource) -> Vec<PathBuf> {
    let secrets = [&source.ca_file, &source.password_file];
    let directory = source
        .ldap
        .iter()
        .flat_map(|directory| directory_files(directory));
    secrets
        .into_iter()
        .flatten()
        .cloned()
        .chain(directory)
        .collect()
}

/// Every file that directories and sources are made from.
pub(super) fn watched_files(authn: &AuthnConfig) -> Vec<PathBuf> {
    let directories = authn.ldap.0.iter().flat_map(directory_files);
    let sources = authn.attributes.0.iter();
    let data_files = sources.clone().filter_map(|source| source.file.clone());
    let config_files = sources.flat_map(source_files);
    directories.chain(config_files).chain(data_files).collect()
}
