//! `Insight.Audit`: searches all members, and hides what the caller may not see.

use std::sync::Arc;

use bytes::Bytes;
use quorate_activity::audit::{Query, SEARCH_TIMEOUT};
use quorate_format::prefix_end;
use quorate_proto::insight::{AuditRecord, AuditRequest, AuditResponse, AuditedRange};
use quorate_store::auth::{AuthError, Caller};
use tonic::Status;

use super::peers;
use crate::client::Member;
use crate::client::auth::Credentials;
use crate::status;

pub(super) async fn cluster(
    member: &Member,
    credentials: &Credentials,
    mut request: AuditRequest,
) -> Result<AuditResponse, Status> {
    let caller = member.identify(credentials).await?;
    request.restricted_to = match caller.check_admin(&member.store().auth()) {
        Ok(()) => String::new(),
        Err(AuthError::PermissionDenied) => caller.name,
        Err(error) => return Err(status::auth(error)),
    };
    let query = query(member, &request)?;
    let others =
        peers::call_all(
            member,
            request,
            SEARCH_TIMEOUT,
            |mut client, request| async move { client.audit(request).await },
        );
    let (mut own, (others, missing)) = tokio::join!(member.hook().audit.search(&query), others);
    own.missing.extend(missing);
    Ok(query.merge(others.into_iter().chain([own])))
}

/// Searches this member for a peer, which has authenticated the caller.
pub(super) async fn local(member: &Member, request: AuditRequest) -> Result<AuditResponse, Status> {
    let query = query(member, &request)?;
    Ok(member.hook().audit.search(&query).await)
}

fn query(member: &Member, request: &AuditRequest) -> Result<Arc<Query>, Status> {
    if request.restricted_to.is_empty() {
        return Query::new(request, Some).map(Arc::new);
    }
    let (auth, prefix) = (member.store().auth(), request.prefix.clone());
    let caller = Caller { name: request.restricted_to.clone(), revision: auth.revision() };
    let visible_part = move |record| {
        redact(record, &caller.name, &prefix, |range| caller.check_read(&auth, &range.key, &range.range_end).is_ok())
    };
    Query::new(request, visible_part).map(Arc::new)
}

/// Returns what a user without the role root may see: its own requests, and requests for keys that it may read.
fn redact(
    mut record: AuditRecord,
    user: &str,
    prefix: &Bytes,
    may_read: impl Fn(&AuditedRange) -> bool,
) -> Option<AuditRecord> {
    let is_own = record.client.as_ref().is_some_and(|client| client.user == user);
    // A user knows the keys that it has sent. Those of a lease come from the store.
    let knows_keys = is_own && record.method != "LeaseRevoke";
    if !knows_keys && !record.keys.iter().all(&may_read) {
        // The deletion of a wider range concerns the owner of the prefix too.
        let narrow = |range| if may_read(&range) { Some(range) } else { clip(range, prefix).filter(&may_read) };
        record.keys = record.keys.into_iter().filter_map(narrow).collect();
        // Both can describe the hidden keys.
        record.deleted = 0;
        record.error.clear();
    }
    (is_own || (record.kind != "admin" && !record.keys.is_empty())).then_some(record)
}

/// Returns the part of a range that is under the prefix. Returns `None` for a single key.
fn clip(range: AuditedRange, prefix: &Bytes) -> Option<AuditedRange> {
    let is_open = |end: &Bytes| **end == [0];
    let key = range.key.max(prefix.clone());
    let range_end = std::cmp::min_by_key(range.range_end, prefix_end(prefix), |end| (is_open(end), end.clone()));
    (is_open(&range_end) || key < range_end).then_some(AuditedRange { access: range.access, key, range_end })
}

#[cfg(test)]
mod tests {
    use quorate_proto::insight::Client;

    use super::*;

    fn record(user: &str, kind: &str, keys: &[(&'static str, &'static str)], deleted: i64) -> AuditRecord {
        let keys = keys.iter().map(|&(key, end)| AuditedRange {
            key: key.into(),
            range_end: end.into(),
            ..Default::default()
        });
        let client = Some(Client { user: user.into(), ..Default::default() });
        AuditRecord { client, kind: kind.into(), keys: keys.collect(), deleted, ..Default::default() }
    }

    #[test]
    fn tenant_sees_only_own_requests_and_readable_keys() {
        let may_read = |range: &AuditedRange| range.key.starts_with(b"b") && range.range_end <= "c";
        let revocation = |record| AuditRecord { method: "LeaseRevoke".into(), ..record };
        for (logged, visible) in [
            (record("root", "delete", &[("b", "c")], 5), Some(record("root", "delete", &[("b", "c")], 5))),
            (record("root", "delete", &[("\0", "\0")], 5), Some(record("root", "delete", &[("b", "c")], 0))),
            (record("root", "delete", &[("a", ""), ("b", "")], 2), Some(record("root", "delete", &[("b", "")], 0))),
            (record("root", "delete", &[("a", "b"), ("c", "\0")], 5), None),
            (record("root", "admin", &[("b", "c")], 0), None),
            (record("root", "login", &[], 0), None),
            (record("bob", "delete", &[("a", "")], 0), Some(record("bob", "delete", &[("a", "")], 0))),
            (revocation(record("bob", "delete", &[("a", "")], 1)), Some(revocation(record("bob", "delete", &[], 0)))),
        ] {
            assert_eq!(redact(logged, "bob", &Bytes::from("b"), may_read), visible);
        }
    }
}
