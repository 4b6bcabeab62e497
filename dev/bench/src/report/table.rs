//! The result of a benchmark: each server's samples of each metric.

use quorate_e2e::binaries::Flavour;
use serde::{Deserialize, Serialize};

use super::plot::Plot;
use super::statistics::median;

/// Both servers, in the order of all tables.
pub const FLAVOURS: [Flavour; 2] = [Flavour::Upstream, Flavour::Quorate];
pub const ETCD: &str = "etcd";
pub const QUORATE: &str = "Quorate";
/// The column of figures that belong to neither server, such as those of a migration.
pub const RESULT: &str = "result";
/// The unit of a number of events or things.
pub const COUNT: &str = "";
/// The unit of a ratio.
pub const TIMES: &str = "×";
/// Medians that differ by at most this share of etcd's are level. Runs vary by about as much.
pub const NOISE: f64 = 0.1;

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Table {
    /// Describes the set-up, in Markdown.
    pub caption: String,
    pub rows: Vec<Row>,
    pub plot: Option<Plot>,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Row {
    /// The load or fault that neighbouring rows share. May be empty.
    pub group: String,
    pub what: String,
    pub unit: String,
    pub better: Better,
    /// A difference of at most this many units is noise, however large the ratio is.
    pub tolerance: f64,
    /// The name of each server, and its samples. All are finite.
    pub samples: Vec<(String, Vec<f64>)>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Better {
    Lower,
    Higher,
    /// The figure only describes the run.
    Neither,
}

/// What a row measures.
#[derive(Clone, Copy, Debug)]
pub struct Metric<'a> {
    pub what: &'a str,
    pub unit: &'a str,
    better: Better,
    tolerance: f64,
}

pub const fn lower<'a>(what: &'a str, unit: &'a str) -> Metric<'a> {
    Metric { what, unit, better: Better::Lower, tolerance: 0.0 }
}

pub const fn higher<'a>(what: &'a str, unit: &'a str) -> Metric<'a> {
    Metric { better: Better::Higher, ..lower(what, unit) }
}

pub const fn neutral<'a>(what: &'a str, unit: &'a str) -> Metric<'a> {
    Metric { better: Better::Neither, ..lower(what, unit) }
}

impl Metric<'_> {
    /// Sets [`Row::tolerance`]. The table's caption must state it.
    pub const fn tolerating(self, tolerance: f64) -> Self {
        Metric { tolerance, ..self }
    }
}

/// Returns the name of a server's column.
pub fn column(flavour: Flavour) -> &'static str {
    match flavour {
        Flavour::Upstream => ETCD,
        Flavour::Quorate => QUORATE,
    }
}

impl Table {
    pub fn new(caption: impl Into<String>) -> Table {
        Table { caption: caption.into(), ..Table::default() }
    }

    /// Adds a sample of each metric, and logs them to show progress.
    pub fn record<'a>(&mut self, group: &str, server: &str, figures: impl IntoIterator<Item = (Metric<'a>, f64)>) {
        let mut logged = Vec::new();
        for (metric, value) in figures {
            self.row(group, metric).extend(server, [value]);
            logged.extend(value.is_finite().then(|| format!("{} {value:.3} {}", metric.what, metric.unit)));
        }
        eprintln!("{}: {}", label(group, server), logged.join("; "));
    }

    /// Returns a row, which is added if it is new.
    pub fn row(&mut self, group: &str, metric: Metric) -> &mut Row {
        let known = self.rows.iter().position(|row| row.group == group && row.what == metric.what);
        let at = known.unwrap_or_else(|| self.add(Row { group: group.to_owned(), ..Row::new(metric) }));
        &mut self.rows[at]
    }

    /// Adds a row at the end of its group, and returns its index.
    pub fn add(&mut self, row: Row) -> usize {
        let at = self.rows.iter().rposition(|other| other.group == row.group).map_or(self.rows.len(), |last| last + 1);
        self.rows.insert(at, row);
        at
    }
}

impl Row {
    pub fn new(Metric { what, unit, better, tolerance }: Metric) -> Row {
        Row { group: String::new(), what: what.into(), unit: unit.into(), better, tolerance, samples: Vec::new() }
    }

