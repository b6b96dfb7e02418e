//! Asks a running node over its administration socket.

use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context as _, bail};
use bytes::Bytes;
use clap::Args;
use http::{Method, Request, StatusCode, header};
use http_body_util::Full;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use tokio::net::UnixStream;

use super::http::send;
use super::{Failure, say};
use castor_api::ErrorAnswer;
use castor_api::status::BriefStatus;
use castor_config::{self as config, DEFAULT_ADMIN_SOCKET, Sources};

/// Largest answer that is read: a backup of all documents fits.
const ANSWER_BYTES_MAX: usize = 256 << 20;
/// Time for one answer; ending many sessions takes a while.
const ANSWER_TIME: Duration = Duration::from_secs(120);
const FORM: &str = "application/x-www-form-urlencoded";
const JSON: &str = "application/json";
/// Names the socket as it does for the node itself.
const SOCKET_VARIABLE: &str = "CASTOR_OPS__ADMIN_SOCKET";

/// The node to query.
#[derive(Clone, Debug, Args)]
pub(super) struct NodeArgs {
    /// Administration socket of the node. Defaults to CASTOR_OPS__ADMIN_SOCKET, or else
    /// /run/castor/admin.sock.
    #[arg(long, value_name = "PATH")]
    socket: Option<PathBuf>,
    /// Configuration file from which to read the socket path.
    #[arg(long, value_name = "FILE", conflicts_with = "socket")]
    config: Option<PathBuf>,
}

impl NodeArgs {
    /// The node with this socket, or with this configuration unless it is the default one.
    pub(super) fn new(socket: Option<PathBuf>, config: PathBuf) -> Self {
        let is_named = socket.is_none() && config != Path::new(config::DEFAULT_FILE);
        Self {
            socket,
            config: is_named.then_some(config),
        }
    }
}

/// A node that answers.
pub(super) struct Client {
    socket: PathBuf,
    runtime: tokio::runtime::Runtime,
}

/// The socket that was named, or that of the configuration that was named; else the one of the
/// environment, and at last the default, without reading any configuration.
fn socket(node: &NodeArgs, variable: Option<OsString>) -> Result<PathBuf, Failure> {
    if let Some(socket) = &node.socket {
        return Ok(socket.clone());
    }
    let Some(file) = &node.config else {
        let variable = variable.filter(|path| !path.is_empty());
        return Ok(variable.map_or_else(|| DEFAULT_ADMIN_SOCKET.into(), PathBuf::from));
    };
    let sources = Sources {
        file: Some(file.clone()),
        // Whoever asks may sit on a machine whose name is no node's.
        set: vec!["node.name=any".to_owned()],
        // The file of a container is complete only with its environment.
        ..match std::env::var_os(config::FILE_VARIABLE) {
            Some(own) if *file == own => Sources::with_environment(None, Vec::new()),
            _ => Sources::default(),
        }
    };
    let loaded = config::load(&sources).map_err(|error| Failure::Usage(error.to_string()))?;
    Ok(loaded.config.ops.admin_socket)
}

impl Client {
    pub(super) fn new(node: &NodeArgs) -> Result<Self, Failure> {
        let socket = socket(node, std::env::var_os(SOCKET_VARIABLE))?;
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()?;
        Ok(Self { socket, runtime })
    }

    /// Asks for something.
    pub(super) fn get(&self, path: &str) -> anyhow::Result<Value> {
        self.get_within(path, ANSWER_TIME)
    }

    /// Asks for something that must not take long.
    pub(super) fn get_within(&self, path: &str, limit: Duration) -> anyhow::Result<Value> {
        self.ask(Method::GET, path, String::new(), limit)
    }

    /// For other work of the same command.
    pub(super) fn runtime(&self) -> &tokio::runtime::Runtime {
        &self.runtime
    }

    /// Changes something, and says first which node is asked: the socket may be one that nobody named. `form` is what a form
    /// would send.
    pub(super) fn post(&self, path: &str, form: String) -> anyhow::Result<Value> {
        self.post_within(path, form, ANSWER_TIME)
    }

    /// The same for something that takes longer.
    pub(super) fn post_within(
        &self,
        path: &str,
        form: String,
        limit: Duration,
    ) -> anyhow::Result<Value> {
        self.name_node()?;
        self.ask(Method::POST, path, form, limit)
    }

    /// The same with JSON instead of a form.
    pub(super) fn post_json(&self, path: &str, value: &impl Serialize) -> anyhow::Result<Value> {
        self.name_node()?;
        self.send_json(path, value)
    }

    /// The same when the node was named before.
    pub(super) fn send_json(&self, path: &str, value: &impl Serialize) -> anyhow::Result<Value> {
        self.send_json_within(path, value, ANSWER_TIME)
    }

