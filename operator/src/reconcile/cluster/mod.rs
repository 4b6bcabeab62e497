//! Reconciles an `EtcdCluster`. Each reconcile executes at most one step.

mod comparison;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use kube::ResourceExt;
use kube::api::ListParams;
use kube::runtime::controller::Action;
use rand::seq::IndexedRandom;
use serde_json::json;

use super::{
    Context, Error, POLL_INTERVAL, RETRY_INTERVAL, STEP_DELAY, active_restore, adopt, auth, backups_of, join,
    migration, policy, refetch, saved, user, write_cluster_status,
};
use crate::act::{self, Refusals};
use crate::certificates::{Certificates, cert_manager, rotation};
use crate::crd::backup;
use crate::crd::status::Phase;
use crate::crd::v1alpha1::{EtcdBackup, EtcdCluster, EtcdRestore};
use crate::desired::name;
use crate::kubernetes::is_owned_by;
use crate::observe::kubernetes::ClusterObjects;
use crate::observe::members::Probed;
use crate::observe::members::login::RootPasswords;
use crate::observe::members::probe::Connections;
use crate::observe::saved::{SavedState, new_branch};
use crate::observe::{self, ActiveRestore, Member, World, decode, source};
use crate::plan::membership::pods;
use crate::plan::recovery::from_pvcs;
use crate::plan::storage::offline_expansion;
use crate::plan::{self, Decision, Step};
use crate::{events, ownership, status};

/// Number of consecutive failures after which the conditions of a cluster count as unknown.
const UNKNOWN_AFTER_FAILURES: u32 = 3;
/// Number of consecutive etcd errors that are retried without being reported, at about one per second. etcd rejects
/// membership changes for a few seconds after a member joins, and during elections.
const QUIET_RETRIES: u32 = 10;
/// Resync interval in steady state. Certificates expire, and a member can become unresponsive while its pod looks
/// healthy.
const RESYNC_INTERVAL: Duration = Duration::from_secs(60);

/// The observed state of a cluster, the open connections to its members, and the decision.
struct Observation {
    world: World,
    connections: Connections,
    passwords: RootPasswords,
    decision: Decision,
}

pub async fn reconcile(cluster: Arc<EtcdCluster>, context: Arc<Context>) -> Result<Action, Error> {
    let started = Instant::now();
    let uid = cluster.uid().unwrap_or_default();
    let (is_observed, result) = match cluster.metadata.deletion_timestamp {
        Some(_) => (true, join::leave(&cluster, &context).await),
        None => reconcile_live(&cluster, &context).await,
    };
    context.metrics.record_reconcile(result.is_ok(), started.elapsed());
    match &result {
        Ok(_) => context.backoff.forget(&uid),
        Err(error) => report_error(&cluster, &context, error, is_observed).await,
    }
    result
}

/// Also returns whether the cluster could be observed.
async fn reconcile_live(cluster: &EtcdCluster, context: &Context) -> (bool, Result<Action, Error>) {
    match adopt::run(cluster, context).await {
        Ok(None) => match observe_and_plan(cluster, context).await {
            Ok(None) => (true, Ok(Action::await_change())),
            Ok(Some(observation)) => (true, execute(observation, context).await),
            Err(error) => (false, Err(error)),
        },
        Ok(Some(delay)) => (false, Ok(Action::requeue(delay))),
        Err(error) => (false, Err(error.into())),
    }
}

/// Observes the cluster and decides what to do. Returns `None` if the cluster was deleted, or has another owner.
async fn observe_and_plan(cluster: &EtcdCluster, context: &Context) -> Result<Option<Observation>, Error> {
    match observe(cluster, context.caches.objects(cluster), context, false).await {
        Ok(observation) if is_converged(&observation) => return Ok(Some(observation)),
        // The cache can be stale, so reread everything from the API server before changing anything.
        Ok(_) | Err(Error::Certificates(_)) => {}
        Err(error) => return Err(error),
    }
    let Some((fresh, objects)) = observe::kubernetes::read(&context.client, cluster).await? else { return Ok(None) };
    if ownership::owner(&fresh) != ownership::owner(cluster) {
        return Ok(None);
    }
    observe(&fresh, objects, context, true).await.map(Some)
}

