//! The output of `etcdctl top`. The console shares its cells.

use std::time::Duration;

use prost::Message;
use quorate_proto::insight::{Client, Load, MissingMember, Order, TopResponse, TopRow};

use super::{Json, Object, OutputLines, Printable, Style, Table, grouped, printable};
use crate::go;

const HEADER: [&str; 11] =
    ["by", "name", "client", "req/s", "in/s", "out/s", "mean", "max", "errors/s", "watchers", "renew/s"];

/// The titles of [`cells`], most important first.
pub const COLUMNS: [&str; 8] = {
    let [_, _, _, columns @ ..] = HEADER;
    columns
};

const CELL_WIDTH: usize = 8;
/// The space that a narrow terminal keeps for a row's name and client.
const LABEL_WIDTH: usize = 52;
/// A longer name moves only its own client to the right.
const MAX_NAME_WIDTH: usize = 40;

pub fn cells(load: &Load, duration_ms: u32) -> [String; 8] {
    let per_second = |sum: u64| sum as f64 * 1000.0 / f64::from(duration_ms.max(1));
    let rate = |sum: u64| match per_second(sum) {
        rate if sum > 0 && rate < 10.0 => format!("{rate:.2}"),
        rate => grouped(rate.round() as u64),
    };
    let latency = |us: u64| match us {
        _ if load.requests == 0 => "-".to_owned(),
        0..1000 => format!("{us} µs"),
        1000..999_000 => format!("{:.1} ms", us as f64 / 1e3),
        _ => format!("{:.1} s", us as f64 / 1e6),
    };
    [
        rate(load.requests),
        go::format_size(per_second(load.received_bytes) as u64),
        go::format_size(per_second(load.sent_bytes) as u64),
        latency(load.latency_us / load.requests.max(1)),
        latency(load.max_latency_us),
        rate(load.errors),
        grouped(load.watchers),
        rate(load.lease_renewals),
    ]
}

pub fn name(row: &TopRow) -> String {
    match &*row.name {
        [] => "(none)".to_owned(),
        // A row has only the start of its range, and the range of all keys starts here.
        [0] => "(all keys)".to_owned(),
        name => printable(name),
    }
}

/// Formats the known parts of a client: `alice CN=web 10.0.0.7:41822`.
pub fn client(client: &Client) -> String {
    let Client { user, certificate, address } = client;
    let certificate =
        if certificate.is_empty() || certificate == user { String::new() } else { format!("CN={certificate}") };
    let parts = [user, &certificate, address].into_iter().filter(|part| !part.is_empty());
    parts.map(|part| printable(part.as_bytes())).collect::<Vec<_>>().join(" ")
}

/// Returns a line for each part of the load that wasn't counted.
pub fn warnings(response: &TopResponse) -> Vec<String> {
    let missing = response
        .missing
        .iter()
        .map(|MissingMember { name, reason }| printable(format!("Member {name} is missing: {reason}").as_bytes()));
    let partial = response.is_partial.then(|| "Without the role root, you see only your own requests".to_owned());
    missing.chain(partial).collect()
}

/// Returns the escape sequences and text that redraw a terminal. Leaves out the rows and columns that don't fit.
pub fn screen(response: &TopResponse, order: Order, width: usize, height: usize) -> String {
    const HOME: &str = "\x1b[H";
    const CLEAR_LINE: &str = "\x1b[K";
    const CLEAR_BELOW: &str = "\x1b[J";
    const WRAP_OFF: &str = "\x1b[?7l";
    const WRAP_ON: &str = "\x1b[?7h";
    const REVERSE: &str = "\x1b[7m";
    const RESET: &str = "\x1b[m";

    // The cursor needs the last line.
    let height = height.saturating_sub(1);
    let sections = sections(response, &visible_columns(order, width));
    let mut lines = vec![summary(response)];
    lines.extend(warnings(response));
    let fits = |limit: &usize| {
        lines.len() + sections.iter().map(|(_, rows)| 1 + rows.len().min(*limit)).sum::<usize>() <= height
    };
    let limit = (1..height).rfind(fits).unwrap_or(1);
    for (header, rows) in sections {
        lines.push(format!("{REVERSE}{header:width$}{RESET}"));
        lines.extend(rows.into_iter().take(limit));
    }
    let text: String = lines.iter().take(height).flat_map(|line| [CLEAR_LINE, line.as_str(), "\n"]).collect();
    // Each frame restores the terminal's modes, so Ctrl-C needs no handler.
    format!("{HOME}{WRAP_OFF}{text}{WRAP_ON}{CLEAR_BELOW}")
}

