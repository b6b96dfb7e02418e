//! Finds the server to test, by its URL or by the description of a running cluster, and the accounts
//! that sign in there.
//!
//! Promises: only files that were named are needed; the URL of the front door was checked ([`may_load`]).
//! Does not: send requests to the server.

use std::path::{Path, PathBuf};

use anyhow::{Context, bail};
use clap::Args;

use crate::cluster::Cluster;
use crate::swarm::accounts::{self, Account};
use crate::whose::may_load;

/// Files with the system's certificate authorities, in the order in which they are looked for.
const SYSTEM_AUTHORITIES: [&str; 3] = [
    "/etc/ssl/certs/ca-certificates.crt",
    "/etc/pki/tls/certs/ca-bundle.crt",
    "/etc/ssl/cert.pem",
];

/// Any CAS server, and who signs in there.
#[derive(Debug, Clone, Default, Args)]
pub struct Named {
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
pub struct Whom {
    /// Arguments that have priority over the description of a cluster.
    pub named: Named,
    /// Description of a running cluster: front door, authority, nodes and their processes.
    pub cluster: Option<PathBuf>,
    /// Whether the person who runs the test owns a target on another machine.
    pub mine: bool,
}

impl Whom {
    /// The server as a cluster, with at least one account that signs in there.
    ///
    /// # Errors
    /// When a file cannot be used, there is no account, or the server is on another machine and the owner has
    /// not confirmed it.
    pub fn open(&self) -> anyhow::Result<(Cluster, Vec<Account>)> {
        let mut cluster = match (&self.cluster, &self.named.url) {
            (Some(file), _) => Cluster::read(file)?,
            (None, Some(url)) => Cluster::at(url)?,
            (None, None) => bail!("no server is given: use --url URL or --cluster FILE"),
        };
        if let (Some(url), Some(_)) = (&self.named.url, &self.cluster) {
            cluster.front = Cluster::at(url)?.front;
        }
        if let Some(ca) = &self.named.ca {
            cluster.ca_file = Some(ca.clone());
        }
        if cluster.ca_file.is_none() && cluster.front.starts_with("https:") {
            let mut found = SYSTEM_AUTHORITIES.iter().map(Path::new);
            cluster.ca_file = found.find(|file| file.exists()).map(Path::to_owned);
        }
        let accounts = match &self.named.accounts {
            Some(file) => accounts::read(file).context("--accounts")?,
            None if cluster.username.is_empty() => {
                bail!(
                    "no accounts are given: use --accounts FILE, see loadtest/scenarios/accounts.toml"
                )
            }
            None => vec![Account::new(&cluster.username, &cluster.password)],
        };
        let nodes = cluster.nodes.iter().map(|node| &node.url);
        for url in std::iter::once(&cluster.front).chain(nodes) {
            may_load(url, self.mine)?;
        }
        Ok((cluster, accounts))
    }

    /// The server, with the first account as the one that signs in.
    ///
    /// # Errors
    /// As [`Whom::open`].
    pub fn with_one_account(&self) -> anyhow::Result<Cluster> {
        let (mut cluster, accounts) = self.open()?;
        let account = accounts
            .first()
            .context("--accounts: the file has no account")?;
        cluster.username.clone_from(&account.user);
        cluster.password = account.password(false);
        if self.named.accounts.is_some() {
            cluster.principal.clone_from(&account.principal);
        }
        Ok(cluster)
    }
}
