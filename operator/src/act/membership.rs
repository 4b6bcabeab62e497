//! Executes a planned [`Step`] against the Kubernetes API or the etcd API.

use k8s_openapi::api::core::v1::{PersistentVolumeClaim, Pod};
use kube::Client;
use kube::api::{Api, DeleteParams, Patch, PatchParams, PostParams};
use quorate_format::etcd_error::EtcdError;
use serde_json::{Value, json};

use super::objects::{delete, ignore_gone, resize_patch};
use crate::crd::label;
use crate::crd::member::{Begins, Leaves};
use crate::crd::v1alpha1::EtcdMember;
use crate::desired::{database, name};
use crate::etcd_client;
use crate::observe::ClusterView;
use crate::observe::members::probe::Connections;
use crate::plan::Step;

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("the API server can't be reached or refuses a change")]
    Kubernetes(#[from] kube::Error),
    #[error("etcd rejected a change")]
    Etcd(#[source] etcd_client::Error),
    #[error("etcd changes its members only after all others have been connected for 5 s; the operator tries again")]
    Unhealthy(#[source] etcd_client::Error),
    #[error("no member can be reached for a change")]
    Unreachable,
}

impl From<etcd_client::Error> for Error {
    fn from(error: etcd_client::Error) -> Self {
        match error.etcd_error() {
            Some(EtcdError::Unhealthy) => Self::Unhealthy(error),
            _ => Self::Etcd(error),
        }
    }
}

/// Executes a step. Even after an error it may have taken effect, because the response can be lost, so the next
/// reconcile always observes the state again.
pub async fn execute(
    step: &Step,
    namespace: &str,
    client: &Client,
    view: Option<&ClusterView>,
    connections: &Connections,
) -> Result<(), Error> {
    let members: Api<EtcdMember> = Api::namespaced(client.clone(), namespace);
    let patch_spec = async |name: &str, spec: Value| {
        let patch = Patch::Merge(json!({"spec": spec}));
        members.patch(name, &PatchParams::default(), &patch).await.map(drop)
    };
    match step {
        Step::CreateMember(member) => drop(members.create(&PostParams::default(), member).await?),
        Step::RecordMemberId { member, id, initial_cluster } => {
            patch_spec(member, json!({"id": format!("{id:x}"), "initialCluster": initial_cluster})).await?;
        }
        Step::SelectSurvivor { member } => patch_spec(member, json!({"begins": Begins::Recovering})).await?,
        Step::MarkJoined { member } => patch_spec(member, json!({"begins": Begins::Joined})).await?,
        Step::MarkForRemoval { member, reason } => patch_spec(member, json!({"leaves": reason})).await?,
        Step::Retire { member, restore } => retire(&members, member, Some(restore)).await?,
        Step::Reinstate { member } => retire(&members, member, None).await?,
        Step::RecordPeerUrl { member, peer_url } => patch_spec(member, json!({"peerUrl": peer_url})).await?,
        Step::UpdatePeerUrl { id, peer_url, .. } => leader_client(view, connections)?.update(*id, peer_url).await?,
        Step::AddLearner { peer_url, .. } => add_learner(peer_url, view, connections).await?,
        Step::PromoteLearner { id, .. } => leader_client(view, connections)?.promote(*id).await?,
        // No other voter may overrule the leader here: only the leader notices followers that can receive but not send.
        Step::RemoveMember { id, .. } => leader_client(view, connections)?.remove(*id).await?,
        // `reconcile::migration` executes this step, because it calls the migration mirror and not a member.
        Step::CutOver => {}
        // These steps only change the cluster's status, which has already been written. Pods get the new quota or
        // defaults from there.
        Step::RaiseQuota { .. } | Step::AdoptDefaults => {}
        Step::Defragment { id, .. } => client_of(*id, connections)?.defragment().await?,
        Step::Compact { revision } => leader_client(view, connections)?.compact(*revision).await?,
        Step::DisarmAlarm { id } => leader_client(view, connections)?.disarm_nospace(*id).await?,
        Step::FinalizeTakeover => {
            // The members compare their data first.
            let sizes = view.iter().flat_map(|view| view.statuses.values()).map(|status| status.database_bytes);
            let read_time = database::read_time(sizes.max().unwrap_or_default() as f64);
            leader_client(view, connections)?.finalize_takeover(read_time).await?;
        }
        Step::TransferLeadership { to, .. } => leader_client(view, connections)?.move_leader(*to).await?,
        Step::DeletePod { pod, uid } => {
            delete::<Pod>(client, namespace, pod, uid).await?;
        }
        Step::ResizePod { pod, uid, resources, hash } => {
            super::resize::pod(client, namespace, (pod, uid), resources, hash).await?
        }
        Step::DeletePvc { pvc, uid } => {
            delete::<PersistentVolumeClaim>(client, namespace, pvc, uid).await?;
        }
        Step::ExpandPvc { pvc, size } => {
            let volumes: Api<PersistentVolumeClaim> = Api::namespaced(client.clone(), namespace);
            volumes.patch(pvc, &PatchParams::default(), &Patch::Merge(resize_patch(size))).await?;
        }
        Step::DeleteMember { member } => delete_member(&members, member, namespace, client).await?,
    }
    Ok(())
}

/// Marks the member as replaced by the EtcdRestore with the uid `restore`, or clears that mark for `None`. A single
/// patch changes `spec.leaves` and the annotation, because the planner would misread one without the other.
async fn retire(members: &Api<EtcdMember>, member: &str, restore: Option<&String>) -> kube::Result<()> {
    let why = restore.map(|_| Leaves::Restored);
    let patch = json!({"metadata": {"annotations": {label::SUCCESSOR: restore}}, "spec": {"leaves": why}});
    members.patch(member, &PatchParams::default(), &Patch::Merge(patch)).await.map(drop)
}

/// Deletes the EtcdMember. First removes the annotation that marks its PVC as holding the cluster's data, because the
/// PVC may be retained.
async fn delete_member(members: &Api<EtcdMember>, member: &str, namespace: &str, client: &Client) -> kube::Result<()> {
    let volumes: Api<PersistentVolumeClaim> = Api::namespaced(client.clone(), namespace);
    let patch = Patch::Merge(json!({"metadata": {"annotations": {label::DATA_OF: null, label::REMOVED: "true"}}}));
    ignore_gone(volumes.patch_metadata(&name::pvc(member), &PatchParams::default(), &patch).await)?;
    ignore_gone(members.delete(member, &DeleteParams::default()).await)
}

/// Asks the leader to add a learner, and then one voter after another while they report an unhealthy cluster.
///
/// etcd judges that by the member's own connections, before it proposes anything. After one late failure of a message,
/// it counts a connected peer as inactive until that peer reconnects, which may never happen. A learner doesn't change
/// the quorum, so any voter may add it.
async fn add_learner(peer_url: &str, view: Option<&ClusterView>, connections: &Connections) -> Result<(), Error> {
    let first = leader_client(view, connections)?;
    let mut result = first.add_learner(peer_url).await.map_err(Error::from);
    let voters = view.map(ClusterView::ready_voters).unwrap_or_default();
    for (id, client) in &connections.clients {
        let is_other_voter = voters.contains(id) && client.member() != first.member();
        if is_other_voter && matches!(result, Err(Error::Unhealthy(_))) {
            result = client.add_learner(peer_url).await.map_err(Error::from);
        }
    }
    result
}

fn client_of(id: u64, connections: &Connections) -> Result<&etcd_client::Client, Error> {
    connections.clients.iter().find(|(found, _)| *found == id).map(|(_, client)| client).ok_or(Error::Unreachable)
}

/// Returns a client for the leader or, if the leader is unreachable, for a member that forwards the request.
pub fn leader_client<'a>(
    view: Option<&ClusterView>,
    connections: &'a Connections,
) -> Result<&'a etcd_client::Client, Error> {
    let leader = view.map(ClusterView::leader).unwrap_or_default();
    let is_voter = |id: u64| view.and_then(|view| view.entry(id)).is_some_and(|entry| !entry.is_learner);
    let preference = |(id, _): &&(u64, etcd_client::Client)| (*id == leader, is_voter(*id));
    connections.clients.iter().max_by_key(preference).map(|(_, client)| client).ok_or(Error::Unreachable)
}

