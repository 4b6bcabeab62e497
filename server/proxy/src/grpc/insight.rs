//! The `Insight` service of a proxy with a namespace. It shows only the namespace's keys.

use quorate_proto::insight as pb;
use quorate_proto::insight::insight_server::Insight;
use tonic::{Request, Response, Status};

use super::namespace::Namespace;
use super::upstream::Upstream;

pub struct Service {
    pub upstream: Upstream,
    pub namespace: Namespace,
}

#[tonic::async_trait]
impl Insight for Service {
    async fn usage(&self, mut request: Request<pb::UsageRequest>) -> Result<Response<pb::UsageResponse>, Status> {
        self.namespace.prefix_key(&mut request.get_mut().prefix);
        let mut response: Response<pb::UsageResponse> =
            self.upstream.unary("/quorate.insight.Insight/Usage", request).await?;
        let mut nodes = Vec::from_iter(&mut response.get_mut().root);
        while let Some(node) = nodes.pop() {
            self.namespace.strip_own_key(&mut node.prefix);
            nodes.extend(&mut node.children);
        }
        Ok(response)
    }

    async fn top(&self, mut request: Request<pb::TopRequest>) -> Result<Response<pb::TopResponse>, Status> {
        self.namespace.prefix_key(&mut request.get_mut().prefix);
        let mut response = self.upstream.unary("/quorate.insight.Insight/Top", request).await?;
        let pb::TopResponse { prefixes, keys, .. } = response.get_mut();
        for rows in [prefixes, keys] {
            // A range is listed under its first key, which may precede the namespace.
            rows.retain_mut(|row| self.namespace.strip_own_key(&mut row.name));
        }
        Ok(response)
    }

    async fn audit(&self, mut request: Request<pb::AuditRequest>) -> Result<Response<pb::AuditResponse>, Status> {
        self.namespace.prefix_key(&mut request.get_mut().prefix);
        let mut response = self.upstream.unary("/quorate.insight.Insight/Audit", request).await?;
        let pb::AuditResponse { records, .. } = response.get_mut();
        records.retain_mut(|record| clip(&self.namespace, record));
        Ok(response)
    }

    /// Leases have no namespace.
    async fn lease_holders(
        &self,
        request: Request<pb::LeaseHoldersRequest>,
    ) -> Result<Response<pb::LeaseHoldersResponse>, Status> {
        self.upstream.unary("/quorate.insight.Insight/LeaseHolders", request).await
    }
}

/// Limits a record to the namespace. Returns false if none of its keys are left.
fn clip(namespace: &Namespace, record: &mut pb::AuditRecord) -> bool {
    let whole = record.keys.clone();
    record.keys.retain_mut(|range| namespace.clip_interval(&mut range.key, &mut range.range_end));
    let mut visible = record.keys.clone();
    visible.iter_mut().for_each(|range| namespace.prefix_interval(&mut range.key, &mut range.range_end));
    if visible != whole {
        // Both can describe the hidden keys.
        record.deleted = 0;
        record.error.clear();
    }
    !record.keys.is_empty()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn deletion(key: &'static str, end: &'static str, deleted: i64) -> pb::AuditRecord {
        let range = pb::AuditedRange { key: key.into(), range_end: end.into(), ..Default::default() };
        pb::AuditRecord { keys: vec![range], deleted, ..Default::default() }
    }

    #[test]
    fn audit_record_is_limited_to_namespace() {
        for (key, end, expected) in [
            ("n/a", "", Some(deletion("a", "", 1))),
            ("n/a", "n/b", Some(deletion("a", "b", 1))),
            ("n/a", "n0", Some(deletion("a", "\0", 1))),
            ("n/a", "z", Some(deletion("a", "\0", 0))),
            ("a", "n/b", Some(deletion("", "b", 0))),
            ("a", "\0", Some(deletion("", "\0", 0))),
            ("a", "", None),
            ("a", "n/", None),
            ("n0", "\0", None),
        ] {
            let mut record = deletion(key, end, 1);
            assert_eq!(clip(&Namespace::new("n/"), &mut record).then_some(record), expected, "{key} {end}");
        }
    }
}