/// Updates users, roles, the policy, objects and the status, and then executes the planned step.
async fn execute(
    Observation { mut world, connections, passwords, decision }: Observation,
    context: &Context,
) -> Result<Action, Error> {
    join::sync_finalizer(&world, context).await?;
    let users = user::admit(&world, context).await?;
    world.auth = auth::reconcile(&world, &users, &connections, &passwords, context).await?;
    let namespace = world.cluster.namespace().unwrap_or_default();
    let (decision, is_refused) = if world.cluster.spec.paused {
        (decision, false)
    } else {
        ensure(&namespace, &world, decision, context).await?
    };
    let decision = auth::guard_restarts(&world, decision);
    world.policy_ready = policy::reconcile(&world, &users, &decision, &connections, context).await;
    report(&world, &decision, context).await?;
    let has_pending_user = user::report(&users, &world, &decision, context).await;
    match &decision.step {
        Some(step) => {
            log_step(&world.cluster, step, &decision.summary.message);
            execute_step(step, &namespace, &world, &connections, context).await
        }
        None => Ok(Action::requeue(delay_without_step(&world, &decision, is_refused || has_pending_user))),
    }
}

/// Returns the time until the next reconcile of a cluster that needs no step.
fn delay_without_step(world: &World, decision: &Decision, is_refused: bool) -> Duration {
    let is_steady =
        matches!(decision.summary.phase, Phase::Running | Phase::Hibernated | Phase::Paused | Phase::Invalid);
    let is_blocked = world.certificates.user_error.is_some()
        || is_refused
        || world.auth.as_ref().is_some_and(|auth| !auth.is_ready)
        || world.policy_ready.as_ref().is_some_and(|condition| condition.status == "False");
    let delay = match (is_blocked, is_steady) {
        (true, _) => RETRY_INTERVAL,
        (false, true) => RESYNC_INTERVAL,
        (false, false) => POLL_INTERVAL,
    };
    let exchange = world.certificates.rotation.as_ref().map(|(_, wait)| wait.unsigned_abs());
    exchange.map_or(delay, |wait| wait.min(delay))
}

/// Executes a step, after protecting the member's PV if the step could lose its data.
async fn execute_step(
    step: &Step,
    namespace: &str,
    world: &World,
    connections: &Connections,
    context: &Context,
) -> Result<Action, Error> {
    if *step == Step::CutOver {
        return migration::cut_over(namespace, world, context).await;
    }
    if let Some(member) = plan::storage::pv::to_retain_before(world, step)
        && !act::pv::protect_data(&context.client, namespace, world, member).await?
    {
        return Ok(Action::requeue(RETRY_INTERVAL));
    }
    if let Some(member) = plan::storage::pv::to_release_before(world, step) {
        act::pv::release(&context.client, member).await?;
    }
    let result = act::execute(step, namespace, &context.client, world.etcd.view(), connections).await;
    context.metrics.record_step(step.kind(), result.is_ok());
    result?;
    Ok(Action::requeue(STEP_DELAY))
}

/// Logs a step. The details are at debug level, because some steps contain whole objects.
fn log_step(cluster: &EtcdCluster, step: &Step, why: &str) {
    let (name, namespace) = (cluster.name_any(), cluster.namespace());
    tracing::info!(cluster = name, namespace, step = step.kind(), member = step.member(), "{why}");
    tracing::debug!(cluster = name, namespace, "{step:?}");
}