    /// Adds samples. Skips those that aren't finite, such as a percentile of no requests.
    pub fn extend(&mut self, server: &str, values: impl IntoIterator<Item = f64>) {
        for value in values.into_iter().filter(|value| value.is_finite()) {
            match self.samples.iter_mut().find(|(name, _)| name == server) {
                Some((_, samples)) => samples.push(value),
                None => self.samples.push((server.to_owned(), vec![value])),
            }
        }
    }

    pub fn samples(&self, server: &str) -> &[f64] {
        self.samples.iter().find(|(name, _)| name == server).map_or(&[], |(_, samples)| samples)
    }

    /// Returns NaN for a server without samples.
    pub fn median(&self, server: &str) -> f64 {
        median(self.samples(server).to_vec())
    }

    /// Returns Quorate's median divided by the server's, unless that is meaningless.
    pub fn ratio_to(&self, server: &str) -> Option<f64> {
        let (ours, theirs) = (self.median(QUORATE), self.median(server));
        (ours >= 0.0 && theirs > 0.0).then(|| ours / theirs)
    }

    /// Returns whether one of etcd and Quorate could win.
    pub fn is_compared(&self) -> bool {
        self.better != Better::Neither && [ETCD, QUORATE].iter().all(|server| !self.samples(server).is_empty())
    }

    /// Returns whether etcd's median is better by more than noise. The spreads don't count: one outlier of etcd would
    /// hide a loss.
    pub fn etcd_wins(&self) -> bool {
        let (ours, theirs) = (self.median(QUORATE), self.median(ETCD));
        let lead = if self.better == Better::Higher { theirs - ours } else { ours - theirs };
        self.is_compared() && lead > (NOISE * theirs.abs()).max(self.tolerance)
    }
}

/// Prefixes `name` with its group, if it has one.
pub fn label(group: &str, name: &str) -> String {
    if group.is_empty() { name.to_owned() } else { format!("{group}: {name}") }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn row(metric: Metric, etcd: &[f64], quorate: &[f64]) -> Row {
        let mut row = Row::new(metric);
        row.extend(ETCD, etcd.iter().copied());
        row.extend(QUORATE, quorate.iter().copied());
        row
    }

    #[test]
    fn etcd_wins_only_by_more_than_noise() {
        let (time, rate) = (lower("a start", "ms"), higher("puts", "/s"));
        for (metric, etcd, quorate, expected) in [
            (time, 100.0, 109.0, false),
            (time, 100.0, 111.0, true),
            (time, 100.0, 50.0, false),
            (time, 0.0, 1.0, true),
            (time, 0.0, 0.0, false),
            (time, -100.0, -101.0, false),
            (rate, 100.0, 91.0, false),
            (rate, 100.0, 89.0, true),
            (rate, 100.0, 200.0, false),
            (time.tolerating(20.0), 5.0, 24.0, false),
            (time.tolerating(20.0), 5.0, 26.0, true),
            (neutral("requests", COUNT), 1.0, 9.0, false),
        ] {
            assert_eq!(row(metric, &[etcd], &[quorate]).etcd_wins(), expected, "{metric:?}: {etcd}, {quorate}");
        }
    }

    #[test]
    fn outlier_of_etcd_does_not_hide_its_win() {
        assert!(row(lower("a gap", "ms"), &[10.0, 11.0, 500.0], &[20.0, 21.0, 22.0]).etcd_wins());
    }

    #[test]
    fn server_without_finite_samples_is_not_compared() {
        let row = row(lower("p99", "ms"), &[1.0], &[f64::NAN, f64::INFINITY]);
        assert_eq!((row.is_compared(), row.etcd_wins(), row.ratio_to(ETCD)), (false, false, None));
    }

    #[test]
    fn samples_join_their_row_and_rows_their_group() {
        let mut table = Table::default();
        for (group, what) in [("puts", "p50"), ("reads", "p50"), ("puts", "p99"), ("puts", "p50")] {
            table.record(group, ETCD, [(lower(what, "ms"), 1.0)]);
        }
        let rows: Vec<_> =
            table.rows.iter().map(|row| (label(&row.group, &row.what), row.samples(ETCD).len())).collect();
        assert_eq!(rows, [("puts: p50".into(), 2), ("puts: p99".into(), 1), ("reads: p50".into(), 1)]);
    }
}
