//! Selects requests by kind, prefix and user. The log and the search follow the same rules.

use bytes::Bytes;
use quorate_proto::insight as pb;

use super::line::{access_name, kind_name};
use crate::{Access, Call, KeyRange, Kind};

/// A request must match one item of each list that isn't empty.
#[derive(Default)]
pub(super) struct Filter {
    pub kinds: Vec<String>,
    pub prefixes: Vec<Bytes>,
    pub users: Vec<String>,
}

impl Filter {
    pub(super) fn logs(&self, call: &Call) -> bool {
        let names = [&call.client.user, &call.client.certificate].map(|name| name.as_deref().unwrap_or_default());
        matches!(call.kind, Kind::Admin | Kind::Login) || self.matches(kind_name(call.kind), names, &call.keys)
    }

    pub(super) fn finds(&self, record: &pb::AuditRecord) -> bool {
        let names = record.client.as_ref().map_or(["", ""], |client| [&*client.user, &*client.certificate]);
        let range = |range: &pb::AuditedRange| {
            let change = [Access::Put, Access::Delete].into_iter().find(|access| access_name(*access) == range.access);
            KeyRange {
                access: change.unwrap_or(Access::Read),
                key: range.key.clone(),
                range_end: range.range_end.clone(),
            }
        };
        self.matches(&record.kind, names, &record.keys.iter().map(range).collect::<Vec<_>>())
    }

    fn matches(&self, kind: &str, names: [&str; 2], keys: &[KeyRange]) -> bool {
        let has_kind = |kind: &str| allows(&self.kinds, |wanted| wanted == kind);
        // A transaction that puts /a and deletes /b is a write of /a, and no deletion of it.
        let kind_for = |range: &KeyRange| match (kind, range.access) {
            ("write" | "delete", Access::Read) => "read",
            ("delete", Access::Put) => "write",
            _ => kind,
        };
        let has_key =
            |range: &KeyRange| has_kind(kind_for(range)) && allows(&self.prefixes, |prefix| range.touches(prefix));
        allows(&self.users, |user| names.contains(&user.as_str()))
            && ((self.prefixes.is_empty() && has_kind(kind)) || keys.iter().any(has_key))
    }
}

/// Returns true if the list is empty or has a matching item.
pub(super) fn allows<T>(list: &[T], is_match: impl Fn(&T) -> bool) -> bool {
    list.is_empty() || list.iter().any(is_match)
}

#[cfg(test)]
mod tests {
    use super::super::tests::{deletion, key};
    use super::*;

    #[test]
    fn transaction_matches_by_what_it_did_to_the_prefix() {
        let mut txn = deletion("/delete/1", 1);
        txn.keys.extend([key(Access::Read, "/read/1"), key(Access::Put, "/write/1")]);
        for kind in ["read", "write", "delete"] {
            for prefix in ["/read", "/write", "/delete"] {
                let filter = Filter { kinds: vec![kind.into()], prefixes: vec![prefix.into()], users: Vec::new() };
                assert_eq!(filter.logs(&txn), prefix.ends_with(kind), "{kind} {prefix}");
            }
        }
    }

    #[test]
    fn only_logins_and_admin_calls_bypass_filters() {
        let filter = Filter { users: vec!["app".into()], ..Filter::default() };
        let mut call = deletion("a", 1);
        assert!(!filter.logs(&call));
        assert!([Kind::Login, Kind::Admin].into_iter().all(|kind| filter.logs(&Call { kind, ..Call::default() })));
        call.client.certificate = Some("app".into());
        assert!(filter.logs(&call));
    }
}