/// Creates and updates all objects of the cluster. If Kubernetes refuses an object, the status reports it, and only a
/// step that needs this object is held back. Returns the decision, and whether anything was refused.
async fn ensure(
    namespace: &str,
    world: &World,
    decision: Decision,
    context: &Context,
) -> Result<(Decision, bool), Error> {
    let mut refusals = Refusals::default();
    act::ensure_all(&context.client, namespace, world, &context.caches, &mut refusals).await?;
    for secret in context.secrets.get(&context.client, &world.cluster, false).await? {
        if is_owned_by(&secret, world.cluster.metadata.uid.as_deref()) {
            refusals.record(act::sync_inherited(&context.client, &world.cluster, &secret).await)?;
        }
    }
    refusals.record(sync_pod_monitor(namespace, world, context).await)?;
    refusals.record(migration::sync_mirror(namespace, world, context).await)?;
    let mut expansion_errors = Refusals::default();
    let decision = check_expansion(namespace, world, decision, context, &mut expansion_errors).await?;
    let admitted = match &decision.replacement_pod {
        Some(pod) => {
            let admitted = act::dry_run_create(&context.client, namespace, pod.as_ref()).await;
            refusals.record_for(&act::describe_pod(&pod.name_any()), admitted)?.is_some()
        }
        None => true,
    };
    // Don't bootstrap while objects with other owners occupy names that the cluster needs.
    let has_conflict = world.members.is_empty() && refusals.has_name_conflict();
    let decision = if admitted && !has_conflict { decision } else { decision.without_step() };
    let (messages, mut expansion_errors) = (refusals.into_messages(), expansion_errors.into_messages());
    expansion_errors.extend(plan::storage::volume::infeasible_message(world));
    Ok((
        decision.with_refusals(&messages).with_refused_expansions(&expansion_errors),
        !messages.is_empty() || !expansion_errors.is_empty(),
    ))
}

/// Dry-runs a planned PVC expansion, and replans without it if the API server rejects it.
async fn check_expansion(
    namespace: &str,
    world: &World,
    mut decision: Decision,
    context: &Context,
    refusals: &mut Refusals,
) -> Result<Decision, Error> {
    let mut refused = Vec::new();
    while let Some(Step::ExpandPvc { pvc, size }) = &decision.step {
        let (target, remedy) = if world.cluster.spec.storage.size == *size {
            ("spec.storage.size", "set the field back to status.volumeSize")
        } else {
            (size.0.as_str(), "remove spec.storage.maxSize")
        };
        let class = storage_class_of(world, pvc);
        let what = format!(
            "{pvc} can't grow to {target}: set allowVolumeExpansion in the storage class {class:?}, or {remedy}"
        );
        let result = act::dry_run_expand(&context.client, namespace, pvc, size).await;
        if refusals.record_for(&what, result)?.is_some() {
            break;
        }
        refused.push(size.clone());
        let mut without = World { refused_sizes: refused.clone(), ..world.clone() };
        decision = context.update_gate.plan(&mut without, true);
    }
    Ok(decision)
}

/// Returns the name of a PVC's storage class.
fn storage_class_of<'a>(world: &'a World, volume: &str) -> &'a str {
    let mut pvcs = world.members.iter().filter_map(|member| member.pvc.as_ref());
    let pvc = pvcs.find(|pvc| pvc.name_any() == volume);
    pvc.and_then(|pvc| pvc.spec.as_ref()?.storage_class_name.as_deref()).unwrap_or_default()
}

/// Returns the EtcdRestore that is changing this cluster.
async fn find_restore(
    cluster: &EtcdCluster,
    has_retired: bool,
    context: &Context,
    bypass_cache: bool,
) -> kube::Result<Option<Arc<EtcdRestore>>> {
    let (namespace, name) = (cluster.namespace(), cluster.name_any());
    let all = context.caches.full_restores();
    let is_match = |restore: &Arc<EtcdRestore>| restore.namespace() == namespace && restore.spec.cluster_name == name;
    let is_known = all.iter().any(is_match);
    if !bypass_cache || !(is_known || has_retired) {
        return Ok(active_restore(&all, namespace.as_deref(), &name));
    }
    let fresh = decode::list(&context.client, namespace.as_deref().unwrap_or_default(), &ListParams::default()).await?;
    let fresh: Vec<Arc<EtcdRestore>> = fresh.into_iter().map(Arc::new).collect();
    Ok(active_restore(&fresh, namespace.as_deref(), &name))
}

