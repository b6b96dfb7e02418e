//! The templates for the initial node and nginx configurations, shared by `castor demo` and `castor
//! setup`.

use std::net::SocketAddr;

use anyhow::Context as _;
use castor_proto::ticket::RoutingHint;
use minijinja::value::Serde;
use minijinja::{Environment, UndefinedBehavior};
use serde::Serialize;

/// Header that nginx overwrites with its request id.
pub const REQUEST_ID_HEADER: &str = "Castor-Request-Id";
const NODE_TEMPLATE: &str = include_str!("castor.toml");
const NGINX_TEMPLATE: &str = include_str!("../../../demo/nginx.conf");

/// The values for a node's configuration. A setting with an empty value is omitted.
#[derive(Debug, Default, Serialize)]
pub struct NodeTemplateParams {
    /// The comment on the first line, which names the generating command.
    #[serde(rename = "made_by")]
    pub header_comment: String,
    /// Name of the node.
    pub node: String,
    /// The node's zone.
    pub zone: String,
    pub http: String,
    pub primary: String,
    pub public_url: String,
    /// `/` for the root; empty for the default.
    pub prefix: String,
    pub proxies: Vec<String>,
    pub request_id_header: String,
    pub certificate: String,
    pub key: String,
    pub ops: String,
    pub monitoring: Vec<String>,
    pub cluster: String,
    pub cluster_listen: String,
    pub seeds: Vec<String>,
    pub expect_documents: bool,
    /// The MFA voters.
    pub voters: Vec<String>,
    pub accept_without_quorum: bool,
    /// The value of `tickets.snapshot`.
    pub snapshot: &'static str,
    pub audit: String,
    /// TOML to append.
    #[serde(rename = "more")]
    pub extra_sections: String,
}

/// Returns the number of voters for a cluster of this size. It is never two, because a quorum of
/// two voters tolerates no failure.
pub fn default_voter_count(nodes: usize) -> usize {
    if nodes < 3 { 1 } else { 3 }
}

/// The values for the nginx configuration. Directives with an empty value are omitted.
#[derive(Debug, Default, Serialize)]
pub struct NginxTemplateParams {
    pub pid: String,
    pub logs: String,
    /// The directory for temporary request and response bodies; empty for the system default.
    pub temp: String,
    /// `http.listen` of each node.
    pub nodes: Vec<String>,
    /// `http.primary_listen` of each node.
    pub primary: Vec<String>,
    /// The nodes to which nginx routes the validations of their own tickets.
    pub issuers: Vec<IssuerRoute>,
    pub listen: Vec<String>,
    pub host: String,
    /// Castor's path prefix; empty for the root.
    pub prefix: String,
    pub certificate: String,
    pub key: String,
    /// The CA of the nodes' HTTPS certificates; empty if they serve plain HTTP.
    pub ca: String,
    pub upstream_header: String,
}

/// Where nginx sends the validations of one node's tickets.
#[derive(Debug, Serialize)]
pub struct IssuerRoute {
    name: String,
    hint: String,
    address: String,
}

impl IssuerRoute {
    /// Creates the route to the node `name`, whose `http.primary_listen` is `primary`.
    pub fn new(name: &str, primary: SocketAddr) -> Self {
        Self {
            name: name.to_owned(),
            hint: RoutingHint::of(name).to_string(),
            address: primary.to_string(),
        }
    }
}

impl NodeTemplateParams {
    /// Renders castor.toml.
    ///
    /// # Errors
    ///
    /// Fails if the template is broken, which the tests rule out.
    pub fn render(&self) -> anyhow::Result<String> {
        render_template(NODE_TEMPLATE, self).context("cannot generate castor.toml")
    }
}

impl NginxTemplateParams {
    /// Renders nginx.conf.
    ///
    /// # Errors
    ///
    /// Fails if the template is broken, which the tests rule out.
    pub fn render(&self) -> anyhow::Result<String> {
        render_template(NGINX_TEMPLATE, self).context("cannot generate nginx.conf")
    }
}

/// Renders a template. An undefined variable is an error.
pub(super) fn render_template(template: &str, values: &impl Serialize) -> anyhow::Result<String> {
    let mut environment = Environment::new();
    environment.set_undefined_behavior(UndefinedBehavior::Strict);
    // The template engine strips one trailing newline.
    Ok(environment.render_str(&format!("{template}\n"), Serde(values))?)
}
