//! The server under a simulated load, and the clients that connect to it.
//!
//! Browsers and services use separate connections, and separate source addresses unless the system
//! chooses them.

use std::path::PathBuf;
use std::time::Duration;

use anyhow::bail;
use clap::{Args, value_parser};

use super::accounts::TestAccount;
use super::addresses::SourceAddresses;
use super::gauge::NodeGauges;
use crate::cas::validation::ValidationResponse;
use crate::cli::parsers::seconds;
use crate::harness::Harness;
use crate::http::HttpRequest;
use crate::ownership::check_target_allowed;
use crate::server::{ServerArgs, ServerSelection};
use crate::virtual_user::{self, LoginResponse};

/// Arguments that describe the server and how to connect to it.
#[derive(Debug, Clone, Args)]
pub struct SwarmTargetArgs {
    #[command(flatten)]
    pub server: ServerArgs,
    /// Cluster file, as written by castor demo
    #[arg(long, value_name = "FILE")]
    pub cluster: Option<PathBuf>,
    /// Service URLs to get tickets for, registered at the server; the n in braces becomes a number
    #[arg(
        long,
        value_name = "URL",
        default_value = "http://127.0.0.1/castor-loadtest/app{n}"
    )]
    pub service: String,
    /// URL of a registered service that denies all accounts; needed by the scenario new_school
    #[arg(
        long,
        value_name = "URL",
        default_value = "http://127.0.0.1/castor-loadtest-refused"
    )]
    pub refused_service: String,
    /// Request timeout
    #[arg(long, value_name = "SECONDS", default_value = "15", value_parser = seconds(1..=600))]
    pub timeout: Duration,
    /// Source addresses of the browsers, FIRST-LAST, or any. On loopback, 127.0.1.1-127.0.1.250
    #[arg(long, value_name = "RANGE")]
    pub browsers_from: Option<SourceAddresses>,
    /// Source addresses of the services. On loopback, 127.0.2.1-127.0.2.250
    #[arg(long, value_name = "RANGE")]
    pub applications_from: Option<SourceAddresses>,
    /// URL of a node for replays. Can be repeated. Defaults to the cluster's nodes
    #[arg(long, value_name = "URL")]
    pub node: Vec<String>,
    /// Local process of the server, to measure its CPU time. Can be repeated. Defaults to the
    /// cluster's
    #[arg(long, value_name = "PID")]
    pub pid: Vec<u32>,
    /// Prometheus endpoint of the server, to measure its CPU time. Can be repeated. Defaults to the
    /// cluster's
    #[arg(long, value_name = "URL")]
    pub metrics: Vec<String>,
    /// Version of the CAS protocol for validations
    #[arg(long, value_name = "VERSION", default_value_t = 3, value_parser = value_parser!(u8).range(2..=3))]
    pub protocol: u8,
    /// Fraction of used tickets to replay, which must fail
    #[arg(long, value_name = "SHARE", default_value_t = 0.02)]
    pub replay: f64,
    /// Confirm that you may load a remote server
    #[arg(long)]
    pub i_own_this_target: bool,
}

/// The server and accounts of a simulation.
pub struct SwarmTarget {
    pub harness: Harness,
    pub accounts: Vec<TestAccount>,
    pub browser_addresses: SourceAddresses,
    /// The nodes at which used tickets are replayed.
    pub replay_urls: Vec<String>,
    /// The URL of a service that denies all users.
    pub denied_service: String,
    /// Measures the nodes and their lag.
    pub gauges: NodeGauges,
    service_addresses: SourceAddresses,
    /// The CAS protocol version for validations.
    pub protocol: u8,
}

