//! Reads `cluster.json`, in which `castor demo` describes a running cluster.

use std::fmt;
use std::path::{Path, PathBuf};

use anyhow::{Context, bail};
use http::Uri;
use serde::Deserialize;

/// A running cluster behind a reverse proxy.
#[derive(Clone, Deserialize)]
pub struct ClusterInfo {
    /// URL of the proxy, with the context path (`/cas`) and no trailing slash.
    #[serde(rename = "front")]
    pub proxy_url: String,
    /// The test user.
    pub username: String,
    pub password: String,
    /// The user name that validations must return. Defaults to `username`.
    #[serde(default)]
    pub principal: Option<String>,
    /// PEM file of the CA for the HTTPS URLs.
    #[serde(default)]
    pub ca_file: Option<PathBuf>,
    /// The nodes, in the order of their names.
    pub nodes: Vec<NodeInfo>,
}

/// One node of the cluster.
#[derive(Debug, Clone, Deserialize)]
pub struct NodeInfo {
    /// Stable name of the node.
    pub name: String,
    /// URL of the node itself, with the context path.
    pub url: String,
    /// URL of its operations listener (`/ready`, `/metrics`); empty for a server that has none.
    #[serde(default)]
    pub ops_url: String,
    /// Process id, or 0 if the node is not running.
    #[serde(default, deserialize_with = "zero_for_null")]
    pub pid: u32,
    /// Configuration file, needed to restart the node.
    #[serde(default)]
    pub config: Option<PathBuf>,
}

fn zero_for_null<'de, D: serde::Deserializer<'de>>(deserializer: D) -> Result<u32, D::Error> {
    Ok(Option::deserialize(deserializer)?.unwrap_or_default())
}

impl fmt::Debug for ClusterInfo {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ClusterInfo")
            .field("proxy_url", &self.proxy_url)
            .field("username", &self.username)
            .field("nodes", &self.nodes)
            .finish_non_exhaustive()
    }
}

impl ClusterInfo {
    /// Reads and validates `file`.
    ///
    /// # Errors
    /// Fails if the file is unreadable or invalid. The error names the file and the field.
    pub fn read(file: &Path) -> anyhow::Result<Self> {
        let text = std::fs::read_to_string(file).with_context(|| {
            format!(
                "cannot read {}: is the cluster up (castor demo)?",
                file.display()
            )
        })?;
        let mut cluster: Self = serde_json::from_str(&text)
            .with_context(|| format!("{} does not describe a cluster", file.display()))?;
        cluster
            .normalize()
            .with_context(|| format!("in {}", file.display()))?;
        Ok(cluster)
    }

    /// Describes a server whose nodes are unknown.
    ///
    /// # Errors
    /// Fails if `url` is invalid.
    pub fn from_url(url: &str) -> anyhow::Result<Self> {
        let mut proxy_url = url.to_owned();
        normalize_url("url", &mut proxy_url)?;
        Ok(Self {
            proxy_url,
            username: String::new(),
            password: String::new(),
            principal: None,
            ca_file: None,
            nodes: Vec::new(),
        })
    }

    /// Returns the user name that validations must return.
    pub fn principal(&self) -> &str {
        self.principal.as_deref().unwrap_or(&self.username)
    }

    fn normalize(&mut self) -> anyhow::Result<()> {
        normalize_url("front", &mut self.proxy_url)?;
        if self.nodes.is_empty() {
            bail!("nodes: the list is empty");
        }
        for node in &mut self.nodes {
            normalize_url("nodes.url", &mut node.url)?;
            if !node.ops_url.is_empty() {
                normalize_url("nodes.ops_url", &mut node.ops_url)?;
            }
        }
        Ok(())
    }

    /// Returns the node at `index`, wrapping around.
    ///
    /// # Panics
    /// Panics if there are no nodes, which happens only with [`ClusterInfo::from_url`].
    pub fn node(&self, index: usize) -> &NodeInfo {
        &self.nodes[index % self.nodes.len()]
    }
}

fn normalize_url(field: &str, url: &mut String) -> anyhow::Result<()> {
    while url.ends_with('/') {
        url.pop();
    }
    let parsed: Uri = url
        .parse()
        .with_context(|| format!("{field}: {url:?} is not a URL"))?;
    match (parsed.scheme_str(), parsed.host()) {
        (Some("http" | "https"), Some(_)) => Ok(()),
        _ => bail!("{field}: {url:?} must be an http or https URL with a host"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(text: &str) -> anyhow::Result<ClusterInfo> {
        let mut cluster: ClusterInfo = serde_json::from_str(text)?;
        cluster.normalize()?;
        Ok(cluster)
    }

    #[test]
    fn parses_demo_output_and_redacts_the_password() {
        let cluster = parse(
            r#"{"front":"https://localhost:8443/cas/","username":"casuser","password":"secret-word",
            "wrong_password":"x","app":"http://127.0.0.1:1/","ca_file":"/d/ca.pem","nodes":[
            {"name":"node1","url":"http://127.0.0.1:2/cas","ops_url":"http://127.0.0.1:3",
             "admin_socket":"/d/admin.sock","pid":7,"config":"/d/castor.toml"}]}"#,
        )
        .unwrap();
        assert_eq!(cluster.proxy_url, "https://localhost:8443/cas");
        assert_eq!(cluster.node(5).name, "node1");
        assert!(!format!("{cluster:?}").contains("secret-word"));
    }

    #[test]
    fn error_names_the_invalid_field() {
        let error = parse(r#"{"front":"ftp://x/cas","username":"u","password":"p","nodes":[]}"#)
            .unwrap_err();
        assert!(error.to_string().starts_with("front:"), "{error}");
        let error = parse(r#"{"front":"http://x/cas","username":"u","password":"p","nodes":[]}"#)
            .unwrap_err();
        assert!(error.to_string().starts_with("nodes:"), "{error}");
    }
}
