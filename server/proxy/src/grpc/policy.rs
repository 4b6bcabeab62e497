//! The `Policy` and `Tenants` services of a proxy with a namespace. They list and change only the namespace's quotas.

use quorate_proto::policy as pb;
use quorate_proto::policy::change::Change;
use quorate_proto::policy::policy_server::Policy;
use quorate_proto::tenants::tenants_server::Tenants;
use quorate_proto::tenants::{self, Kind};
use tonic::{Request, Response, Status};

use super::namespace::Namespace;
use super::upstream::Upstream;

#[derive(Clone)]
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

#[tonic::async_trait]
impl Tenants for Service {
    async fn get(&self, request: Request<tenants::GetRequest>) -> Result<Response<tenants::GetResponse>, Status> {
        let mut response = self.upstream.unary("/quorate.tenants.Tenants/Get", request).await?;
        let tenants::GetResponse { rules } = response.get_mut();
        rules.retain_mut(|rule| rule.kind() != Kind::Quota || self.namespace.strip_own_key(&mut rule.subject));
        Ok(response)
    }

    async fn set(&self, mut request: Request<tenants::SetRequest>) -> Result<Response<tenants::SetResponse>, Status> {
        let quotas = request.get_mut().edits.iter_mut().filter(|edit| edit.kind() == Kind::Quota);
        quotas.for_each(|edit| self.namespace.prefix_key(&mut edit.subject));
        self.upstream.unary("/quorate.tenants.Tenants/Set", request).await
    }

    async fn disconnect(
        &self,
        request: Request<tenants::DisconnectRequest>,
    ) -> Result<Response<tenants::DisconnectResponse>, Status> {
        self.upstream.unary("/quorate.tenants.Tenants/Disconnect", request).await
    }
}
