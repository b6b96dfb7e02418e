//! The starting configurations of nodes and nginx: one text for each, which `castor demo` and `castor setup` fill in.
//!
//! Promises: a place that gets no value is an error. Does not: write files.

use anyhow::Context as _;
use minijinja::value::Serde;
use minijinja::{Environment, UndefinedBehavior};
use serde::Serialize;

/// Header that nginx overwrites with its request id.
pub const REQUEST_ID_HEADER: &str = "Castor-Request-Id";
const NODE_TEMPLATE: &str = include_str!("castor.toml");
const NGINX_TEMPLATE: &str = include_str!("../../../demo/nginx.conf");

/// What a node's configuration depends on; a key whose text is empty is left out.
#[derive(Debug, Default, Serialize)]
pub struct NodeTemplateParams {
    /// Who wrote it, for its first line.
    #[serde(rename = "made_by")]
    pub header_comment: String,
    /// Name of the node.
    pub node: String,
    /// Its zone.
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
    /// The nodes that decide whether a one-time code was used before.
    pub voters: Vec<String>,
    pub accept_without_quorum: bool,
    pub audit: String,
    /// Further sections.
    #[serde(rename = "more")]
    pub extra_sections: String,
}

/// How many of these nodes are voters. Two could not do without each other.
pub fn default_voter_count(nodes: usize) -> usize {
    if nodes < 3 { 1 } else { 3 }
}

/// What nginx's configuration depends on; what is empty is left out.
#[derive(Debug, Default, Serialize)]
pub struct NginxTemplateParams {
    pub pid: String,
    pub logs: String,
    /// Folder for bodies and answers; empty for the system's places.
    pub temp: String,
    /// `http.listen` of each node.
    pub nodes: Vec<String>,
    /// `http.primary_listen` of each node.
    pub primary: Vec<String>,
    pub listen: Vec<String>,
    pub host: String,
    /// Path below which Castor answers; empty for the root.
    pub prefix: String,
    pub certificate: String,
    pub key: String,
    /// Authority of the nodes' certificates; empty where they speak plain HTTP.
    pub ca: String,
    pub upstream_header: String,
}

impl NodeTemplateParams {
    /// The node's configuration.
    ///
    /// # Errors
    /// When the text does not fit, which a test would have found.
    pub fn render(&self) -> anyhow::Result<String> {
        render_template(NODE_TEMPLATE, self).context("cannot generate castor.toml")
    }
}

impl NginxTemplateParams {
    /// nginx's configuration.
    ///
    /// # Errors
    /// When the text does not fit, which a test would have found.
    pub fn render(&self) -> anyhow::Result<String> {
        render_template(NGINX_TEMPLATE, self).context("cannot generate nginx.conf")
    }
}

/// Fills in a text.
///
/// # Errors
/// A place that gets no value.
pub(super) fn render_template(template: &str, values: &impl Serialize) -> anyhow::Result<String> {
    let mut environment = Environment::new();
    environment.set_undefined_behavior(UndefinedBehavior::Strict);
    // The library takes away the last line's end.
    Ok(environment.render_str(&format!("{template}\n"), Serde(values))?)
}