impl SwarmTarget {
    /// Reads the files and validates the arguments without sending a request.
    ///
    /// # Errors
    /// Fails if a file is invalid, or the target is remote and ownership was not confirmed.
    pub fn open(options: &SwarmTargetArgs, services: usize) -> anyhow::Result<Self> {
        let ownership_confirmed = options.i_own_this_target;
        let selection = ServerSelection {
            overrides: options.server.clone(),
            cluster: options.cluster.clone(),
            ownership_confirmed,
        };
        let (cluster, accounts) = selection.resolve()?;
        if !(0.0..=1.0).contains(&options.replay) {
            bail!("--replay must be 0 to 1");
        }
        // Without a confirmation the target is on loopback, where there are enough addresses.
        let range = |configured: Option<SourceAddresses>, net: u8| match configured {
            Some(configured) => configured,
            None if ownership_confirmed => SourceAddresses::Any,
            None => SourceAddresses::Range([127, 0, net, 1].into(), [127, 0, net, 250].into()),
        };
        let mut replay_urls = options.node.clone();
        if replay_urls.is_empty() {
            replay_urls = cluster.nodes.iter().map(|node| node.url.clone()).collect();
        }
        for url in replay_urls.iter().chain(&options.metrics) {
            check_target_allowed(url, ownership_confirmed)?;
        }
        if replay_urls.is_empty() {
            replay_urls.push(cluster.proxy_url.clone());
        }
        let mut harness = Harness::new(cluster, options.timeout, &options.service, services)?;
        let gauges = NodeGauges::new(&harness, &options.pid, &options.metrics);
        harness.client = harness.client.without_resumption();
        Ok(Self {
            harness,
            accounts,
            browser_addresses: range(options.browsers_from, 1),
            replay_urls,
            denied_service: options.refused_service.clone(),
            gauges,
            service_addresses: range(options.applications_from, 2),
            protocol: options.protocol,
        })
    }

    /// Creates a browser without cookies or open connections.
    pub fn new_browser(&self, index: u32) -> virtual_user::VirtualUser {
        let mut harness = self.harness.clone();
        harness.client = harness
            .client
            .with_new_pool(self.browser_addresses.select(index));
        virtual_user::VirtualUser::new(&harness)
    }

    /// Creates a client with its own connection pool for each service.
    pub fn service_clients(&self, count: u16) -> Vec<ServiceClient> {
        let client = |index: u16| {
            let mut harness = self.harness.clone();
            harness.client = harness
                .client
                .with_new_pool(self.service_addresses.select(u32::from(index)));
            ServiceClient {
                service: harness.service(u64::from(index)),
                harness,
                protocol: self.protocol,
            }
        };
        (0..count).map(client).collect()
    }
}

/// The CAS client of one service.
pub struct ServiceClient {
    harness: Harness,
    protocol: u8,
    /// The service URL.
    pub service: String,
}

impl ServiceClient {
    /// Checks a password with the REST protocol, without creating a session.
    pub async fn check_password(&self, base: &str, user: &str, password: &str) -> LoginResponse {
        let fields = [("username", user), ("password", password)];
        let fields = fields.map(|(name, value)| (name.to_owned(), value.to_owned()));
        let request = HttpRequest::post_form(format!("{base}/v1/users"), &fields);
        match self.harness.client.call(request).await {
            Ok(response) => match response.status.as_u16() {
                200 => LoginResponse::Success,
                401 => LoginResponse::WrongPassword,
                status @ (423 | 429) => virtual_user::parse_throttled(status, &response),
                status @ 500..=599 => LoginResponse::Unavailable(status),
                status => LoginResponse::Unexpected(format!(
                    "status {status} to POST /v1/users; in Castor it needs http.rest = true"
                )),
            },
            Err(error) => LoginResponse::Failed(error),
        }
    }

    /// Validates `ticket` at the server `base`.
    pub async fn validate(&self, base: &str, ticket: &str) -> ValidationResponse {
        // From version 3 on, every server releases attributes.
        let endpoint = match self.protocol {
            2 => "serviceValidate",
            _ => "p3/serviceValidate",
        };
        virtual_user::validate_at_endpoint(endpoint, &self.harness, base, &self.service, ticket)
            .await
    }
}
