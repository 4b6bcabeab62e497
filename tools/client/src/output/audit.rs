//! Audit records, for `etcdctl audit` and the console.

use jiff::Timestamp;
use prost::Message;
use quorate_format::prefix_end;
use quorate_proto::insight::{AuditRecord, AuditResponse, AuditedRange, MissingMember};

use super::{Json, Object, OutputLines, Printable, Style, Table, counted, grouped, printable};

pub const KINDS: [&str; 10] =
    ["read", "write", "delete", "watch", "lease", "renewal", "login", "admin", "maintenance", "status"];
pub const COLUMNS: [&str; 7] = ["Time", "User", "Address", "Method", "Revision", "Result", "Target"];

/// Keys per row. JSON has all of them.
const MAX_SHOWN_KEYS: usize = 3;

impl Printable for AuditResponse {
    fn simple(&self, _: Style) -> OutputLines {
        if self.records.is_empty() { OutputLines::new() } else { table(self).columns() }
    }

    fn json(&self, _: Style) -> Option<Json> {
        let missing = |member: &MissingMember| {
            Object::new().always("name", text(&member.name)).always("reason", text(&member.reason))
        };
        let object = Object::new()
            .always("records", self.records.iter().map(json).collect::<Vec<_>>())
            .always("more", self.more)
            .always("missing", self.missing.iter().map(missing).collect::<Vec<_>>())
            .always("members_without_log", self.members_without_log.iter().map(text).collect::<Vec<_>>());
        Some(object.into())
    }

    fn protobuf(&self) -> Option<Vec<u8>> {
        Some(self.encode_to_vec())
    }

    fn table(&self) -> Option<Table> {
        Some(table(self).align_left(COLUMNS.len() - 1))
    }
}

fn table(response: &AuditResponse) -> Table {
    Table { header: &COLUMNS, rows: response.records.iter().map(|record| cells(record).to_vec()).collect() }
}

/// Returns one cell for each of [`COLUMNS`].
pub fn cells(record: &AuditRecord) -> [String; 7] {
    let client = record.client.clone().unwrap_or_default();
    let cells = [
        format!("{:.3}", time(record)),
        text(if client.user.is_empty() { client.certificate } else { client.user }),
        text(client.address),
        text(&record.method),
        if record.revision == 0 { String::new() } else { record.revision.to_string() },
        result(record),
        target(record),
    ];
    cells.map(|cell| if cell.is_empty() { "-".to_owned() } else { cell })
}

pub fn result(record: &AuditRecord) -> String {
    if record.deleted > 0 { format!("deleted {}", counted(record.deleted, "key")) } else { text(&record.result) }
}

fn target(record: &AuditRecord) -> String {
    let mut keys: Vec<&AuditedRange> = record.keys.iter().collect();
    // A transaction's changes matter more than its compares.
    keys.sort_by_key(|key| (key.access != "delete", key.access != "put"));
    let mut parts: Vec<String> = keys.iter().copied().take(MAX_SHOWN_KEYS).map(range).collect();
    parts.extend((keys.len() > MAX_SHOWN_KEYS).then(|| format!("{} more", grouped(keys.len() - MAX_SHOWN_KEYS))));
    parts.extend((!record.subject.is_empty()).then(|| text(&record.subject)));
    parts.extend(lease(record).map(|id| format!("lease {id}")));
    parts.join(", ") + if record.is_truncated { " (truncated)" } else { "" }
}

pub fn range(range: &AuditedRange) -> String {
    let (access, key) = (text(&range.access), text(&range.key));
    match (&*range.key, &*range.range_end) {
        (_, []) => format!("{access} {key}"),
        ([] | [0], [0]) => format!("{access} all keys"),
        (_, [0]) => format!("{access} from {key}"),
        (start, end) if prefix_end(start) == end => format!("{access} prefix {key}"),
        (_, end) => format!("{access} [{key}, {})", text(end)),
    }
}

/// Returns the reasons why records may be missing, except for the limit.
pub fn notes(response: &AuditResponse) -> Vec<String> {
    let missing = |member: &MissingMember| format!("Records of {} may be missing: {}.", member.name, member.reason);
    let without_log = (!response.members_without_log.is_empty()).then(|| {
        format!(
            "No audit log file on {}: only the latest deletions and admin changes since the last restart are known. \
             Set --audit-log-path to a file to search all requests.",
            response.members_without_log.join(", ")
        )
    });
    response.missing.iter().map(missing).chain(without_log).map(text).collect()
}

/// Uses the field names of the audit log.
fn json(record: &AuditRecord) -> Object {
    let exact = |bytes: &[u8]| (text(bytes).as_bytes() != bytes).then(|| Json::bytes(bytes));
    let key = |range: &AuditedRange| {
        Object::new()
            .always("access", text(&range.access))
            .always("key", text(&range.key))
            .nonzero("key_base64", exact(&range.key))
            .nonzero("range_end", text(&range.range_end))
            .nonzero("range_end_base64", exact(&range.range_end))
    };
    let client = record.client.clone().unwrap_or_default();
    Object::new()
        .always("time", format!("{:.6}", time(record)))
        .always("member", text(&record.member))
        .nonzero("user", text(client.user))
        .nonzero("certificate", text(client.certificate))
        .nonzero("address", text(client.address))
        .always("method", text(&record.method))
        .always("kind", text(&record.kind))
        .always("keys", record.keys.iter().map(key).collect::<Vec<_>>())
        .nonzero("subject", text(&record.subject))
        .nonzero("lease", lease(record))
        .always("result", text(&record.result))
        .nonzero("error", text(&record.error))
        .nonzero("revision", record.revision)
        .nonzero("deleted", record.deleted)
        .nonzero("truncated", record.is_truncated)
}

fn time(record: &AuditRecord) -> Timestamp {
    Timestamp::from_microsecond(record.unix_us).unwrap_or_default()
}

fn lease(record: &AuditRecord) -> Option<String> {
    (record.lease != 0).then(|| format!("{:016x}", record.lease))
}

fn text(bytes: impl AsRef<[u8]>) -> String {
    printable(bytes.as_ref())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn target_shows_changes_first_and_names_the_kind_of_range() {
        let keys = [("read", "a", "c"), ("read", "d", ""), ("put", "e\n", ""), ("delete", "/p/", "/p0")]
            .map(|(access, key, end)| AuditedRange { access: access.into(), key: key.into(), range_end: end.into() });
        let record = AuditRecord { keys: keys.to_vec(), ..Default::default() };
        assert_eq!(target(&record), "delete prefix /p/, put e\\n, read [a, c), 1 more");
    }
}
