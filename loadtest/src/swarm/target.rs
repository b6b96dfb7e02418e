//! The server that a population uses, and the source addresses of its connections.
//!
//! Promises: people and applications have different connections, and different addresses unless the
//! system chooses them. Does not: start a server or send requests to it.

use std::path::PathBuf;
use std::time::Duration;

use anyhow::bail;
use clap::{Args, value_parser};

use super::accounts::Account;
use super::addresses::Addresses;
use super::gauge::Gauges;
use crate::cas::validation::Validation;
use crate::cli::time::seconds;
use crate::http::HttpRequest;
use crate::lab::Lab;
use crate::person::{self, SignIn};
use crate::server::{Named, Whom};
use crate::whose::may_load;

/// How to reach a target.
#[derive(Debug, Clone, Args)]
pub struct Options {
    #[command(flatten)]
    pub named: Named,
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
    pub browsers_from: Option<Addresses>,
    /// Source addresses of the services. On loopback, 127.0.2.1-127.0.2.250
    #[arg(long, value_name = "RANGE")]
    pub applications_from: Option<Addresses>,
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

/// A checked target.
pub struct Target {
    /// The server, a client for people, and the history.
    pub lab: Lab,
    /// The accounts that sign in.
    pub accounts: Vec<Account>,
    /// Source addresses of the browsers.
    pub browsers: Addresses,
    /// Nodes at which old tickets are tried again.
    pub replay_at: Vec<String>,
    /// An application that refuses everybody.
    pub refused: String,
    /// Measures the nodes and their lag.
    pub gauges: Gauges,
    applications: Addresses,
    /// Version of the protocol that applications use for validations.
    pub protocol: u8,
}

impl Target {
    /// Reads the files and checks the target without sending a request.
    ///
    /// # Errors
    /// When a file cannot be used, or the target is on another machine and the owner has not
    /// confirmed it.
    pub fn open(options: &Options, services: usize) -> anyhow::Result<Self> {
        let mine = options.i_own_this_target;
        let whom = Whom {
            named: options.named.clone(),
            cluster: options.cluster.clone(),
            mine,
        };
        let (cluster, accounts) = whom.open()?;
        if !(0.0..=1.0).contains(&options.replay) {
            bail!("--replay must be 0 to 1");
        }
        // Without a confirmation the target is on loopback, where there are enough addresses.
        let range = |given: Option<Addresses>, net: u8| match given {
            Some(given) => given,
            None if mine => Addresses::Any,
            None => Addresses::Range([127, 0, net, 1].into(), [127, 0, net, 250].into()),
        };
        let mut replay_at = options.node.clone();
        if replay_at.is_empty() {
            replay_at = cluster.nodes.iter().map(|node| node.url.clone()).collect();
        }
        for url in replay_at.iter().chain(&options.metrics) {
            may_load(url, mine)?;
        }
        if replay_at.is_empty() {
            replay_at.push(cluster.front.clone());
        }
        let mut lab = Lab::of(cluster, options.timeout, &options.service, services)?;
        let gauges = Gauges::new(&lab, &options.pid, &options.metrics);
        lab.client = lab.client.without_resumption();
        Ok(Self {
            lab,
            accounts,
            browsers: range(options.browsers_from, 1),
            replay_at,
            refused: options.refused_service.clone(),
            gauges,
            applications: range(options.applications_from, 2),
            protocol: options.protocol,
        })
    }

    /// The browser of a new person: no cookies, no connections.
    pub fn browser(&self, index: u32) -> person::Person {
        let mut lab = self.lab.clone();
        lab.client = lab.client.another(self.browsers.at(index));
        person::Person::new(&lab)
    }

    /// The applications, each with its own connections.
    pub fn applications(&self, count: u16) -> Vec<Application> {
        let application = |index: u16| {
            let mut lab = self.lab.clone();
            lab.client = lab.client.another(self.applications.at(u32::from(index)));
            Application {
                service: lab.service(u64::from(index)),
                lab,
                protocol: self.protocol,
            }
        };
        (0..count).map(application).collect()
    }
}

/// An application, which validates tickets for its URL.
pub struct Application {
    lab: Lab,
    protocol: u8,
    /// Its URL.
    pub service: String,
}

impl Application {
    /// Checks a password at the door `base` by the REST protocol, where no session begins.
    pub async fn check(&self, base: &str, user: &str, password: &str) -> SignIn {
        let fields = [("username", user), ("password", password)];
        let fields = fields.map(|(name, value)| (name.to_owned(), value.to_owned()));
        let call = HttpRequest::post_form(format!("{base}/v1/users"), &fields);
        match self.lab.client.call(call).await {
            Ok(answer) => match answer.status.as_u16() {
                200 => SignIn::Done,
                401 => SignIn::WrongPassword,
                status @ (423 | 429) => person::throttled(status, &answer),
                status @ 500..=599 => SignIn::Unavailable(status),
                status => SignIn::Odd(format!(
                    "status {status} to POST /v1/users; in Castor it needs http.rest = true"
                )),
            },
            Err(error) => SignIn::Failed(error),
        }
    }

    /// Validates `ticket` at the door `base`.
    pub async fn validate(&self, base: &str, ticket: &str) -> Validation {
        // From version 3 on, every server releases attributes.
        let endpoint = match self.protocol {
            2 => "serviceValidate",
            _ => "p3/serviceValidate",
        };
        person::validate_by(endpoint, &self.lab, [base, &self.service, ticket]).await
    }
}
