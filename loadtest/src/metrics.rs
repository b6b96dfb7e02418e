//! Reads numbers from a Prometheus page.
//!
//! Promises: leaves out values that are not numbers. Does not: know what a metric means.

/// The values of the lines that begin with `name`, including labels or a space, and contain
/// `label`.
pub(crate) fn values(page: &str, name: &str, label: &str) -> impl Iterator<Item = f64> {
    let lines = page.lines();
    let matching = lines.filter(move |line| line.starts_with(name) && line.contains(label));
    matching.filter_map(|line| line.rsplit(' ').next()?.parse().ok())
}
