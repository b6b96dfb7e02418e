//! Extracts values from Prometheus text output.

/// Returns the numeric values of the lines that start with `name` and contain `label`. `name`
/// should include the following brace or space.
pub(crate) fn values(page: &str, name: &str, label: &str) -> impl Iterator<Item = f64> {
    let lines = page.lines();
    let matching = lines.filter(move |line| line.starts_with(name) && line.contains(label));
    matching.filter_map(|line| line.rsplit(' ').next()?.parse().ok())
}
