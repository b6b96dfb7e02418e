//! Runs many equal tasks at the same time, up to a limit.
//!
//! Promises: the first error ends all running tasks. Does not: keep an order.

use anyhow::Context;
use tokio::task::JoinSet;

/// Does `work` for each of `items`, at most this many at a time; returns the results in any order.
pub(crate) async fn try_map<I, T, F>(
    limit: usize,
    items: impl IntoIterator<Item = I>,
    work: impl Fn(I) -> F,
) -> anyhow::Result<Vec<T>>
where
    F: Future<Output = anyhow::Result<T>> + Send + 'static,
    T: Send + 'static,
{
    let mut running = JoinSet::new();
    let mut results = Vec::new();
    for item in items {
        if running.len() >= limit
            && let Some(result) = running.join_next().await
        {
            results.push(result.context("a worker ended")??);
        }
        running.spawn(work(item));
    }
    while let Some(result) = running.join_next().await {
        results.push(result.context("a worker ended")??);
    }
    Ok(results)
}
