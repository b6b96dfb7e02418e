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
use castor_authn::attributes::Source;
use castor_authn::file::FileAuthenticator;
use castor_authn::ldap::LdapAuthenticator;
use castor_authn::sql::SqlAuthenticator;
use castor_authn::{Authenticator, InForce};
use castor_config::{AttributeSource, Authn, Directory};
use castor_ops::outbound::Outbound;
use castor_preflight::Checked;
use castor_upstream::rest::RestAuthenticator;

/// The handlers and sources in force; cheap to clone.
#[derive(Clone, Debug)]
pub struct People {
    users: Arc<FileAuthenticator>,
    databases: Vec<Arc<SqlAuthenticator>>,
    rest: Option<Arc<RestAuthenticator>>,
    /// The users file, the databases, the directories and the REST service.
    pub(super) handlers: InForce<dyn Authenticator>,
    pub(super) directories: InForce<LdapAuthenticator>,
    pub(super) sources: InForce<Source>,
    opened: Arc<Mutex<Opened>>,
    metrics: Registry,
}

/// Each directory and source with what it was made from.
#[derive(Debug)]
struct Opened {
    directories: Vec<Made<Directory, LdapAuthenticator>>,
    sources: Vec<Made<AttributeSource, Source>>,
}

#[derive(Debug)]
struct Made<S, T> {
    settings: S,
    files: blake3::Hash,
    made: Arc<T>,
}

impl<S: Clone + PartialEq, T> Made<S, T> {
    /// Takes what was made from the same settings and files, or makes a new one.
    fn again(
        earlier: &[Self],
        settings: &S,
        files: &[PathBuf],
        open: impl FnOnce(&S) -> Result<T, String>,
    ) -> Result<Self, String> {
        let files = fingerprint(files);
        let mut earlier = earlier.iter();
        let same = earlier.find(|one| one.settings == *settings && one.files == files);
        Ok(Self {
            settings: settings.clone(),
            files,
            made: match same {
                Some(same) => Arc::clone(&same.made),
                None => Arc::new(open(settings)?),
            },
        })
    }
}

impl People {
    /// Begins with what was checked.
    ///
    /// # Errors
    /// `authn.rest.url` cannot be called.
    pub(super) fn new(
        checked: &Checked,
        outbound: &Outbound,
        metrics: &Registry,
    ) -> Result<Self, AppError> {
        let authn = &checked.loaded.config.authn;
        let rest = authn
            .rest
            .url
            .as_deref()
            .map(|url| RestAuthenticator::new(url, outbound.clone()).map(Arc::new));
        let directories = authn.ldap.0.iter().zip(&checked.directories);
        let directories = directories.map(|(settings, made)| Made {
            settings: settings.clone(),
            files: fingerprint(&files_of(settings)),
            made: Arc::clone(made),
        });
        let sources = authn.attributes.0.iter().zip(&checked.sources);
        let sources = sources.map(|(settings, made)| Made {
            settings: settings.clone(),
            files: fingerprint(&files_of_source(settings)),
            made: Arc::clone(made),
        });
        let people = Self {
            databases: checked.databases.clone(),
            rest: rest
                .transpose()
                .map_err(|says| AppError::Configuration(vec![says]))?,
            handlers: Vec::new().into(),
            directories: checked.directories.clone().into(),
            sources: checked.sources.clone().into(),
            opened: Arc::new(Mutex::new(Opened {
                directories: directories.collect(),
                sources: sources.collect(),
            })),
            users: Arc::clone(&checked.users),
            metrics: metrics.clone(),
        };
        people.set_handlers(&checked.directories);
        Ok(people)
    }

    fn set_handlers(&self, directories: &[Arc<LdapAuthenticator>]) {
        let mut handlers: Vec<Arc<dyn Authenticator>> = vec![Arc::clone(&self.users) as _];
        handlers.extend(self.databases.iter().map(|one| Arc::clone(one) as _));
        handlers.extend(directories.iter().map(|one| Arc::clone(one) as _));
        handlers.extend(self.rest.iter().map(|one| Arc::clone(one) as _));
        self.users.set_before_others(handlers.len() > 1);
        self.handlers.replace(handlers);
    }

