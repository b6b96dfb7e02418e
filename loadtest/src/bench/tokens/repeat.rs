//! Sends one request again and again, as fast as a server answers.

use std::io::Write as _;

use anyhow::ensure;
use tokio::task::JoinSet;

use crate::bench::load::target::path_of;
use crate::http::{Client, HttpRequest};

const CONNECTIONS: u64 = 32;
/// Requests in all. The kernel counts processor time in hundredths of a second, so a few would count as nothing.
pub(super) const REPEATS: u64 = CONNECTIONS * 400;

/// Sends `call` [`REPEATS`] times.
///
/// # Errors
/// When an answer is missing, or does not contain the text `right`.
pub(super) async fn repeat(
    client: &Client,
    call: &HttpRequest,
    right: &'static str,
) -> anyhow::Result<()> {
    let mut connections = JoinSet::new();
    for _ in 0..CONNECTIONS {
        let mut lean = client.lean(&call.url)?;
        let request = bytes_of(call, &lean.authority())?;
        connections.spawn(async move {
            for _ in 0..REPEATS / CONNECTIONS {
                let reply = lean.exchange(&request).await?;
                let is_right = String::from_utf8_lossy(reply.body).contains(right);
                ensure!(is_right, "status {} without {right}", reply.status);
            }
            Ok(())
        });
    }
    connections.join_all().await.into_iter().collect()
}

fn bytes_of(call: &HttpRequest, host: &str) -> anyhow::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    let (method, path) = (&call.method, path_of(&call.url));
    write!(bytes, "{method} {path} HTTP/1.1\r\nHost: {host}\r\n")?;
    for (name, value) in &call.headers {
        write!(bytes, "{name}: {}\r\n", value.to_str()?)?;
    }
    write!(bytes, "Content-Length: {}\r\n\r\n", call.body.len())?;
    bytes.extend_from_slice(&call.body);
    Ok(bytes)
}
