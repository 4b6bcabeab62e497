//! The Audit page: who deleted or changed something, and when.

use bytes::Bytes;
use jiff::Timestamp;
use quorate_client::Error;
use quorate_client::key_range::KeyRange;
use quorate_client::output::audit;
use quorate_proto::insight::{AuditRecord, AuditResponse};

use super::Filter;
use crate::command::{for_key, with_flags};
use crate::html::{Html, html};
use crate::link::Link;
use crate::page::components::{button, card, command, empty, note, remarks, table};
use crate::read::deletion::{deleted_ranges, is_routine};
use crate::text;

pub(crate) struct AuditView<'a> {
    pub filter: Filter,
    /// Empty for all kinds.
    pub kind: &'a str,
    pub may_write: bool,
}

impl AuditView<'_> {
    pub(crate) fn render(&self, found: &Result<AuditResponse, Error>) -> Html {
        let option = |kind: &str| html!("<option{}>{}</option>", (kind == self.kind).then_some(" selected"), kind);
        let kinds = html!(
            "<select name=\"kind\" aria-label=\"Kind of request\"><option value=\"\">all kinds</option>{}</select>",
            audit::KINDS.iter().copied().map(option).collect::<Html>()
        );
        let content = match found {
            Ok(response) => self.records(response),
            Err(error) => note("warn", "The audit records can't be shown", &text::cause(error)),
        };
        let prefix = &self.filter.prefix;
        html!(
            "<div class=\"head\"><div><h1>Audit</h1><p class=\"muted\">Who deleted or changed something, and when.</p>\
             </div>{}</div>{}{}",
            (self.may_write && !prefix.is_empty()).then(|| button(Link::restore(prefix, 0), "Restore deleted keys…")),
            self.filter.form("audit", kinds),
            content
        )
    }

    fn records(&self, response: &AuditResponse) -> Html {
        let records = if response.records.is_empty() {
            empty("No request that you may see matches.")
        } else {
            let header = html!(
                "<th>Time</th><th>Client</th><th>Request</th><th>Result</th><th><span class=\"hidden\">Actions</span></th>"
            );
            table(header, response.records.iter().map(|record| self.row(record)).collect()).wrap_in_div("stacked")
        };
        let flags = [("kind", self.kind.as_bytes()), ("by-user", self.filter.user.as_bytes())];
        let line = with_flags("audit", &flags).and_then(|subcommand| for_key(&subcommand, &self.filter.prefix));
        let more = "Older requests match too. Narrow the search, or run this command with a higher --limit.";
        html!(
            "{}{}{}{}",
            remarks(audit::notes(response)),
            card("Newest first", records),
            remarks(response.more.then_some(more)),
            line.as_deref().map(command)
        )
    }

    fn row(&self, record: &AuditRecord) -> Html {
        let [time, user, address, method, revision, result, target] = audit::cells(record);
        let restore = deleted_prefix(record, &self.filter.prefix)
            .filter(|_| self.may_write)
            .map(|prefix| Link::restore_request(&prefix, record.revision))
            .map(|link| html!("<a href=\"{}\" data-row>Restore…</a>", link));
        html!(
            "<tr><td class=\"nowrap\">{}<div class=\"muted\">revision {}</div></td><td class=\"text\"><b>{}</b><div>{}\
             </div></td><td class=\"text\">{}<div class=\"key\">{}</div></td><td class=\"text\">{}<div \
             class=\"muted\">{}</div></td><td class=\"number\">{}</td></tr>",
            Timestamp::from_microsecond(record.unix_us).map_or(time, text::local_date_time),
            revision,
            user,
            address,
            method,
            target,
            result,
            text::printable(record.error.as_bytes()),
            restore
        )
    }
}

/// Returns the longest prefix of all keys that a request deleted under the `shown` prefix.
fn deleted_prefix(record: &AuditRecord, shown: &Bytes) -> Option<Bytes> {
    // Keys with a lease aren't restored.
    if record.deleted == 0 || record.method == "LeaseRevoke" || is_routine(record) {
        return None;
    }
    let mut prefix = deleted_ranges(record).next()?.key;
    for range in deleted_ranges(record) {
        while !prefix.is_empty() && !KeyRange::with_prefix(prefix.clone()).includes(&range) {
            prefix.truncate(prefix.len() - 1);
        }
    }
    if shown.starts_with(&prefix) { Some(shown.clone()) } else { prefix.starts_with(shown).then_some(prefix) }
}

#[cfg(test)]
mod tests {
    use quorate_proto::insight::{AuditedRange, Client};

    use super::*;

    fn deletion(key: &'static str, end: &'static str) -> AuditRecord {
        let keys = vec![AuditedRange { access: "delete".to_owned(), key: key.into(), range_end: end.into() }];
        AuditRecord { keys, deleted: 2, revision: 8, ..Default::default() }
    }

    #[test]
    fn restore_covers_deleted_range_within_shown_prefix() {
        for (key, end, shown, expected) in [
            ("/a/", "/a0", "", Some("/a/")),
            ("/a/", "/a0", "/a/b/", Some("/a/b/")),
            ("/a/1", "/a/5", "", Some("/a/")),
            ("/a/1", "", "/a/", Some("/a/1")),
            ("\0", "\0", "", Some("")),
            ("/a/1", "", "/b/", None),
        ] {
            assert_eq!(deleted_prefix(&deletion(key, end), &shown.into()), expected.map(Bytes::from), "{key} {end}");
        }
    }

    #[test]
    fn row_escapes_names_and_restores_from_previous_revision() {
        let name = "<i>\n";
        let client = Some(Client { user: name.to_owned(), ..Default::default() });
        let record = AuditRecord { client, subject: name.to_owned(), error: name.to_owned(), ..deletion(name, "") };
        let row = |may_write| AuditView { filter: Filter::default(), kind: "", may_write }.row(&record).into_string();
        let page = row(true);
        assert!(
            page.contains("prefix=%3Ci%3E%0A&amp;from=7&amp;request=1")
                && !page.contains("<i>")
                && !page.contains('\n'),
            "{page}"
        );
        assert!(!row(false).contains("Restore"));
    }
}
