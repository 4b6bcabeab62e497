//! Parses and formats Kubernetes storage quantities.

use k8s_openapi::apimachinery::pkg::api::resource::Quantity;

const SUFFIXES: [(&str, f64); 11] = [
    ("Ki", 1024.0),
    ("Mi", 1_048_576.0),
    ("Gi", 1_073_741_824.0),
    ("Ti", 1_099_511_627_776.0),
    ("Pi", 1_125_899_906_842_624.0),
    ("k", 1e3),
    ("M", 1e6),
    ("G", 1e9),
    ("T", 1e12),
    ("P", 1e15),
    ("", 1.0),
];

/// Returns the size in bytes, or `None` if the quantity is invalid.
pub fn bytes(quantity: &Quantity) -> Option<f64> {
    let (number, unit) = SUFFIXES.iter().find_map(|(suffix, unit)| Some((quantity.0.strip_suffix(suffix)?, unit)))?;
    let number: f64 = number.parse().ok()?;
    (number.is_finite() && number >= 0.0).then_some(number * unit)
}

/// Rounds up to whole MiB, written in GiB if that is exact.
pub fn from_bytes(bytes: f64) -> Quantity {
    let mib = (bytes / 1_048_576.0).ceil();
    let gib = mib / 1024.0;
    Quantity(if gib.fract() > 0.0 { format!("{mib:.0}Mi") } else { format!("{gib:.0}Gi") })
}

/// Returns the largest valid quantity, the last one in a tie.
pub fn largest(sizes: impl IntoIterator<Item = Quantity>) -> Option<Quantity> {
    let known = sizes.into_iter().filter_map(|size| Some((bytes(&size)?, size)));
    known.max_by(|(one, _), (other, _)| one.total_cmp(other)).map(|(_, size)| size)
}

/// Formats a size for display, such as `1.5Gi`.
pub fn format_bytes(bytes: i64) -> String {
    let units = [("Pi", 1_i64 << 50), ("Ti", 1 << 40), ("Gi", 1 << 30), ("Mi", 1 << 20), ("Ki", 1 << 10)];
    let unit = units.into_iter().find(|(_, size)| bytes >= *size);
    unit.map_or_else(|| bytes.to_string(), |(name, size)| format!("{:.1}{name}", bytes as f64 / size as f64))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quantities_round_up_to_mib_and_compare_by_bytes() {
        for (bytes, text) in [(1.0, "1Mi"), (1.5 * 1_073_741_824.0, "1536Mi"), (12.0 * 1_073_741_824.0, "12Gi")] {
            assert_eq!(from_bytes(bytes).0, text);
        }
        let sizes = ["900Mi", "1G", "x"].map(|size| Quantity(size.to_owned()));
        assert_eq!(largest(sizes), Some(Quantity("1G".to_owned())));
        assert_eq!(largest(None), None);
    }
}
