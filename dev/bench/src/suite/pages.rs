//! Generates the figures of the manual and of the README from the stored results.

use std::path::Path;

use quorate_e2e::Error;

use super::entries::{ENTRIES, Entry};
use super::identity::Identity;
use super::regions;
use super::store::Record;
use crate::driver::workload::{LINEARIZABLE_RANGES, PUTS_TO_LEADER};
use crate::report::markdown::{self, paragraph};
use crate::report::publish::read;
use crate::report::table::{ETCD, QUORATE, Row, label};

pub const PAGE: &str = "docs/reference/benchmarks.md";
const README: &str = "README.md";
const PLOT: &str = "docs/images/growth.svg";

/// Rows of one load that the summary and the README repeat.
struct Headline {
    title: &'static str,
    entry: &'static str,
    group: &'static str,
    metrics: &'static [&'static str],
}

const KUBERNETES_METRICS: [&str; 4] = ["CPU time", "memory", "anonymous memory", "write p99"];
const MEMORY: &str = "Memory is resident memory. etcd's includes its mapped database, which the kernel can reclaim, and \
    Quorate's doesn't include its page cache. Anonymous memory includes neither.";

const HEADLINES: [Headline; 9] = [
    headline("Kubernetes with 5,000 nodes", "kubernetes", "steady state", &KUBERNETES_METRICS),
    headline("One client's puts", "one-by-one", "one client's put", &["CPU time", "p50"]),
    headline("200 puts/s to all members", "one-by-one", "200 puts/s of 2 KiB", &["CPU time", "p50"]),
    headline("200 linearizable reads/s", "one-by-one", "200 linearizable reads/s", &["CPU time", "p50"]),
    headline("Idle", "one-by-one", "idle", &["CPU time"]),
    headline("Puts of 1,000 clients", "side-by-side", PUTS_TO_LEADER.name, &["throughput"]),
    headline("Linearizable reads of 1,000 clients", "side-by-side", LINEARIZABLE_RANGES.name, &["throughput"]),
    headline("Failover after `kill -9`", "failover", "`kill -9`, election timeout 1000 ms", &["write downtime"]),
    headline("Failover after SIGTERM", "failover", "SIGTERM, election timeout 1000 ms", &["write downtime"]),
];

const fn headline(
    title: &'static str,
    entry: &'static str,
    group: &'static str,
    metrics: &'static [&'static str],
) -> Headline {
    Headline { title, entry, group, metrics }
}

/// Results that share an identity.
pub struct Results<'a> {
    pub identity: &'a Identity,
    pub records: &'a [(Entry, Record)],
}

