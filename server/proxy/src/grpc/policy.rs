//! The `Policy` service of a proxy with a namespace. It lists and changes only the namespace's quotas.

use quorate_proto::policy as pb;
use quorate_proto::policy::change::Change;
use quorate_proto::policy::policy_server::Policy;
use tonic::{Request, Response, Status};

use super::namespace::Namespace;
use super::upstream::Upstream;

pub struct Service {
    pub upstream: Upstream,
    pub namespace: Namespace,
}

#[tonic::async_trait]
impl Policy for Service {
    async fn get(&self, request: Request<pb::GetRequest>) -> Result<Response<pb::GetResponse>, Status> {
        let mut response = self.upstream.unary("/quorate.policy.Policy/Get", request).await?;
        let pb::GetResponse { quotas, user_limits: _, leader_priorities: _ } = response.get_mut();
        quotas.retain_mut(|status| {
            status.quota.as_mut().is_some_and(|quota| self.namespace.strip_own_key(&mut quota.prefix))
        });
        Ok(response)
    }

    async fn update(&self, mut request: Request<pb::UpdateRequest>) -> Result<Response<pb::UpdateResponse>, Status> {
        for change in &mut request.get_mut().changes {
            if let Some(Change::SetQuota(pb::Quota { prefix, .. }) | Change::RemoveQuota(prefix)) = &mut change.change {
                self.namespace.prefix_key(prefix);
            }
        }
        self.upstream.unary("/quorate.policy.Policy/Update", request).await
    }
}