fn restore_request(restore: &EtcdRestore) -> Option<ActiveRestore> {
    Some(ActiveRestore {
        name: restore.name_any(),
        uid: restore.uid()?,
        replaces: u64::from_str_radix(restore.spec.confirm.as_ref()?, 16).ok()?,
        old_volumes: restore.spec.old_volumes,
        restored: restore.status.as_ref().and_then(|status| status.restored.clone()),
        database_size: restore.status.as_ref().and_then(|status| status.database_size.clone()).map(Quantity),
    })
}

async fn observe(
    cluster: &EtcdCluster,
    objects: ClusterObjects,
    context: &Context,
    bypass_cache: bool,
) -> Result<Observation, Error> {
    let now = Timestamp::now();
    let ClusterObjects { members, stale_members, retained_pvcs } = objects;
    let (retired, members): (Vec<Member>, Vec<Member>) = members.into_iter().partition(Member::is_retired);
    let restore = find_restore(cluster, !retired.is_empty(), context, bypass_cache).await?;
    let bootstrap_source = source::resolve(&context.client, cluster, &members, restore.as_deref()).await?;
    let targets = observe::kubernetes::targets(&members);
    let issued = if bypass_cache && !cluster.spec.paused { apply_certificates(cluster, context).await } else { Ok(()) };
    let mut secrets = context.secrets.get(&context.client, cluster, bypass_cache).await?;
    let has_served = !members.iter().all(pods::may_start_empty);
    let rotator = rotation::CertReconciler {
        client: &context.client,
        cluster,
        members: &targets,
        has_served,
        now,
        is_fresh: bypass_cache,
    };
    let certificates = match (rotator.update(&mut secrets).await, issued) {
        (Ok(certificates), Ok(())) => certificates,
        // Applying the cert-manager Certificates failed. Report the error and continue with the current certificates.
        (Ok(certificates), Err(error)) => Certificates { user_error: Some(act::format_error(&error)), ..certificates },
        (Err(_), Err(error)) => return Err(error),
        (Err(error), Ok(())) => return Err(error.into()),
    };
    let tls = rotation::client_tls(cluster, &secrets)?;
    context.secrets.store(cluster, secrets);
    let Probed { etcd, connections, passwords } =
        observe::members::observe(&context.client, cluster, &members, tls).await?;
    let mut world = World {
        cluster: cluster.clone(),
        new_member_name: new_member_name(cluster, members.iter().chain(&retired)),
        zones: observe::zone::before_scale_down(&context.client, cluster, &members).await,
        nodes: observe::node::if_shared(&context.client, cluster, &members).await,
        members,
        retired,
        restore: restore.as_deref().and_then(restore_request),
        stale_members,
        retained_pvcs,
        fleet: context.fleet(),
        is_backup_running: is_backup_running(cluster, context),
        refused_sizes: Vec::new(),
        mirror: migration::mirror_status(cluster, context).await,
        worker_image: context.worker_image.clone(),
        platform: context.platform.clone(),
        bootstrap_source,
        etcd,
        now,
        default_image: context.image.clone(),
        certificates,
        auth: None,
        policy_ready: None,
        pvc_comparison: None,
        survivor_comparisons: BTreeMap::new(),
    };
    if bypass_cache {
        world.pvc_comparison = comparison::of_pvcs(&world, context).await?;
        world.survivor_comparisons = comparison::of_survivor(&world, context).await?;
    }
    let decision = context.update_gate.plan(&mut world, bypass_cache);
    Ok(Observation { world, connections, passwords, decision })
}