/// Returns indexes into [`COLUMNS`]. The columns that determine the order are dropped last.
fn visible_columns(order: Order, width: usize) -> Vec<usize> {
    let sorted_by: &[&str] = match order {
        Order::Requests => &["req/s"],
        Order::Bytes => &["in/s", "out/s"],
        Order::Latency => &["mean", "max"],
        Order::Watchers => &["watchers"],
        Order::LeaseRenewals => &["renew/s"],
    };
    let mut columns = Vec::from_iter(0..COLUMNS.len());
    columns.sort_by_key(|&column| !sorted_by.contains(&COLUMNS[column]));
    columns.truncate((width.saturating_sub(LABEL_WIDTH) / (CELL_WIDTH + 1)).max(sorted_by.len()));
    columns.sort_unstable();
    columns
}

fn summary(response: &TopResponse) -> String {
    let [requests, received, sent, _, _, errors, watchers, _] =
        cells(&response.total.unwrap_or_default(), response.duration_ms);
    let duration = go::format_duration(Duration::from_millis(response.duration_ms.into()));
    format!("Last {duration}: {requests} req/s, {received}/s in, {sent}/s out, {errors} errors/s, {watchers} watchers")
}

/// Returns each table's title, JSON field and rows.
fn tables(response: &TopResponse) -> [(&'static str, &'static str, &[TopRow]); 6] {
    [
        ("user", "users", response.users.as_slice()),
        ("address", "addresses", response.addresses.as_slice()),
        ("connection", "connections", response.connections.as_slice()),
        ("method", "methods", response.methods.as_slice()),
        ("prefix", "prefixes", response.prefixes.as_slice()),
        ("key", "keys", response.keys.as_slice()),
    ]
}

/// Returns the header and the lines of each table that has rows. Cells have a fixed width, so that they stay in place
/// between refreshes.
fn sections(response: &TopResponse, columns: &[usize]) -> Vec<(String, Vec<String>)> {
    let tables = tables(response).into_iter().filter(|(_, _, rows)| !rows.is_empty());
    let widths = tables
        .clone()
        .flat_map(|(title, _, rows)| rows.iter().map(|row| name(row).chars().count()).chain([title.len()]));
    let width = widths.filter(|width| *width <= MAX_NAME_WIDTH).max().unwrap_or_default();
    let line = |cells: [String; 8], name: &str, client: &str| {
        let cells: Vec<String> = columns.iter().map(|&column| format!("{:>CELL_WIDTH$}", cells[column])).collect();
        format!("{}  {name:width$}  {client}", cells.join(" "))
    };
    let row_line =
        |row: &TopRow| line(cells(&row.load.unwrap_or_default(), response.duration_ms), &name(row), &row_client(row));
    let header = |title: &str| line(COLUMNS.map(String::from), title, "client").to_uppercase();
    tables.map(|(title, _, rows)| (header(title), rows.iter().map(row_line).collect())).collect()
}

fn row_client(row: &TopRow) -> String {
    row.client.as_ref().map(client).filter(|client| !client.is_empty()).unwrap_or_else(|| "-".to_owned())
}

impl Printable for TopResponse {
    fn simple(&self, _style: Style) -> OutputLines {
        let mut text = OutputLines::new();
        text.line(summary(self));
        for (header, rows) in sections(self, &Vec::from_iter(0..COLUMNS.len())) {
            text.line(format_args!("\n{header}\n{}", rows.join("\n")));
        }
        text
    }

