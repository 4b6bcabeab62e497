//! Formats tables as Markdown. No other code formats a figure for readers.

use super::statistics::{median, percentile};
use super::table::{Better, COUNT, ETCD, NOISE, QUORATE, Row, Table};

/// The mark of a row in which etcd is better.
pub const ETCD_WINS: &str = "**etcd wins**";
const HIGHER_IS_BETTER: &str = "↑";
const MISSING: &str = "-";
const LINE_CHARS: usize = 120;

/// Explains how to read any table.
pub fn legend() -> String {
    paragraph(&format!(
        "A cell has the median of its samples, and in parentheses the lowest and the highest if they differ, all with \
         two significant digits. A ratio divides the unrounded medians. Lower is better, except in rows with \
         {HIGHER_IS_BETTER}. {ETCD_WINS} marks each row where the medians differ in etcd's favour by more than {:.0} % \
         of etcd's. Smaller differences count as noise.",
        NOISE * 100.0
    ))
}

/// Formats each table below its caption.
pub fn tables(tables: &[Table]) -> String {
    let format = |table: &Table| match table.caption.as_str() {
        "" => rows(&table.rows),
        caption => format!("{}\n{}", paragraph(caption), rows(&table.rows)),
    };
    tables.iter().map(format).collect::<Vec<_>>().join("\n")
}

/// Formats a table with a column for each server, and one for Quorate's ratio to each other server.
pub fn rows(rows: &[Row]) -> String {
    let rows: Vec<&Row> = rows.iter().filter(|row| !row.samples.is_empty()).collect();
    let columns = columns(&rows);
    let has_groups = rows.iter().any(|row| !row.group.is_empty());
    let line = |group: &str, what: &str, unit: &str, figures: Vec<String>| {
        let group = if has_groups { format!("| {group} ") } else { String::new() };
        format!("{group}| {what} | {unit} | {} |\n", figures.join(" | ")).replace("|  |", "| |")
    };
    let mut text = line("", "measurement", "unit", columns.iter().map(Column::title).collect());
    text += &format!("|{}{}\n", "---|".repeat(2 + usize::from(has_groups)), "---:|".repeat(columns.len()));
    let mut previous = "";
    for row in rows {
        let group = if row.group == previous { "" } else { &row.group };
        let arrow = if row.better == Better::Higher { HIGHER_IS_BETTER } else { "" };
        let unit = format!("{} {arrow}", row.unit);
        text += &line(group, &row.what, unit.trim(), columns.iter().map(|column| column.cell(row)).collect());
        previous = &row.group;
    }
    text
}

enum Column<'a> {
    Samples(&'a str),
    RatioTo(&'a str),
}

fn columns<'a>(rows: &[&'a Row]) -> Vec<Column<'a>> {
    let mut servers = Vec::new();
    for (server, _) in rows.iter().flat_map(|row| &row.samples) {
        if !servers.contains(&server.as_str()) {
            servers.push(server.as_str());
        }
    }
    servers.sort_by_key(|server| (*server != ETCD, *server != QUORATE));
    let mut columns = Vec::new();
    for &server in &servers {
        columns.push(Column::Samples(server));
        let other = if server == QUORATE { ETCD } else { server };
        if server != ETCD && servers.contains(&QUORATE) && servers.contains(&other) {
            columns.push(Column::RatioTo(other));
        }
    }
    columns
}

impl Column<'_> {
    fn title(&self) -> String {
        match self {
            Column::Samples(server) => (*server).to_owned(),
            Column::RatioTo(server) => format!("{QUORATE} / {server}"),
        }
    }

    fn cell(&self, row: &Row) -> String {
        match *self {
            Column::Samples(server) => spread(row.samples(server), row.unit == COUNT),
            Column::RatioTo(ETCD) if row.etcd_wins() => format!("{ETCD_WINS} {}", ratio(row, ETCD)),
            Column::RatioTo(_) if row.better == Better::Neither => MISSING.to_owned(),
            Column::RatioTo(server) => ratio(row, server),
        }
    }
}

/// Formats Quorate's ratio to a server.
pub fn ratio(row: &Row, server: &str) -> String {
    row.ratio_to(server).map_or(MISSING.to_owned(), |ratio| format!("{}×", two_digits(ratio)))
}

fn spread(samples: &[f64], is_count: bool) -> String {
    if samples.is_empty() {
        return MISSING.to_owned();
    }
    let [median, min, max] =
        [median(samples.to_vec()), percentile(samples, 0), percentile(samples, 100)].map(|value| {
            let text = two_digits(value);
            text.strip_suffix(".0").filter(|_| is_count).unwrap_or(&text).to_owned()
        });
    if min == max { median } else { format!("{median} ({min}–{max})") }
}