#[cfg(test)]
mod tests {
    use std::convert::Infallible;
    use std::sync::Arc;

    use http_body_util::{BodyExt, Full};
    use hyper::header::{HeaderMap, HeaderValue};
    use hyper::server::conn::http2;
    use hyper::service::service_fn;
    use hyper_util::rt::{TokioExecutor, TokioIo};
    use parking_lot::Mutex;

    use super::*;
    use crate::observe::{EndpointStatus, MemberEntry};
    use crate::reconcile::fixture;

    const LEADER: u64 = 2;
    const LEARNER: u64 = 4;
    const UNHEALTHY: &str = "etcdserver: unhealthy cluster";

    /// Connects to a member that records its ID for each request, and fails it with `error` unless that is empty.
    async fn member(id: u64, error: &'static str, asked: Arc<Mutex<Vec<u64>>>) -> etcd_client::Client {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        let respond = service_fn(move |_| {
            asked.lock().push(id);
            let mut trailers = HeaderMap::new();
            trailers.insert("grpc-status", HeaderValue::from_static(if error.is_empty() { "0" } else { "14" }));
            trailers.insert("grpc-message", HeaderValue::from_static(error));
            let empty_message = Full::new(&[0_u8; 5][..]);
            let body = empty_message.with_trailers(std::future::ready(Some(Ok(trailers))));
            std::future::ready(Ok::<_, Infallible>(hyper::Response::new(body)))
        });
        tokio::spawn(async move {
            let stream = TokioIo::new(listener.accept().await.unwrap().0);
            http2::Builder::new(TokioExecutor::new()).serve_connection(stream, respond).await
        });
        etcd_client::Client::connect_to_url(&id.to_string(), &url, None).await.unwrap()
    }

    /// Executes a step on members 1 to 4, which respond with `errors`. Returns the result, and who was asked.
    async fn ask(step: &Step, errors: [&'static str; 4]) -> (Result<(), Error>, Vec<u64>) {
        let (mut view, mut connections, asked) = (ClusterView::default(), Connections::default(), Arc::default());
        for (id, error) in (1..).zip(errors) {
            view.entries.push(MemberEntry { id, is_learner: id == LEARNER, ..MemberEntry::default() });
            view.statuses.insert(id, EndpointStatus { leader: LEADER, ..EndpointStatus::default() });
            connections.clients.push((id, member(id, error, Arc::clone(&asked)).await));
        }
        let (client, _) = fixture::api(|_, _| (404, json!({})));
        let result = execute(step, "default", &client, Some(&view), &connections).await;
        (result, std::mem::take(&mut *asked.lock()))
    }

    fn add() -> Step {
        Step::AddLearner { member: "new".to_owned(), peer_url: "http://new:2380".to_owned() }
    }

    #[tokio::test]
    async fn other_voter_adds_learner_if_leader_reports_unhealthy_cluster() {
        let (result, asked) = ask(&add(), ["", UNHEALTHY, "", ""]).await;
        assert_eq!((result.is_ok(), asked), (true, vec![LEADER, 1]));
    }

    #[tokio::test]
    async fn addition_fails_if_all_voters_report_unhealthy_cluster() {
        let (result, asked) = ask(&add(), [UNHEALTHY, UNHEALTHY, UNHEALTHY, ""]).await;
        assert!(matches!(result, Err(Error::Unhealthy(_))), "{result:?}");
        assert_eq!(asked, [LEADER, 1, 3]);
    }

    #[tokio::test]
    async fn removal_that_leader_refuses_goes_to_no_other_voter() {
        let (result, asked) = ask(&Step::RemoveMember { member: None, id: 3 }, ["", UNHEALTHY, "", ""]).await;
        assert!(matches!(result, Err(Error::Unhealthy(_))), "{result:?}");
        assert_eq!(asked, [LEADER]);
    }

    #[tokio::test]
    async fn change_that_may_have_taken_effect_is_not_repeated() {
        for error in ["", "etcdserver: request timed out"] {
            let (result, asked) = ask(&add(), ["", error, "", ""]).await;
            assert_eq!((result.is_ok(), asked), (error.is_empty(), vec![LEADER]));
        }
    }
}