impl Results<'_> {
    /// Returns the path in `checkout` and the new content of each generated file. No earlier figure remains in a
    /// region, not even in one without a result.
    pub fn files(&self, checkout: &Path) -> Result<Vec<(&'static str, String)>, Error> {
        let mut page = read(&checkout.join(PAGE))?;
        page = regions::replace(&page, "summary", &self.summary(&page)?)?;
        for entry in &ENTRIES {
            page = regions::replace(&page, entry.name, &self.section(entry))?;
        }
        let readme = regions::replace(&read(&checkout.join(README))?, "benchmarks", &self.readme()?)?;
        let plot = self.get("growth").and_then(|record| record.tables.first()?.plot.as_ref());
        Ok([(PAGE, page), (README, readme)].into_iter().chain(plot.map(|plot| (PLOT, plot.svg()))).collect())
    }

    fn get(&self, name: &str) -> Option<&Record> {
        self.records.iter().find(|(entry, _)| entry.name == name).map(|(_, record)| record)
    }

    fn rows(&self) -> impl Iterator<Item = (&Entry, &Row)> {
        let tables = self.records.iter().flat_map(|(entry, record)| record.tables.iter().map(move |one| (entry, one)));
        tables.flat_map(|(entry, table)| table.rows.iter().map(move |row| (entry, row)))
    }

    fn section(&self, entry: &Entry) -> String {
        match self.get(entry.name) {
            Some(record) => format!("`{}`\n\n{}", record.command, markdown::tables(&record.tables)),
            None => paragraph(&format!(
                "`{}` isn't measured for this build. `make bench BENCH=all ARGS=\"--only {0}\"` adds it, in about {} \
                 min.",
                entry.name, entry.minutes
            )),
        }
    }

    fn summary(&self, page: &str) -> Result<String, Error> {
        let mut headlines = Vec::new();
        for headline in &HEADLINES {
            let rows = self.headline_rows(headline)?.into_iter();
            headlines.extend(rows.map(|row| Row { group: headline.title.into(), ..with_both_servers(row) }));
        }
        let mut losses = Vec::new();
        for (entry, row) in self.rows().filter(|(_, row)| row.etcd_wins()) {
            let (group, what) = (regions::link(page, entry.name)?, label(&row.group, &row.what));
            losses.push(Row { group, what, ..with_both_servers(row) });
        }
        let setup = format!(
            "{} Members, clients and Kubernetes share the cores and one disk. Outside pods, both servers run with \
             `GOMAXPROCS={}`; for a single benchmark, set `QUORATE_E2E_THREADS={1}`. With more threads than cores, a \
             lightly loaded etcd needs more CPU time than with its default. {MEMORY}",
            self.setup(),
            self.identity.threads
        );
        let mut text = format!("{}\n{}\n## Summary\n\n", paragraph(&setup), markdown::legend());
        text += &format!("{}\n## Where etcd wins\n\n{}.\n", markdown::rows(&headlines), self.score("etcd wins"));
        if !losses.is_empty() {
            text += &format!("\n{}", markdown::rows(&losses));
        }
        Ok(text)
    }

    fn readme(&self) -> Result<String, Error> {
        let score = self.score(&format!("[etcd wins]({PAGE}#where-etcd-wins)"));
        let mut text = paragraph(&format!(
            "{} Both run with `GOMAXPROCS={}`. {MEMORY} {score}.",
            self.setup(),
            self.identity.threads
        ));
        text += &format!("\n| [Benchmark]({PAGE}) | Quorate / etcd |\n|---|---|\n");
        for headline in &HEADLINES {
            let cell = |row: &Row| {
                let mark = if row.etcd_wins() { format!(" ({})", markdown::ETCD_WINS) } else { String::new() };
                format!("{} {}{mark}", markdown::ratio(row, ETCD), row.what)
            };
            let cells: Vec<String> = self.headline_rows(headline)?.into_iter().map(cell).collect();
            if !cells.is_empty() {
                text += &format!("| {} | {} |\n", headline.title, cells.join(", "));
            }
        }
        Ok(text)
    }

    /// Returns no rows if the benchmark has no result yet.
    fn headline_rows(&self, Headline { title, entry, group, metrics }: &Headline) -> Result<Vec<&Row>, Error> {
        let find = |what: &&str| {
            let found = self.rows().find(|(of, row)| of.name == *entry && row.group == *group && row.what == *what);
            found.map(|(_, row)| row).ok_or_else(|| Error::Unexpected {
                what: format!("the summary of {title:?}"),
                detail: format!("the result of {entry} has no row {:?}", label(group, what)),
            })
        };
        metrics.iter().filter(|_| self.get(entry).is_some()).map(find).collect()
    }

    /// Returns a sentence on the release, the machine and the date.
    fn setup(&self) -> String {
        let Identity { quorate_version, etcd_version, cpu, cores, memory_gib, .. } = self.identity;
        let dates = || self.records.iter().map(|(_, record)| record.date.as_str());
        let when = match dates().min().zip(dates().max()) {
            Some((first, last)) if first == last => format!(" on {first}"),
            Some((first, last)) => format!(" from {first} to {last}"),
            None => String::new(),
        };
        format!(
            "Quorate {quorate_version}, built with profile-guided optimisation like a release, was compared with etcd \
             {etcd_version}{when}, on one machine with {cores} cores ({cpu}) and {memory_gib} GiB of memory."
        )
    }

    fn score(&self, etcd_wins: &str) -> String {
        let count = |predicate: fn(&Row) -> bool| self.rows().filter(|(_, row)| predicate(row)).count();
        format!(
            "Of the {} compared figures, {etcd_wins} {}, and Quorate wins or is level in the others",
            count(Row::is_compared),
            count(Row::etcd_wins)
        )
    }
}

