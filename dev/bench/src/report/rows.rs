//! A table that compares etcd and Quorate, with a row per metric.

use std::fmt::Write as _;

use quorate_e2e::binaries::Flavour;

use crate::report::statistics::median;

/// Both servers, in the order of all tables.
pub const FLAVOURS: [Flavour; 2] = [Flavour::Upstream, Flavour::Quorate];

/// A metric with its samples from etcd and Quorate.
#[derive(Clone, Debug, PartialEq)]
pub struct Row {
    pub what: &'static str,
    pub unit: &'static str,
    pub upstream: Vec<f64>,
    pub quorate: Vec<f64>,
}

impl Row {
    pub fn new(what: &'static str, unit: &'static str) -> Row {
        Row { what, unit, upstream: Vec::new(), quorate: Vec::new() }
    }

    pub fn push(&mut self, flavour: Flavour, value: f64) {
        match flavour {
            Flavour::Upstream => self.upstream.push(value),
            Flavour::Quorate => self.quorate.push(value),
        }
    }

    /// Returns the medians in the order of [`FLAVOURS`].
    pub fn medians(&self) -> [f64; 2] {
        [&self.upstream, &self.quorate].map(|values| median(values.clone()))
    }
}

/// Formats the medians of all rows, and their ratio.
pub fn table(rows: &[Row]) -> String {
    let mut text =
        String::from("| what | unit | upstream | quorate | quorate / upstream |\n|---|---|---:|---:|---:|\n");
    for row in rows {
        let [upstream, quorate] = row.medians();
        let ratio = quorate / upstream;
        // Writing to a `String` can't fail.
        let _ = writeln!(text, "| {} | {} | {upstream:.2} | {quorate:.2} | {ratio:.4} |", row.what, row.unit);
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn row_shows_medians_and_their_ratio() {
        let mut row = Row::new("a start", "s");
        [4.0, 8.0, 2.0].into_iter().for_each(|value| row.push(Flavour::Upstream, value));
        row.push(Flavour::Quorate, 1.0);
        assert!(table(&[row]).ends_with("|\n| a start | s | 4.00 | 1.00 | 0.2500 |\n"));
    }
}
