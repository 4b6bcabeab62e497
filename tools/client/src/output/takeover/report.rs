//! The output of `etcdctl takeover`: one member's status, and the findings of all Quorate members.

use std::collections::BTreeSet;

use prost::Message;
use quorate_proto::takeover::{ReportResponse, Stage, ToleratedRequests};

use super::TakeoverStatus;
use crate::output::{Json, Object, OutputLines, Printable, Style, Table};

pub struct TakeoverReport {
    pub status: TakeoverStatus,
    pub warnings: BTreeSet<String>,
    pub inventory: InventoryComparison,
    /// The names of a native cluster's members that have never joined it.
    pub absent: Vec<String>,
    tolerated: Vec<ToleratedRequests>,
    /// Whether a member has reported a warning.
    is_blocked: bool,
}

/// The result of comparing users, roles and leases with an etcd member.
#[derive(Default)]
pub struct InventoryComparison {
    /// The name of that member.
    pub etcd: String,
    /// The names of the Quorate members without a difference.
    pub agreeing: Vec<String>,
    pub differences: Vec<String>,
    /// What wasn't compared, and why.
    pub skipped: Vec<String>,
}

impl TakeoverReport {
    pub fn new(status: TakeoverStatus) -> Self {
        Self {
            status,
            warnings: BTreeSet::new(),
            inventory: InventoryComparison::default(),
            absent: Vec::new(),
            tolerated: Vec::new(),
            is_blocked: false,
        }
    }

    /// Adds the findings of one member.
    pub fn add(&mut self, report: ReportResponse) {
        fn key(row: &ToleratedRequests) -> [&String; 3] {
            [&row.address, &row.user, &row.method]
        }
        self.is_blocked |= !report.warnings.is_empty();
        self.warnings.extend(report.warnings);
        for new in report.tolerated {
            match self.tolerated.binary_search_by(|row| key(row).cmp(&key(&new))) {
                Ok(at) => {
                    let row = &mut self.tolerated[at];
                    row.count += new.count;
                    row.last_seen_unix_s = row.last_seen_unix_s.max(new.last_seen_unix_s);
                }
                Err(at) => self.tolerated.insert(at, new),
            }
        }
    }

    /// Returns the lines that follow the members.
    pub fn summary(&self) -> OutputLines {
        let (mut out, (stage, meaning)) = (OutputLines::new(), self.status.stage());
        out.line(format_args!("Stage: {stage}. {meaning}"));
        if self.status.0.stage() != Stage::Native {
            out.line(format_args!("Data: {}", self.status.comparison()));
        }
        let InventoryComparison { etcd, agreeing, differences, skipped } = &self.inventory;
        if !agreeing.is_empty() {
            out.line(format_args!("Users, roles and leases: equal on {} and {etcd}.", agreeing.join(", ")));
        }
        for difference in differences {
            out.line(format_args!("Difference: {difference}."));
        }
        for part in skipped {
            out.line(format_args!("Not compared: {part}."));
        }
        for row in &self.tolerated {
            let client = match (row.user.as_str(), row.address.as_str()) {
                (_, "") => "unlisted clients".to_owned(),
                ("", address) => format!("{address} without a login"),
                (user, address) => format!("{address} as {user:?}"),
            };
            let (method, count, seen) = (&row.method, row.count, last_seen(row));
            out.line(format_args!("Refused after finalizing: {method} from {client} (count {count}, last at {seen})."));
        }
        for warning in &self.warnings {
            out.line(format_args!("Warning: {warning}"));
        }
        out.line(format_args!("Next: {}", self.next_step()));
        out
    }

    fn next_step(&self) -> String {
        let step = if self.is_blocked {
            "Fix the causes of the warnings, before you switch a member or finalize.".to_owned()
        } else if !self.absent.is_empty() {
            format!("Start Quorate on the members that haven't joined, because etcd can't: {}.", self.absent.join(", "))
        } else if self.inventory.differences.is_empty() || self.status.differs() {
            self.status.next_step()
        } else {
            "Switch no more members. Replace the member whose users, roles or leases are wrong.".to_owned()
        };
        if self.tolerated.is_empty() {
            return step;
        }
        format!("Before you finalize, fix the clients that still send requests that would be refused. {step}")
    }
}

fn last_seen(row: &ToleratedRequests) -> String {
    jiff::Timestamp::from_second(row.last_seen_unix_s).unwrap_or_default().to_string()
}

impl Printable for TakeoverReport {
    fn simple(&self, _style: Style) -> OutputLines {
        let mut out = self.status.members().lines();
        out.append(self.summary());
        out
    }

    fn json(&self, style: Style) -> Option<Json> {
        let tolerated = |row: &ToleratedRequests| {
            Object::new()
                .always("method", row.method.as_str())
                .always("user", row.user.as_str())
                .always("address", row.address.as_str())
                .always("count", row.count)
                .always("last_seen", last_seen(row))
        };
        let InventoryComparison { etcd, agreeing, differences, skipped } = &self.inventory;
        let inventory = Object::new()
            .always("etcd_member", etcd.as_str())
            .always("agreeing_members", agreeing.clone())
            .always("differences", differences.clone())
            .always("not_compared", skipped.clone());
        let report = self
            .status
            .object(style)
            .always("next_step", self.next_step())
            .always("inventory", inventory)
            .always("tolerated_requests", self.tolerated.iter().map(tolerated).collect::<Vec<_>>())
            .always("warnings", self.warnings.iter().cloned().collect::<Vec<_>>());
        Some(report.into())
    }

    fn protobuf(&self) -> Option<Vec<u8>> {
        Some(self.status.0.encode_to_vec())
    }

    fn table(&self) -> Option<Table> {
        Some(self.status.members())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn findings_of_members_are_merged() {
        let mut report = TakeoverReport::new(TakeoverStatus(Default::default()));
        for last_seen_unix_s in [60, 1] {
            let row = ToleratedRequests { method: "Status".into(), count: 2, last_seen_unix_s, ..Default::default() };
            report.add(ReportResponse { warnings: vec!["v2 keys".into()], tolerated: vec![row], ..Default::default() });
        }
        let text = String::from_utf8_lossy(&report.summary().into_bytes()).into_owned();
        let end = "(count 4, last at 1970-01-01T00:01:00Z).\nWarning: v2 keys\nNext: Before you finalize";
        assert!(text.contains(end), "{text}");
    }
}