/// Returns the row without the samples of other servers, such as the floor.
fn with_both_servers(row: &Row) -> Row {
    let mut row = row.clone();
    row.samples.retain(|(server, _)| [ETCD, QUORATE].contains(&server.as_str()));
    row
}

#[cfg(test)]
pub(super) mod tests {
    use quorate_e2e::binaries::repository;

    use super::*;
    use crate::report::publish::write;
    use crate::report::table::{Table, lower};
    use crate::suite::entries::Size;

    /// Returns a result that has only the rows that the summary needs.
    pub fn headline_tables(entry: &Entry) -> Vec<Table> {
        let mut table = Table::default();
        for Headline { group, metrics, .. } in HEADLINES.iter().filter(|headline| headline.entry == entry.name) {
            table.record(group, ETCD, metrics.iter().map(|what| (lower(what, "s"), 1.0)));
        }
        vec![table]
    }

    fn failover(signals: &[(&str, f64)]) -> [(Entry, Record); 1] {
        let entry = ENTRIES.into_iter().find(|entry| entry.name == "failover").unwrap();
        let mut table = Table::new("Three members.");
        for (signal, millis) in signals {
            let group = format!("{signal}, election timeout 1000 ms");
            table.record(&group, ETCD, [(lower("write downtime", "ms"), 100.0)]);
            table.record(&group, QUORATE, [(lower("write downtime", "ms"), *millis)]);
        }
        let (identity, command, date) = (Identity::default(), entry.command(Size::Full), "2031-02-03".into());
        [(entry, Record { identity, command, date, seconds: 1, tables: vec![table] })]
    }

    fn files(records: &[(Entry, Record)], checkout: &Path) -> Result<Vec<(&'static str, String)>, Error> {
        Results { identity: &Identity { cores: 96, ..Identity::default() }, records }.files(checkout)
    }

    #[test]
    fn page_and_readme_show_setup_ratios_and_wins_of_etcd() {
        let files = files(&failover(&[("`kill -9`", 19.0), ("SIGTERM", 150.0)]), &repository()).unwrap();
        let [(PAGE, page), (README, readme)] = files.as_slice() else { panic!("{files:?}") };
        for expected in [
            "2031-02-03",
            "96 cores",
            "| Failover after `kill -9` | write downtime | ms | 100 | 19 | 0.19× |\n",
            "Of the 2 compared figures, etcd wins 1,",
            "| [Leader failover](#leader-failover) | SIGTERM, election timeout 1000 ms: write downtime | ms | 100 |",
            "<!-- failover -->\n`make bench BENCH=failover ARGS=",
            "<!-- soak -->\n`soak` isn't measured",
        ] {
            assert!(page.contains(expected), "{expected} in {page}");
        }
        assert!(readme.contains("| Failover after SIGTERM | 1.5× write downtime (**etcd wins**) |\n"), "{readme}");
    }

    #[test]
    fn second_generation_changes_nothing() {
        let (records, copy) = (failover(&[("`kill -9`", 19.0), ("SIGTERM", 150.0)]), tempfile::tempdir().unwrap());
        let first = files(&records, &repository()).unwrap();
        first.iter().for_each(|(path, text)| write(&copy.path().join(path), text).unwrap());
        assert_eq!(files(&records, copy.path()).unwrap(), first);
    }

    #[test]
    fn result_without_headline_row_is_rejected() {
        assert!(files(&failover(&[("SIGTERM", 150.0)]), &repository()).is_err());
    }

    #[test]
    fn headlines_need_no_extras() {
        let is_required = |name| ENTRIES.iter().any(|entry| entry.name == name && !entry.is_extra);
        assert!(HEADLINES.iter().all(|headline| is_required(headline.entry)));
    }
}