/// Returns whether a pod is taking a backup of the cluster.
fn is_backup_running(cluster: &EtcdCluster, context: &Context) -> bool {
    let backups = backups_of(context, &cluster.namespace().unwrap_or_default(), &cluster.name_any());
    let phase = |backup: &Arc<EtcdBackup>| backup.status.as_ref()?.phase;
    backups.iter().any(|backup| phase(backup) == Some(backup::Phase::Running))
}

/// Returns whether the cluster needs no change, according to the cached objects.
fn is_converged(Observation { world, decision, .. }: &Observation) -> bool {
    let needs_work = |member: &Member| {
        member.retained_pv().is_some()
            || member.has_pvc_finalizer()
            || pods::needs_pod(world, member)
            || pods::needs_pvc(world, member)
            || pods::could_rebootstrap(member)
            || !offline_expansion::annotation_changes(world, member).is_empty()
            || member.pod.as_ref().is_some_and(|pod| pods::has_stale_certificates(world, pod))
    };
    decision.step.is_none()
        && decision.summary.phase == Phase::Running
        && world.certificates.rotation.is_none()
        && world.certificates.user_error.is_none()
        && world.restore.is_none()
        && world.retired.is_empty()
        // Every reconciled EtcdCluster has an annotation with a copy of its status. If it is missing, the cached object
        // may be stale and must be reread.
        && SavedState::from_annotation(&world.cluster).is_some()
        && !world.members.iter().any(needs_work)
}

/// Returns an unused member name with a random five-character suffix, so that names practically never repeat.
///
/// The first member's name is deterministic, to prevent split brain. Otherwise two concurrent operators or a delayed
/// API request could create two first members, and each would bootstrap a cluster.
fn new_member_name<'a>(cluster: &EtcdCluster, members: impl Iterator<Item = &'a Member> + Clone) -> String {
    const ALPHABET: &[u8] = b"bcdfghjklmnpqrstvwxz2456789";
    let cluster_name = cluster.name_any();
    if members.clone().next().is_none() && !cluster.is_joining() {
        return name::bootstrap_member(&cluster_name, &cluster.uid().unwrap_or_default());
    }
    let mut random = rand::rng();
    loop {
        let suffix: String =
            (0..5).filter_map(|_| ALPHABET.choose(&mut random).map(|character| char::from(*character))).collect();
        let name = format!("{cluster_name}-{suffix}");
        if members.clone().all(|member| member.name() != name) {
            return name;
        }
    }
}

async fn sync_pod_monitor(namespace: &str, world: &World, context: &Context) -> kube::Result<()> {
    let uid = world.cluster.uid().unwrap_or_default();
    let wanted = json!(world.cluster.spec.monitoring.pod_monitor).to_string();
    if context.unwatched.is_due(&uid, "PodMonitor", &wanted) {
        act::sync_pod_monitor(&context.client, namespace, world).await?;
        context.unwatched.record_applied(&uid, "PodMonitor", wanted);
    }
    Ok(())
}

/// Creates the Certificate objects of cert-manager, before their Secrets are read.
async fn apply_certificates(cluster: &EtcdCluster, context: &Context) -> Result<(), Error> {
    let uid = cluster.uid().unwrap_or_default();
    let wanted = json!(cert_manager::certificates(cluster)).to_string();
    // If cert-manager's CRD isn't installed, the next reconcile retries.
    if context.unwatched.is_due(&uid, "Certificate", &wanted)
        && cert_manager::apply(&context.client, cluster).await.map_err(rotation::Error::from)?
    {
        context.unwatched.record_applied(&uid, "Certificate", wanted);
    }
    Ok(())
}

