//! Keeps the quotas, user limits and leader priorities of a cluster as declared. A failure shows only in the condition
//! `PolicyReady`, and holds nothing else back.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use kube::runtime::events::EventType;
use quorate_proto::policy::GetResponse;
use serde_json::json;

use super::user::Users;
use super::{Context, refetch, write_status};
use crate::crd::condition::POLICY_READY;
use crate::crd::policy::{ManagedRules, Rules};
use crate::crd::v1alpha1::EtcdCluster;
use crate::desired::user::ACCOUNT_PREFIX;
use crate::etcd_client::{self, Client};
use crate::observe::members::probe::Connections;
use crate::observe::zone::{self, Zone};
use crate::observe::{EtcdState, World};
use crate::plan::policy::{self, PolicyDecision};
use crate::plan::recovery::migrate;
use crate::plan::{self, Decision, readiness};
use crate::{act, events};

/// Bounds the delay of the next reconcile, which may have a member to repair.
const SYNC_TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Debug, thiserror::Error)]
enum Error {
    #[error("{0} runs etcd, which can't apply spec.policy: update the image, or remove spec.policy")]
    Unsupported(String),
    #[error("spec.policy is applied, except for the leader priority of {member}: {why}")]
    ZoneUnknown { member: String, why: String },
    #[error("spec.policy can't be applied")]
    Etcd(#[from] etcd_client::Error),
    #[error("status.policy can't be read or written")]
    Kubernetes(#[from] kube::Error),
    #[error("applying spec.policy timed out, and is retried")]
    Timeout,
}

impl Error {
    fn reason(&self) -> &'static str {
        match self {
            Self::Unsupported(_) => "PolicyUnsupported",
            Self::ZoneUnknown { .. } => "ZoneUnknown",
            Self::Etcd(_) | Self::Kubernetes(_) | Self::Timeout => "PolicyRefused",
        }
    }
}

/// Applies `spec.policy` if possible, and returns the condition `PolicyReady`. A cluster without a policy gets no
/// condition and no request.
pub(super) async fn reconcile(
    world: &World,
    users: &Users,
    decision: &Decision,
    connections: &Connections,
    context: &Context,
) -> Option<Condition> {
    declared(&world.cluster, users)?;
    let before = world.cluster.status.as_ref().map(|status| status.conditions.as_slice()).unwrap_or_default();
    let generation = world.cluster.metadata.generation;
    let condition = |what: (&str, &str, &str)| readiness::condition(before, POLICY_READY, what, generation, world.now);
    let Some(client) = idle_client(world, decision, connections) else {
        let current = before.iter().find(|one| one.type_ == POLICY_READY && one.observed_generation == generation);
        let message =
            "spec.policy is checked once a quorum responds, and no pause, step, restore or migration is under way";
        return Some(current.cloned().unwrap_or_else(|| condition(("Unknown", "PolicyPending", message))));
    };
    let result = tokio::time::timeout(SYNC_TIMEOUT, sync(world, users, client, context)).await;
    Some(match result.unwrap_or(Err(Error::Timeout)) {
        Ok(()) => condition(("True", "PolicyAsDeclared", "quotas, user limits and leader priorities are as declared")),
        Err(error) => condition(("False", error.reason(), &act::format_error(&error))),
    })
}

/// Like [`EtcdCluster::policy`], with the rules of the EtcdUsers. Returns `None` while some of those may be unknown.
fn declared(cluster: &EtcdCluster, users: &Users) -> Option<(Rules, ManagedRules)> {
    let status = cluster.status.as_ref();
    let mut accounts = status.and_then(|status| status.auth.as_ref()).into_iter().flat_map(|auth| &auth.users);
    if users.admitted.is_none() && accounts.any(|account| account.name.starts_with(ACCOUNT_PREFIX)) {
        return None;
    }
    let is_absent = cluster.spec.policy.is_none() && status.is_none_or(|status| status.policy.is_none());
    let (mut rules, managed) = if is_absent { Default::default() } else { cluster.policy()? };
    plan::user::add_rules(&mut rules, users.admitted.iter().flatten().map(|admitted| &admitted.user));
    (!is_absent || rules != Rules::default()).then_some((rules, managed))
}

/// Returns a connection if rules may change now. Steps go first, and a quota must not refuse a migration's writes.
fn idle_client<'a>(world: &World, decision: &Decision, connections: &'a Connections) -> Option<&'a Client> {
    let EtcdState::Available(view) = &world.etcd else { return None };
    let is_moving = migrate::is_in_progress(&world.cluster) || world.cluster.is_joining();
    let is_busy = decision.step.is_some() || world.restore.is_some() || is_moving;
    act::leader_client(Some(view), connections).ok().filter(|_| !is_busy && !world.cluster.spec.paused)
}

async fn sync(world: &World, users: &Users, client: &Client, context: &Context) -> Result<(), Error> {
    let Some(cluster) = refetch(&context.client, &world.cluster).await? else { return Ok(()) };
    let Some((rules, mut recorded)) = declared(&cluster, users) else { return Ok(()) };
    let found = match client.policy().await? {
        Some(found) => found,
        None if rules == Rules::default() => GetResponse::default(),
        None => return Err(Error::Unsupported(client.member().to_owned())),
    };
    let mut zones = BTreeMap::new();
    if !rules.leader_priorities.is_empty() {
        for member in &world.members {
            zones.insert(member.name(), zone::read(&context.client, member.pod.as_ref()).await);
        }
    }
    let mut before = recorded.clone();
    before.user_limits.extend(users.admitted.iter().flat_map(|admitted| plan::user::stale_limits(admitted, &found)));
    let PolicyDecision { changes, managed } = policy::next(&rules, &zones, &before, &found);
    if !changes.is_empty() {
        let intended = policy::write_ahead(&recorded, &managed);
        record(&cluster, &recorded, &intended, context).await?;
        recorded = intended;
        let note = changes.iter().map(policy::describe).collect::<Vec<_>>().join("; ");
        client.update_policy(changes).await?;
        let event = events::event(EventType::Normal, "PolicyChanged", "Policy", &note, None);
        context.events.publish(&world.cluster, vec![event]).await;
    }
    record(&cluster, &recorded, &managed, context).await?;
    zones.into_iter().try_for_each(|(member, zone)| match zone {
        Zone::Unknown(why) => Err(Error::ZoneUnknown { member, why }),
        Zone::Known(_) | Zone::Unscheduled => Ok(()),
    })
}

/// Records the quotas of these prefixes as managed, so that a later reconcile removes those that aren't declared.
pub(super) async fn manage_quotas(
    cluster: &EtcdCluster,
    prefixes: BTreeSet<String>,
    context: &Context,
) -> kube::Result<()> {
    if prefixes.is_empty() {
        return Ok(());
    }
    let Some(cluster) = refetch(&context.client, cluster).await? else { return Ok(()) };
    let recorded = cluster.status.as_ref().and_then(|status| status.policy.clone()?.ok()).unwrap_or_default();
    let added = ManagedRules { quotas: prefixes, ..ManagedRules::default() };
    record(&cluster, &recorded, &policy::write_ahead(&recorded, &added), context).await
}

/// Writes `status.policy`, or removes it if no rule is managed.
async fn record(cluster: &EtcdCluster, old: &ManagedRules, new: &ManagedRules, context: &Context) -> kube::Result<()> {
    let status = |rules: &ManagedRules| json!({"policy": (*rules != ManagedRules::default()).then_some(rules)});
    write_status(&context.client, cluster, Some(&status(old)), &status(new)).await
}