    /// Puts the directories and sources of this configuration in force. Sign-ins under way end with the earlier ones.
    ///
    /// # Errors
    /// What is wrong with one of them; nothing changes then. Or what is wrong with a file of people's attributes, whose earlier
    /// content stays.
    pub(super) fn reload(&self, authn: &Authn) -> Result<(), String> {
        let mut opened = self.opened.lock().unwrap_or_else(PoisonError::into_inner);
        let directories = authn.ldap.0.iter().map(|settings| {
            let files = files_of(settings);
            Made::again(
                &opened.directories,
                settings,
                &files,
                LdapAuthenticator::open,
            )
        });
        let directories: Vec<_> = directories.collect::<Result<_, _>>()?;
        try_out(&opened.directories, &directories)?;
        let sources = authn.attributes.0.iter().map(|settings| {
            let files = files_of_source(settings);
            Made::again(&opened.sources, settings, &files, Source::open)
        });
        let sources: Vec<_> = sources.collect::<Result<_, _>>()?;
        let before = std::mem::replace(
            &mut *opened,
            Opened {
                directories,
                sources,
            },
        );
        let list = |opened: &Opened| -> (Vec<_>, Vec<_>) {
            let directories = opened.directories.iter().map(|one| Arc::clone(&one.made));
            let sources = opened.sources.iter().map(|one| Arc::clone(&one.made));
            (directories.collect(), sources.collect())
        };
        let (before, now) = (list(&before), list(&opened));
        self.show(&before, &now);
        let (directories, sources) = now;
        let kept = sources.iter().filter(|one| has(&before.1, one));
        let read = kept.filter_map(|source| source.file()?.reload().err());
        let mistakes: Vec<String> = read.collect();
        if !is_same(&before.1, &sources) {
            self.sources.replace(sources);
        }
        if !is_same(&before.0, &directories) {
            self.set_handlers(&directories);
            self.directories.replace(directories);
            tracing::info!("the directories have changed");
        }
        match mistakes.is_empty() {
            true => Ok(()),
            false => Err(mistakes.join("\n")),
        }
    }

    /// Shows the metrics of the new connections instead of the earlier ones.
    fn show(&self, before: &Lists, now: &Lists) {
        let gone = metrics_of(before, now).into_iter();
        let new = metrics_of(now, before).into_iter();
        let changed = gone
            .map(|one| self.metrics.unregister(one))
            .chain(new.map(|one| self.metrics.register(one)));
        for error in changed.filter_map(Result::err) {
            tracing::warn!(%error, "some connections do not appear in the metrics");
        }
    }
}

/// Whether directories can replace the earlier ones: a slip in a file must not shut out everybody. Blocking.
fn try_out(
    before: &[Made<Directory, LdapAuthenticator>],
    now: &[Made<Directory, LdapAuthenticator>],
) -> Result<(), String> {
    if now.is_empty() && !before.is_empty() {
        return Err(
            "authn.ldap: all directories are gone from the configuration; the earlier ones stay in force until the node \
             starts again"
                .to_owned(),
        );
    }
    let is_new = |one: &&Made<_, _>| {
        !before
            .iter()
            .any(|other| Arc::ptr_eq(&one.made, &other.made))
    };
    let runtime = tokio::runtime::Handle::current();
    for directory in now.iter().filter(is_new) {
        let tried = runtime.block_on(directory.made.try_out());
        tried.map_err(|says| {
            format!(
                "{says}; the earlier directories stay in force: correct it, or reload the service \
                 when the directory responds"
            )
        })?;
    }
    Ok(())
}

type Lists = (Vec<Arc<LdapAuthenticator>>, Vec<Arc<Source>>);

fn is_same<T>(one: &[Arc<T>], other: &[Arc<T>]) -> bool {
    one.len() == other.len()
        && one
            .iter()
            .zip(other)
            .all(|(one, other)| Arc::ptr_eq(one, other))
}

/// The metrics of the directories and sources that are in the first lists only.
fn metrics_of(of: &Lists, without: &Lists) -> Vec<Box<dyn Collector>> {
    let directories = of.0.iter().filter(|one| !has(&without.0, one));
    let sources = of.1.iter().filter(|one| !has(&without.1, one));
    let directories = directories.flat_map(|one| one.metrics());
    directories
        .chain(sources.flat_map(|one| one.metrics()))
        .collect()
}

fn has<T>(list: &[Arc<T>], wanted: &Arc<T>) -> bool {
    list.iter().any(|one| Arc::ptr_eq(one, wanted))
}

/// The files whose content a directory keeps.
fn files_of(directory: &Directory) -> Vec<PathBuf> {
    let files = [&directory.ca_file, &directory.bind_password_file];
    files.into_iter().flatten().cloned().collect()
}

/// The same for a source. A file with people is read again by itself.
fn files_of_source(source: &AttributeSource) -> Vec<PathBuf> {
    let own = [&source.ca_file, &source.password_file];
    let directory = source.ldap.iter().flat_map(|directory| files_of(directory));
    own.into_iter()
        .flatten()
        .cloned()
        .chain(directory)
        .collect()
}

/// Every file that directories and sources are made from.
pub(super) fn files(authn: &Authn) -> Vec<PathBuf> {
    let directories = authn.ldap.0.iter().flat_map(files_of);
    let sources = authn.attributes.0.iter();
    let people = sources.clone().filter_map(|source| source.file.clone());
    let others = sources.flat_map(files_of_source);
    directories.chain(others).chain(people).collect()
}