async fn report(world: &World, decision: &Decision, context: &Context) -> Result<(), Error> {
    let status = status::compute(world, decision);
    context.metrics.record_cluster(&world.cluster, &status);
    let mut events = events::for_decision(&world.cluster, decision, &status);
    events.extend(world.auth.as_ref().and_then(events::for_auth));
    events.extend(events::for_policy(world));
    events.extend(events::for_warnings(world));
    context.events.publish(&world.cluster, events).await;
    let cluster = &world.cluster;
    write_cluster_status(&context.client, cluster, &status).await?;
    let mut saved = SavedState::new(cluster, &status, context.kubernetes_id().await?);
    saved.members =
        world.members.iter().chain(&world.retired).map(|member| (member.name(), member.object.spec.clone())).collect();
    if from_pvcs::is_in_progress(world) {
        // This cluster bootstraps from existing PVCs, which may be clones from a running cluster with the same cluster
        // id. Give its backups their own tag (`branch`), so that the two clusters' backups don't mix.
        saved.branch = Some(new_branch(cluster));
    }
    Ok(saved::save(context, cluster, &saved).await?)
}

/// Reports a reconcile error in the status. If observing the cluster keeps failing, its conditions become `Unknown`.
async fn report_error(cluster: &EtcdCluster, context: &Context, error: &Error, is_observed: bool) {
    let message = act::format_error(error);
    let failures = context.backoff.failures(&cluster.uid().unwrap_or_default());
    if matches!(error, Error::Act(act::Error::Etcd(_) | act::Error::Unhealthy(_))) && failures < QUIET_RETRIES {
        tracing::debug!(cluster = cluster.name_any(), namespace = cluster.namespace(), "{message}");
        return;
    }
    tracing::warn!(cluster = cluster.name_any(), namespace = cluster.namespace(), "{message}");
    let is_persistent = failures >= UNKNOWN_AFTER_FAILURES;
    // Set the conditions to `Unknown` only if reading the cluster's state keeps failing, not after a single error.
    let unknown = !is_observed && is_persistent;
    let update = async {
        // Refetch the cluster, so that stale fields don't overwrite the rest of the status.
        let Some(cluster) = refetch(&context.client, cluster).await? else { return Ok(()) };
        let status = status::with_error(&cluster, &message, unknown, Timestamp::now());
        write_cluster_status(&context.client, &cluster, &status).await
    };
    if let Err(error) = update.await {
        tracing::debug!(error = &error as &dyn std::error::Error, "the status could not be written either");
    }
}

#[cfg(test)]
mod tests {
    use std::io::Read as _;

    use k8s_openapi::api::core::v1::Pod;
    use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
    use kube::runtime::events::EventType;

    use super::*;
    use crate::crd::condition::Reason;
    use crate::etcd_client;
    use crate::observe::Alarm;
    use crate::plan::fixture::Sim;
    use crate::reconcile::fixture;