    /// The same for something that must not take long.
    pub(super) fn send_json_within(
        &self,
        path: &str,
        value: &impl Serialize,
        limit: Duration,
    ) -> anyhow::Result<Value> {
        let body = serde_json::to_string(value)?;
        self.ask_with(Method::POST, path, (JSON, body), limit)
    }

    /// Says which node is asked.
    pub(super) fn name_node(&self) -> anyhow::Result<()> {
        let status = self.get("/admin/v1/status")?;
        let BriefStatus { node, .. } = read_answer(&status)?;
        let node = node.as_deref().unwrap_or("a node");
        say(&format!("asking {node} at {}", self.socket.display()));
        Ok(())
    }

    fn ask(
        &self,
        method: Method,
        path: &str,
        form: String,
        limit: Duration,
    ) -> anyhow::Result<Value> {
        self.ask_with(method, path, (FORM, form), limit)
    }

    fn ask_with(
        &self,
        method: Method,
        path: &str,
        body: (&'static str, String),
        limit: Duration,
    ) -> anyhow::Result<Value> {
        let answer = self.exchange(method, path, body);
        self.runtime
            .block_on(async { tokio::time::timeout(limit, answer).await })
            .with_context(|| format!("{} does not answer", self.socket.display()))?
    }

    async fn exchange(
        &self,
        method: Method,
        path: &str,
        (kind, body): (&'static str, String),
    ) -> anyhow::Result<Value> {
        let stream = UnixStream::connect(&self.socket).await.with_context(|| {
            format!(
                "cannot reach a node at {}; is it running, and may you use the socket? Use \
                 --socket or --config to choose another",
                self.socket.display()
            )
        })?;
        let request = Request::builder()
            .method(method)
            .uri(path)
            .header(header::HOST, "castor")
            .header(header::CONTENT_TYPE, kind)
            .body(Full::new(Bytes::from(body)))?;
        let answered = send(stream, request, ANSWER_BYTES_MAX).await?;
        let (code, body) = (answered.status, answered.body);
        let answer: Value = serde_json::from_slice(&body).unwrap_or_default();
        if code != StatusCode::OK {
            let refused: ErrorAnswer = read_answer(&answer).unwrap_or_default();
            match refused.error {
                Some(says) => bail!("{says}"),
                None if code == StatusCode::NOT_FOUND => return Err(Older.into()),
                None => bail!("{code}: {}", String::from_utf8_lossy(&body).trim()),
            }
        }
        Ok(answer)
    }
}

/// Reads an answer, which `--json` shows as it came.
pub(super) fn read_answer<'a, T: Deserialize<'a>>(answer: &'a Value) -> anyhow::Result<T> {
    T::deserialize(answer)
        .context("that node runs another release: use the `castor` binary of that node")
}

/// The node is of a release before this command.
#[derive(Debug, thiserror::Error)]
#[error("that node's release does not know this command: ask a newer node")]
pub(super) struct Older;

/// Name and value pairs as a query or form.
pub(super) fn encode(pairs: &[(&str, Option<String>)]) -> String {
    let set = percent_encoding::NON_ALPHANUMERIC;
    let pairs = pairs.iter().filter_map(|(name, value)| {
        let value = percent_encoding::utf8_percent_encode(value.as_deref()?, set);
        Some(format!("{name}={value}"))
    });
    pairs.collect::<Vec<_>>().join("&")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_socket_is_found_without_a_configuration_and_the_environment_gives_way() {
        let none = NodeArgs {
            socket: None,
            config: None,
        };
        let variable = || Some(OsString::from("/env.sock"));
        let found = |node: &NodeArgs, variable| socket(node, variable).unwrap();
        assert_eq!(found(&none, None), PathBuf::from("/run/castor/admin.sock"));
        assert_eq!(found(&none, Some(OsString::new())), found(&none, None));
        assert_eq!(found(&none, variable()), PathBuf::from("/env.sock"));
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("castor.toml");
        // A name that no node may have, as a host can.
        std::fs::write(
            &file,
            "[node]\nname = \"A.B\"\n[ops]\nadmin_socket = \"/file.sock\"\n",
        )
        .unwrap();
        let config = NodeArgs {
            config: Some(file),
            ..none.clone()
        };
        assert_eq!(found(&config, variable()), PathBuf::from("/file.sock"));
        let option = NodeArgs {
            socket: Some("/option.sock".into()),
            ..none
        };
        assert_eq!(found(&option, variable()), PathBuf::from("/option.sock"));
    }

    #[test]
    fn the_default_socket_is_the_configurations() {
        let config = config::Config::defaults().unwrap();
        assert_eq!(config.ops.admin_socket, PathBuf::from(DEFAULT_ADMIN_SOCKET));
    }
}
