//! Determines the server under test and its accounts from the command line.
//!
//! The server is given as a URL or a cluster file. All its URLs must pass [`check_target_allowed`].

use std::path::{Path, PathBuf};

use anyhow::{Context, bail};
use clap::Args;

use crate::cluster::ClusterInfo;
use crate::ownership::check_target_allowed;
use crate::swarm::accounts::{self, TestAccount};

/// Locations of the system's CA bundle, in search order.
const SYSTEM_CA_BUNDLES: [&str; 3] = [
    "/etc/ssl/certs/ca-certificates.crt",
    "/etc/pki/tls/certs/ca-bundle.crt",
    "/etc/ssl/cert.pem",
];

/// Arguments that select any CAS server and its test accounts.
#[derive(Debug, Clone, Default, Args)]
pub struct ServerArgs {
    /// The server, with its context path, such as `https://sso.example.org/cas`
    #[arg(long, value_name = "URL")]
    pub url: Option<String>,
    /// PEM file with the CAs to trust. Defaults to the cluster's or the system's
    #[arg(long, value_name = "FILE")]
    pub ca: Option<PathBuf>,
    /// TOML file with the accounts that log in. Defaults to the cluster's account
    #[arg(long, value_name = "FILE")]
    pub accounts: Option<PathBuf>,
}

/// The arguments that describe a server.
#[derive(Debug, Clone, Default)]
pub struct ServerSelection {
    /// These take precedence over the cluster file.
    pub overrides: ServerArgs,
    /// Path of the cluster file.
    pub cluster: Option<PathBuf>,
    /// Set by `--i-own-this-target`.
    pub ownership_confirmed: bool,
}

impl ServerSelection {
    /// Returns the server and at least one account.
    ///
    /// # Errors
    /// Fails if a file is invalid, there is no account, or the server is remote and ownership was
    /// not confirmed.
    pub fn resolve(&self) -> anyhow::Result<(ClusterInfo, Vec<TestAccount>)> {
        let mut cluster = match (&self.cluster, &self.overrides.url) {
            (Some(file), _) => ClusterInfo::read(file)?,
            (None, Some(url)) => ClusterInfo::from_url(url)?,
            (None, None) => bail!("no server is given: use --url URL or --cluster FILE"),
        };
        if let (Some(url), Some(_)) = (&self.overrides.url, &self.cluster) {
            cluster.proxy_url = ClusterInfo::from_url(url)?.proxy_url;
        }
        if let Some(ca) = &self.overrides.ca {
            cluster.ca_file = Some(ca.clone());
        }
        if cluster.ca_file.is_none() && cluster.proxy_url.starts_with("https:") {
            let mut bundles = SYSTEM_CA_BUNDLES.iter().map(Path::new);
            cluster.ca_file = bundles.find(|file| file.exists()).map(Path::to_owned);
        }
        let accounts = match &self.overrides.accounts {
            Some(file) => accounts::read(file).context("--accounts")?,
            None if cluster.username.is_empty() => {
                bail!(
                    "no accounts are given: use --accounts FILE, see loadtest/scenarios/accounts.toml"
                )
            }
            None => vec![TestAccount::new(&cluster.username, &cluster.password)],
        };
        let nodes = cluster.nodes.iter().map(|node| &node.url);
        for url in std::iter::once(&cluster.proxy_url).chain(nodes) {
            check_target_allowed(url, self.ownership_confirmed)?;
        }
        Ok((cluster, accounts))
    }

    /// Returns the server with the first account as its test user.
    ///
    /// # Errors
    /// See [`ServerSelection::resolve`].
    pub fn resolve_with_first_account(&self) -> anyhow::Result<ClusterInfo> {
        let (mut cluster, accounts) = self.resolve()?;
        let account = accounts
            .first()
            .context("--accounts: the file has no account")?;
        cluster.username.clone_from(&account.user);
        cluster.password = account.password(false);
        if self.overrides.accounts.is_some() {
            cluster.principal.clone_from(&account.principal);
        }
        Ok(cluster)
    }
}