/// Rounds a finite number to two significant digits.
fn two_digits(value: f64) -> String {
    if value == 0.0 {
        return "0".to_owned();
    }
    // The exponent must be that of the rounded number: 9.96 becomes 10, not 10.0.
    let scientific = format!("{:.1e}", value.abs());
    let exponent: i32 = scientific.split_once('e').and_then(|(_, exponent)| exponent.parse().ok()).unwrap_or(0);
    let rounded: f64 = scientific.parse().unwrap_or(value);
    let sign = if value < 0.0 { "−" } else { "" };
    match usize::try_from(1 - exponent) {
        Ok(decimals) => format!("{sign}{rounded:.decimals$}"),
        Err(_) => format!("{sign}{}", thousands(rounded as u64)),
    }
}

/// Formats a whole number with a comma between its thousands.
pub fn thousands(number: u64) -> String {
    if number < 1000 { number.to_string() } else { format!("{},{:03}", thousands(number / 1000), number % 1000) }
}

/// Wraps text like the manual's other paragraphs. Code spans and links stay on one line.
pub fn paragraph(text: &str) -> String {
    let (mut is_code, mut is_link) = (false, false);
    let words = text.split(|char| {
        is_code ^= char == '`';
        is_link = char == '[' || (is_link && char != ']');
        char == ' ' && !is_code && !is_link
    });
    let mut lines: Vec<String> = Vec::new();
    for word in words {
        match lines.last_mut() {
            Some(line) if line.chars().count() + 1 + word.chars().count() <= LINE_CHARS => *line += &format!(" {word}"),
            _ => lines.push(word.to_owned()),
        }
    }
    lines.join("\n") + "\n"
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::report::table::{RESULT, higher, lower};

    #[test]
    fn numbers_have_two_significant_digits() {
        let numbers = [0.0, 0.001_549, 0.0996, 1.0, 9.94, 9.96, 99.7, 414.0, 11_219.0, 1_260_000.0, -0.314];
        let texts = ["0", "0.0015", "0.10", "1.0", "9.9", "10", "100", "410", "11,000", "1,300,000", "−0.31"];
        assert_eq!(numbers.map(two_digits), texts);
    }

    #[test]
    fn spread_is_shown_only_if_samples_differ() {
        assert_eq!(spread(&[4.0, 8.26, 2.0], false), "4.0 (2.0–8.3)");
        assert_eq!(spread(&[4.0], false), "4.0");
        assert_eq!(spread(&[500.0, 499.0], false), "500");
        assert_eq!(spread(&[0.0, 1.0, 3.0], true), "1 (0–3)");
        assert_eq!(spread(&[], false), "-");
    }

    #[test]
    fn comparison_has_ratios_and_marks_wins_of_etcd() {
        let mut table = Table::new("Three members.");
        let (p50, rate, failed) = (lower("p50", "ms"), higher("rate", "/s"), lower("failed", COUNT));
        table.record("puts", "floor", [(p50, 0.25)]);
        table.record("puts", QUORATE, [(p50, 1.04), (rate, 1000.0), (failed, 2.0), (lower("unused", "s"), f64::NAN)]);
        table.record("puts", ETCD, [(p50, 1.96), (rate, 4000.0), (failed, 0.0)]);
        assert_eq!(
            tables(&[table]),
            "Three members.\n\n\
             | | measurement | unit | etcd | Quorate | Quorate / etcd | floor | Quorate / floor |\n\
             |---|---|---|---:|---:|---:|---:|---:|\n\
             | puts | p50 | ms | 2.0 | 1.0 | 0.53× | 0.25 | 4.2× |\n\
             | | rate | /s ↑ | 4,000 | 1,000 | **etcd wins** 0.25× | - | - |\n\
             | | failed | | 0 | 2 | **etcd wins** - | - | - |\n"
        );
    }

    #[test]
    fn single_column_has_no_ratio() {
        for server in [QUORATE, RESULT] {
            let mut table = Table::default();
            table.record("", server, [(lower("a start", "s"), 3.0)]);
            let expected = format!("| measurement | unit | {server} |\n|---|---|---:|\n| a start | s | 3.0 |\n");
            assert_eq!(tables(&[table]), expected);
        }
    }

    #[test]
    fn paragraph_wraps_outside_code_and_links() {
        let start = "x".repeat(112);
        for whole in ["`make bench`", "[the page](a.md)"] {
            assert_eq!(paragraph(&format!("{start} {whole} ends")), format!("{start}\n{whole} ends\n"));
        }
    }
}