    /// The step contains the whole EtcdMember, which must not be logged at info level.
    #[test]
    fn reconcile_step_is_logged_as_one_short_line() {
        let (mut reader, writer) = std::io::pipe().unwrap();
        let lines = tracing_subscriber::fmt().json().flatten_event(true);
        let lines = lines.with_writer(move || writer.try_clone().unwrap()).finish();
        let world = Sim::new(3).world();
        let decision = plan::next(&world);
        let write = || log_step(&world.cluster, decision.step.as_ref().unwrap(), &decision.summary.message);
        // Register a second subscriber to keep this test from flaking. tracing caches globally whether a log statement
        // is enabled. With only one subscriber, another test's thread could cache it as disabled.
        let _second = tracing::Dispatch::new(tracing::subscriber::NoSubscriber::default());
        tracing::subscriber::with_default(lines, write);
        let mut text = String::new();
        reader.read_to_string(&mut text).unwrap();
        assert!(text.contains(r#""cluster":"a""#) && text.contains(r#""step":"Intend""#), "{text}");
        assert!(text.lines().count() == 1 && text.len() < 300, "{text}");
    }

    #[test]
    fn only_first_member_name_is_deterministic() {
        let cluster = Sim::converged(1).cluster;
        let first = || new_member_name(&cluster, std::iter::empty());
        assert_eq!(first(), first());
        let members = Sim::converged(1).world().members;
        let another = || new_member_name(&cluster, members.iter());
        assert_ne!(another(), another());
    }

    /// etcd rejects MemberAdd until all members have been connected for 5 s.
    #[tokio::test]
    async fn transient_etcd_rejection_is_not_reported() {
        let (client, requests) = fixture::api(|_, _| (404, json!({"status": "Failure", "code": 404})));
        let context = fixture::context(client, fixture::cache(Vec::new()));
        let cluster = Sim::converged(1).cluster;
        let status = Box::new(tonic::Status::unavailable("etcdserver: unhealthy cluster"));
        let refusal = etcd_client::Error::Rpc { member: "a-1".to_owned(), status };
        let error = Error::Act(refusal.into());
        for _ in 0..QUIET_RETRIES {
            report_error(&cluster, &context, &error, true).await;
            context.backoff.next("uid");
        }
        assert_eq!(requests.lock().len(), 0);
        report_error(&cluster, &context, &error, true).await;
        assert_eq!(requests.lock().len(), 1);
    }

    #[tokio::test]
    async fn events_are_aggregated_only_with_identical_message() {
        let (client, requests) = fixture::api(|_, sent| (200, sent));
        let context = fixture::context(client, fixture::cache(Vec::new()));
        let cluster = Sim::converged(1).cluster;
        for note in ["all 3 members serve", "all 5 members serve", "all 3 members serve"] {
            let event = events::event(EventType::Normal, "AsWanted", "Observe", note, None);
            context.events.publish(&cluster, vec![event]).await;
        }
        let methods: Vec<String> =
            requests.lock().iter().filter_map(|line| Some(line.split_once(' ')?.0.to_owned())).collect();
        assert_eq!(methods, ["POST", "POST", "PATCH"]);
    }

    /// The storage class has no `allowVolumeExpansion`.
    #[tokio::test]
    async fn rejected_pvc_expansion_does_not_block_rolling_update() {
        let message = "only dynamically provisioned pvc can be resized";
        let refusal = json!({"status": "Failure", "code": 403, "reason": "Forbidden", "message": message});
        let (client, _) = fixture::api(move |_, _| (403, refusal.clone()));
        let context = fixture::context(client, fixture::cache(Vec::new()));
        let mut sim = Sim::converged(3);
        sim.cluster.spec.storage.max_size = Some(Quantity("64Gi".to_owned()));
        sim.alarms.insert((sim.leader, Alarm::DiskFull));
        sim.cluster.spec.etcd.snapshot_count = Some(5000);
        let pvcs = sim.pvcs.values_mut().filter_map(|pvc| pvc.spec.as_mut());
        pvcs.for_each(|spec| spec.storage_class_name = Some("fixed".to_owned()));
        for size in ["8Gi", "16Gi"] {
            sim.cluster.spec.storage.size = Quantity(size.to_owned());
            let (world, mut refusals) = (sim.world(), Refusals::default());
            let wanted = plan::next(&world);
            assert!(matches!(wanted.step, Some(Step::ExpandPvc { .. })));
            let decision = check_expansion("ns", &world, wanted, &context, &mut refusals).await.unwrap();
            let reported = decision.with_refused_expansions(&refusals.into_messages());
            assert!(matches!(reported.step, Some(Step::DeletePod { .. })), "{reported:?}");
            assert_eq!((reported.summary.phase, reported.summary.reason), (Phase::Changing, Reason::RollingOut));
            assert!(reported.summary.message.contains("the storage class \"fixed\""), "{}", reported.summary.message);
        }
    }

    #[tokio::test]
    async fn pod_dry_run_fails_when_admission_webhook_is_unreachable() {
        let message = "Internal error occurred: failed calling webhook \"pods.test\": connection refused";
        let refusal = json!({"status": "Failure", "code": 500, "reason": "InternalError", "message": message});
        let (client, _) = fixture::api(move |_, _| (500, refusal.clone()));
        assert!(act::dry_run_create(&client, "ns", &Pod::default()).await.is_err());
    }
}
