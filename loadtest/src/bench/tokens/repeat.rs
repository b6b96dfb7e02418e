//! Repeats one request as fast as the server responds.

use std::io::Write as _;

use anyhow::ensure;
use tokio::task::JoinSet;

use crate::bench::load::target::context_path;
use crate::http::{HttpClient, HttpRequest};

const CONNECTIONS: u64 = 32;
/// The kernel reports CPU time in units of 10 ms, so a measurement needs many requests.
pub(super) const REPEATS: u64 = CONNECTIONS * 400;

/// Sends `call` [`REPEATS`] times.
///
/// # Errors
/// Fails if a response is missing or does not contain `expected`.
pub(super) async fn repeat(
    client: &HttpClient,
    call: &HttpRequest,
    expected: &'static str,
) -> anyhow::Result<()> {
    let mut connections = JoinSet::new();
    for _ in 0..CONNECTIONS {
        let mut connection = client.raw_connection(&call.url)?;
        let request = serialize_request(call, &connection.authority())?;
        connections.spawn(async move {
            for _ in 0..REPEATS / CONNECTIONS {
                let reply = connection.exchange(&request).await?;
                let is_correct = String::from_utf8_lossy(reply.body).contains(expected);
                ensure!(is_correct, "status {} without {expected}", reply.status);
            }
            Ok(())
        });
    }
    connections.join_all().await.into_iter().collect()
}

fn serialize_request(request: &HttpRequest, host: &str) -> anyhow::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    let (method, path) = (&request.method, context_path(&request.url));
    write!(bytes, "{method} {path} HTTP/1.1\r\nHost: {host}\r\n")?;
    for (name, value) in &request.headers {
        write!(bytes, "{name}: {}\r\n", value.to_str()?)?;
    }
    write!(bytes, "Content-Length: {}\r\n\r\n", request.body.len())?;
    bytes.extend_from_slice(&request.body);
    Ok(bytes)
}