    fn json(&self, _style: Style) -> Option<Json> {
        let mut object = Object::new().always("duration_ms", self.duration_ms).always("total", load_json(self.total));
        for (_, field, rows) in tables(self) {
            object = object.always(field, Vec::from_iter(rows.iter().map(row_json)));
        }
        let missing = self
            .missing
            .iter()
            .map(|member| Object::new().always("name", member.name.as_str()).always("reason", member.reason.as_str()));
        Some(object.always("missing", Vec::from_iter(missing)).always("is_partial", self.is_partial).into())
    }

    fn protobuf(&self) -> Option<Vec<u8>> {
        Some(self.encode_to_vec())
    }

    fn table(&self) -> Option<Table> {
        let line = |labels: [String; 3], load: Option<Load>| {
            Vec::from_iter(labels.into_iter().chain(cells(&load.unwrap_or_default(), self.duration_ms)))
        };
        let mut lines = vec![line(["total", "", ""].map(String::from), self.total)];
        for (title, _, rows) in tables(self) {
            lines.extend(rows.iter().map(|row| line([title.to_owned(), name(row), row_client(row)], row.load)));
        }
        Some((0..3).fold(Table { header: &HEADER, rows: lines }, Table::align_left))
    }
}

fn row_json(row: &TopRow) -> Object {
    let Client { user, certificate, address } = row.client.clone().unwrap_or_default();
    Object::new()
        .always("name", printable(&row.name))
        .always("name_base64", Json::bytes(&row.name))
        .always("load", load_json(row.load))
        .always(
            "client",
            Object::new().nonzero("user", user).nonzero("certificate", certificate).nonzero("address", address),
        )
}

fn load_json(load: Option<Load>) -> Object {
    let load = load.unwrap_or_default();
    Object::new()
        .always("requests", load.requests)
        .always("errors", load.errors)
        .always("received_bytes", load.received_bytes)
        .always("sent_bytes", load.sent_bytes)
        .always("latency_us", load.latency_us)
        .always("max_latency_us", load.max_latency_us)
        .always("watchers", load.watchers)
        .always("lease_renewals", load.lease_renewals)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cells_have_rates_and_mean_latency() {
        let load = Load {
            requests: 4000,
            errors: 1,
            received_bytes: 3_000_000,
            sent_bytes: 0,
            latency_us: 1_000_000,
            max_latency_us: 12_300,
            watchers: 7,
            lease_renewals: 0,
        };
        assert_eq!(cells(&load, 2000), ["2,000", "1.5 MB", "0 B", "250 µs", "12.3 ms", "0.50", "7", "0"]);
    }

    #[test]
    fn names_cannot_inject_lines_or_escape_sequences() {
        let client = Client { user: "a\nb".into(), certificate: "\x1b[2J".into(), address: "10.0.0.1".into() };
        let keys = vec![TopRow { name: b"k\x1b[2J\xff".to_vec().into(), load: None, client: Some(client) }];
        let missing = vec![MissingMember { name: "\x1b[2J".into(), reason: "\x1b[2J".into() }];
        let response = TopResponse { keys, missing, ..Default::default() };
        let simple = String::from_utf8(response.simple(Style::default()).into_bytes()).unwrap();
        for text in [simple, response.table().unwrap().render(), screen(&response, Order::Requests, 80, 24)] {
            assert!(text.contains(r"k\u{1b}[2J\xff") && text.contains(r"a\nb CN=\u{1b}[2J 10.0.0.1"), "{text}");
            assert!(!text.contains("\x1b[2J"));
        }
    }

    #[test]
    fn small_screen_keeps_every_table_and_the_sort_column() {
        let rows = |name: &'static str, count| vec![TopRow { name: name.into(), ..Default::default() }; count];
        let response = TopResponse {
            users: rows("alice", 1),
            methods: rows("Put", 50),
            keys: rows("\0", 50),
            ..Default::default()
        };
        let text = screen(&response, Order::Watchers, 80, 24);
        assert_eq!(["\n", "alice", "Put", "(all keys)"].map(|part| text.matches(part).count()), [23, 1, 9, 9]);
        assert!(text.contains("REQ/S     IN/S WATCHERS  KEY"), "{text}");
    }
}
