//! Reads Prometheus's text format.

/// Sums the values of Prometheus sample lines.
pub fn sum<'a>(lines: impl Iterator<Item = &'a str>) -> f64 {
    lines.filter_map(|line| line.rsplit(' ').next()?.parse::<f64>().ok()).sum()
}
