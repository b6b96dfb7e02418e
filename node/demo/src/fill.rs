//! `--fill N`: makes one node create synthetic sessions through the normal code path.
//!
//! The sessions are created in batches, which keeps each request short and allows progress reports.
//! No browser has a cookie for them.

use std::time::Duration;

use anyhow::{Context as _, bail};
use bytes::Bytes;
use http::{HeaderMap, HeaderValue, Method, header};

use super::files::NodeFiles;
use super::http_client::{DemoClient, RequestTarget};
use super::output;
use castor_util::formatting::pluralize;

/// About one or two seconds of work.
const BATCH_SIZE: u64 = 2_000;
const BATCH_TIMEOUT: Duration = Duration::from_secs(60);
/// The number of batches between progress lines.
const PROGRESS_INTERVAL: u64 = 25;

/// Creates `count` sessions on the first node.
///
/// # Errors
/// Fails with the node's message if it refuses.
pub(super) async fn run(
    client: &DemoClient,
    nodes: &[NodeFiles],
    count: u64,
) -> anyhow::Result<()> {
    let node = nodes.first().context("no node to create sessions on")?;
    let target = RequestTarget::Socket(node.admin_socket.clone(), "/admin/v1/demo/fill".to_owned());
    output::note(&format!(
        "Creating {} on {} ...",
        pluralize(count, "session", "sessions"),
        node.state.name
    ));
    let mut from = 0;
    while from < count {
        let batch = BATCH_SIZE.min(count - from);
        let body = format!("from={from}&count={batch}");
        let content_type = HeaderValue::from_static("application/x-www-form-urlencoded");
        let headers = HeaderMap::from_iter([(header::CONTENT_TYPE, content_type)]);
        let response = client
            .call(
                Method::POST,
                &target,
                headers,
                Bytes::from(body),
                BATCH_TIMEOUT,
            )
            .await
            .context("--fill")?;
        if response.status != 200 {
            bail!("--fill: {}", String::from_utf8_lossy(&response.body).trim());
        }
        from += batch;
        if (from / BATCH_SIZE).is_multiple_of(PROGRESS_INTERVAL) || from == count {
            output::note(&format!("  {from} of {count}"));
        }
    }
    Ok(())
}
