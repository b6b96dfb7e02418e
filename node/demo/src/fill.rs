//! `--fill N`: synthetic sessions, made by one node through the ordinary create path.
//!
//! Promises: in steps, so that progress shows and each request is short. Does not: sign anybody in;
//! nobody holds a cookie for these sessions.

use std::time::Duration;

use anyhow::{Context as _, bail};
use bytes::Bytes;
use http::{HeaderMap, HeaderValue, Method, header};

use super::files::NodeFiles;
use super::http_client::{DemoClient, RequestTarget};
use super::output;
use castor_util::formatting::pluralize;

/// Sessions for each request: a second or two of work.
const BATCH_SIZE: u64 = 2_000;
const BATCH_TIMEOUT: Duration = Duration::from_secs(60);
/// Steps between two lines of progress.
const PROGRESS_INTERVAL: u64 = 25;

/// Makes `count` sessions on the first node.
///
/// # Errors
/// When the node refuses, with its reason.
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
