//! Runs tasks with bounded concurrency.

use anyhow::Context;
use tokio::task::JoinSet;

/// Runs `work` on each item, at most `limit` at a time, and returns the results in completion
/// order. The first error aborts the remaining tasks.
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
