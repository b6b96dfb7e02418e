//! Creates synthetic sessions through the first node's admin socket, as `castor demo --fill` does.

use std::time::Duration;

use anyhow::{Context, bail};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::UnixStream;

use super::TestSite;
use super::files::node_name;
use crate::stop::StopSignal;

const BATCH_SIZE: u64 = 2_000;
const BATCH_TIMEOUT: Duration = Duration::from_secs(60);
const MAX_RESPONSE_BYTES: u64 = 4_096;

impl TestSite<'_> {
    /// Allows the first node to create synthetic sessions from its next start on. This requires a
    /// demo marker file.
    ///
    /// # Errors
    /// Fails if the marker cannot be written.
    pub fn allow_synthetic_sessions(&mut self) -> anyhow::Result<()> {
        let marker = self.path("demo.json");
        std::fs::write(&marker, r#"{"version": 1, "nodes": []}"#).context(marker)?;
        let setting = format!("node.demo_folder={}", self.path(""));
        self.node(0)?.settings.push(setting);
        Ok(())
    }

    /// Creates `count` sessions.
    ///
    /// # Errors
    /// Fails if the node refuses or does not respond.
    pub async fn create_synthetic_sessions(
        &self,
        count: u64,
        stop: &StopSignal,
    ) -> anyhow::Result<()> {
        let socket = self.path(&format!("{}/admin.sock", node_name(0)));
        let mut from = 0;
        while from < count && !stop.is_set() {
            let batch = BATCH_SIZE.min(count - from);
            let response =
                tokio::time::timeout(BATCH_TIMEOUT, request_batch(&socket, from, batch)).await;
            let response = response.context("the first node makes no sessions")??;
            if !response.starts_with("HTTP/1.1 200") {
                bail!("the first node makes no sessions: {response}");
            }
            from += batch;
        }
        Ok(())
    }
}

async fn request_batch(socket: &str, from: u64, count: u64) -> std::io::Result<String> {
    let body = format!("from={from}&count={count}");
    let request = format!(
        "POST /admin/v1/demo/fill HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\
         Content-Type: application/x-www-form-urlencoded\r\nContent-Length: {}\r\n\r\n{body}",
        body.len()
    );
    let mut stream = UnixStream::connect(socket).await?;
    stream.write_all(request.as_bytes()).await?;
    let mut response = String::new();
    stream
        .take(MAX_RESPONSE_BYTES)
        .read_to_string(&mut response)
        .await?;
    Ok(response)
}
