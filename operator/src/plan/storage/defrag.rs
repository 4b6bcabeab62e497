//! Automatic defragmentation, and recovery from NOSPACE alarms. A database keeps the space of deleted data until it is
//! defragmented, and etcd rejects writes at the backend quota. Defragmentation can block a member, so it runs on one
//! member at a time, and the leader transfers leadership first.

use jiff::{SignedDuration, Timestamp};

use super::{history, volume};
use crate::crd::condition::Reason;
use crate::crd::maintenance::Auto;
use crate::crd::status::Phase;
use crate::desired::{flags, quantity};
use crate::observe::members::etcd::LiveData;
use crate::observe::{ClusterView, EndpointStatus, MemberEntry, World, pod};
use crate::plan::membership::scale_down;
use crate::plan::rollout::window;
use crate::plan::step::{Decision, Step, Summary};

/// The NOSPACE alarm is disarmed once all databases are within this percentage of the quota. Above it, the alarm would
/// soon return.
const DISARM_PERCENT: i64 = 90;
/// Defragmentation frees enough space only if the size in use is within this percentage of the quota.
const MAX_IN_USE_PERCENT: i64 = 85;
/// During a NOSPACE alarm, history is compacted down to this percentage of the quota. With less free space, the alarm
/// would return before the members may be defragmented again.
const COMPACTED_PERCENT: i64 = 65;
/// Minimum interval between defragmentations of a member during a NOSPACE alarm.
const ALARM_DEFRAG_INTERVAL: SignedDuration = SignedDuration::from_mins(10);
/// Minimum interval between routine defragmentations of a member.
const ROUTINE_DEFRAG_INTERVAL: SignedDuration = SignedDuration::from_hours(24);
/// Maximum size in use for automatic defragmentation. With more, etcd could block for so long that Kubernetes restarts
/// it.
const MAX_DEFRAG_BYTES: i64 = 4 << 30;
/// Fraction of the disk that the database and its copy may use during defragmentation. The WAL needs the rest.
const MAX_DISK_FRACTION: f64 = 0.75;

/// Advice for a NOSPACE alarm that the operator won't resolve.
const MANUAL_ADVICE: &str = "delete keys, compact and run `etcdctl defrag`, or raise spec.etcd.quotaBackendBytes; then run `etcdctl alarm disarm`";

/// Defragments the next member whose database is at least half the quota and at least half free space. With one or two
/// members this blocks clients, so it requires an explicit maintenance window.
pub fn routine(world: &World, view: &ClusterView) -> Option<Decision> {
    let maintenance = &world.cluster.spec.maintenance;
    let is_disruptive = view.voters().count() <= 2;
    if !is_enabled(world) || is_disruptive && maintenance.windows.is_empty() || !window::is_open(maintenance, world.now)
    {
        return None;
    }
    let quota = flags::quota_bytes(&world.cluster, volume::min_size_bytes(world));
    let helps = |status: &EndpointStatus| {
        status.database_bytes >= quota / 2
            && status.in_use_bytes <= status.database_bytes / 2
            && defrag_risk(world, status, status.in_use_bytes).is_none()
    };
    let (step, what) = defragment(world, view, ROUTINE_DEFRAG_INTERVAL, helps)?;
    let message = format!("all {} members serve; {what}", world.desired_replicas());
    Some(Summary::new(Phase::Running, Reason::AsWanted, message).with_step(step))
}

/// Resolves the NOSPACE alarm of member `id`, or reports why the operator can't.
pub fn handle_nospace(world: &World, view: &ClusterView, id: u64, name: &str) -> Decision {
    let summary = |what: &str| {
        let contents = history::describe(world, view);
        let message =
            format!("the database of {name} has reached its quota with {contents}, and writes are refused: {what}");
        Summary::new(Phase::Degraded, Reason::NoSpace, message)
    };
    match next_nospace_step(world, view, id) {
        Ok((step, what)) => summary(&what).with_step(step),
        Err(why) => summary(&why).waiting(),
    }
}

/// Returns the next step for resolving a NOSPACE alarm, with a status message. The error is advice for the user.
fn next_nospace_step(world: &World, view: &ClusterView, id: u64) -> Result<(Step, String), String> {
    if !is_enabled(world) {
        return Err(MANUAL_ADVICE.to_owned());
    }
    let quota = flags::quota_bytes(&world.cluster, volume::min_size_bytes(world));
    let is_below = |bytes: i64, percent: i64| bytes.saturating_mul(100) <= quota.saturating_mul(percent);
    let statuses: Vec<&EndpointStatus> =
        world.local_voters(view).filter_map(|entry| view.statuses.get(&entry.id)).collect();
    if statuses.iter().all(|status| is_below(status.database_bytes, DISARM_PERCENT)) {
        return Ok((Step::DisarmAlarm { id }, "there is free space again, and the alarm is disarmed".to_owned()));
    }
    let obstacle = |data: i64| match is_below(data, MAX_IN_USE_PERCENT) {
        true => statuses.iter().find_map(|status| defrag_risk(world, status, data)),
        false => Some(full_database_advice(world)),
    };
    // A compaction waits only for the leader's rows, so the others may be larger for a moment.
    let in_use = statuses.iter().map(|status| status.in_use_bytes);
    let least = in_use.clone().min().unwrap_or_default();
    let compact = history::compact_older_half(world, view)
        .map(|step| (step, "the older half of its history is compacted".to_owned()));
    if let Some(why) = obstacle(least) {
        match view.live_data {
            LiveData::Bytes(live) => obstacle(live).map_or(Ok(()), Err)?,
            LiveData::NotReported => {}
            LiveData::Unknown => return Err("waiting for the leader to measure its live data".to_owned()),
        }
        return compact.ok_or(why);
    }
    // Members that report their live data compact by themselves.
    if let Some(compact) =
        compact.filter(|_| view.live_data == LiveData::NotReported && !is_below(least, COMPACTED_PERCENT))
    {
        return Ok(compact);
    }
    if obstacle(in_use.max().unwrap_or_default()).is_some() {
        return Err("waiting until all members have removed the compacted history".to_owned());
    }
    let wait = "defragmentation will free space, and starts when all pods are ready, no backup is being taken, and some minutes have passed since \
                the last one";
    defragment(world, view, ALARM_DEFRAG_INTERVAL, |status| !is_below(status.database_bytes, DISARM_PERCENT))
        .ok_or_else(|| wait.to_owned())
}

/// Returns why defragmentation could crash the member, with `data` bytes in use.
fn defrag_risk(world: &World, status: &EndpointStatus, data: i64) -> Option<String> {
    if data > MAX_DEFRAG_BYTES {
        let shown = quantity::format_bytes(data);
        return Some(format!(
            "with {shown} of data, a defragmentation takes too long for the operator; {MANUAL_ADVICE}"
        ));
    }
    // Defragmentation writes a copy of the database. If the disk fills up, the member exits, and the partial copy can
    // prevent its restart.
    let disk = quantity::bytes(&volume::min_size(world)?)?;
    let needed = status.database_bytes.saturating_add(data) as f64;
    (needed > MAX_DISK_FRACTION * disk).then(|| {
        "the volumes lack free space for the copy that defragmentation creates: raise spec.storage.size".to_owned()
    })
}

/// Returns whether the operator may defragment automatically.
///
/// It never does if others manage some of the members: they don't coordinate with this operator, and could block a
/// quorum of members at once. Nor does it with in-memory storage: defragmentation copies the database, and running out
/// of memory would lose the member's data.
fn is_enabled(world: &World) -> bool {
    world.cluster.spec.maintenance.auto != Auto::Disabled && !world.cluster.has_remote_members() && world.has_volumes()
}

/// Returns advice for a database that the operator can't shrink enough.
fn full_database_advice(world: &World) -> String {
    let spec = &world.cluster.spec;
    // The default quota depends on the volume size, so a pending expansion may raise it.
    if let Some(progress) = volume::progress(world).filter(|_| spec.etcd.quota_backend_bytes.is_none()) {
        return progress;
    }
    let quota = match (spec.etcd.quota_backend_bytes, &spec.storage.max_size) {
        (None, Some(_)) => "spec.storage.maxSize",
        _ => "spec.etcd.quotaBackendBytes",
    };
    match spec.etcd.keeps_all_history() {
        true => format!("remove spec.etcd.autoCompaction, whose retention of 0 keeps all history, or raise {quota}"),
        false => format!("delete keys, or raise {quota}"),
    }
}

/// Returns the next defragmentation or leadership transfer, with a status message. `need` selects the members to
/// defragment.
fn defragment(
    world: &World,
    view: &ClusterView,
    min_interval: SignedDuration,
    need: impl Fn(&EndpointStatus) -> bool,
) -> Option<(Step, String)> {
    let is_due = |entry: &&MemberEntry| {
        let interval_elapsed =
            last_defragmented(world, &entry.name).is_none_or(|last| world.now.duration_since(last) > min_interval);
        interval_elapsed && view.statuses.get(&entry.id).is_some_and(&need)
    };
    let entry = world.local_voters(view).filter(is_due).min_by_key(|entry| entry.id == view.leader())?;
    // Wait until all voters are ready, so that only one member is blocked at a time. Also wait for a running backup:
    // defragmentation would block the member until the backup has read the whole snapshot.
    let is_ready = |voter| world.member_of(voter).and_then(|member| member.pod.as_ref()).is_some_and(pod::is_ready);
    if world.is_backup_running || !world.local_voters(view).all(is_ready) {
        return None;
    }
    let name = &entry.name;
    if entry.id == view.leader()
        && let Some(to) = scale_down::transferee(world, view, entry.id)
    {
        let what = format!("{name} is the leader, and transfers leadership before it is defragmented");
        return Some((Step::TransferLeadership { from: entry.id, to }, what));
    }
    Some((Step::Defragment { member: name.clone(), id: entry.id }, format!("{name} is defragmented")))
}

/// Returns when the operator last defragmented the member.
fn last_defragmented(world: &World, name: &str) -> Option<Timestamp> {
    let members = &world.cluster.status.as_ref()?.members;
    members.iter().find(|member| member.name == name)?.defragmented.as_ref().map(|time| time.0)
}

#[cfg(test)]
mod tests {
    use jiff::SignedDuration;
    use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
    use serde_json::json;

    use crate::crd::condition::Reason;
    use crate::crd::maintenance::Auto;
    use crate::crd::repair;
    use crate::crd::status::Phase;
    use crate::desired::flags;
    use crate::observe::{Alarm, World};
    use crate::plan::fixture::guards::*;
    use crate::plan::fixture::{Fault, Sim};
    use crate::plan::step::Step;

    /// Sets each member's database size and size in use, in MiB. The default quota is 2 GiB.
    fn fill(sim: &mut Sim, size: i64, data: i64) {
        sim.databases = sim.entries.iter().map(|entry| (entry.id, (size << 20, data << 20))).collect();
    }

    #[test]
    fn nospace_alarm_is_handled_while_a_member_is_missing() {
        let alarm = With(|world| status_mut(world, 0).alarms.extend([(1, Alarm::NoSpace)]));
        assert_allowed_by(
            plans("ClearAlarm"),
            &[Down(2), PodStuck(2), Repair(repair::Auto::DataLoss), HourLater],
            &[alarm],
        );
        assert_allowed_by(plans("ClearAlarm"), &[Learner(2), Down(2), PodStuck(2), Joining(2), HourLater], &[alarm]);
    }

    /// Returns a cluster of three whose databases are full, and the number of steps so far.
    fn with_nospace_alarm(size: i64, data: i64) -> (Sim, usize) {
        let mut sim = Sim::converged(3);
        fill(&mut sim, size, data);
        let member = sim.follower();
        sim.alarms.insert((member, Alarm::NoSpace));
        let before = sim.steps.len();
        (sim, before)
    }

    /// Returns the storage requests of the PVCs.
    fn pvc_sizes(sim: &Sim) -> Vec<String> {
        let pvcs = sim.pvcs.values().map(|pvc| pvc.spec.as_ref().unwrap().resources.as_ref().unwrap());
        pvcs.map(|resources| resources.requests.as_ref().unwrap()["storage"].0.clone()).collect()
    }

    #[test]
    fn defrag_runs_one_member_at_a_time_and_leader_last() {
        let mut sim = Sim::converged(3);
        let (before, leader) = (sim.steps.len(), sim.name_of(sim.leader));
        fill(&mut sim, 1500, 400);
        assert_eq!(sim.reconcile(Fault::None).summary.phase, Phase::Running);
        sim.converge();
        assert_eq!(sim.step_kinds().split_off(before), ["Defragment", "Defragment", "HandOver", "Defragment"]);
        assert!(matches!(sim.steps.last(), Some(Step::Defragment { member, .. }) if *member == leader));
        // An ineffective defragmentation isn't repeated within a day.
        fill(&mut sim, 1500, 400);
        sim.converge();
        assert_eq!(sim.steps.len(), before + 4);
        sim.now += SignedDuration::from_hours(25);
        sim.converge();
        assert_eq!(sim.steps.len(), before + 8);
    }

    #[test]
    fn defrag_is_skipped_when_gain_is_small_or_disabled() {
        for (size, data, auto) in [(1500, 1000, Auto::All), (500, 10, Auto::All), (1500, 400, Auto::Disabled)] {
            let mut sim = Sim::converged(3);
            let before = sim.steps.len();
            sim.cluster.spec.maintenance.auto = auto;
            fill(&mut sim, size, data);
            assert_eq!((sim.converge().summary.phase, sim.steps.len()), (Phase::Running, before));
        }
    }

    /// With one or two members, defragmentation blocks clients.
    #[test]
    fn defrag_of_one_or_two_members_requires_maintenance_window() {
        for replicas in [1, 2] {
            let mut sim = Sim::converged(replicas);
            let before = sim.steps.len();
            fill(&mut sim, 1500, 400);
            sim.converge();
            assert_eq!(sim.steps.len(), before);
            let always = json!({"windows": [{"schedule": "* * * * *", "minutes": 10}]});
            sim.cluster.spec.maintenance = serde_json::from_value(always).unwrap();
            sim.converge();
            assert!(sim.step_kinds().split_off(before).contains(&"Defragment"), "{replicas}");
        }
    }

    /// etcd closes its database to finish a defragmentation, which blocks until all snapshots have been read.
    #[test]
    fn defrag_waits_for_running_backup() {
        let (mut sim, before) = with_nospace_alarm(2040, 1500);
        sim.is_backup_running = true;
        let message = sim.converge().summary.message;
        assert!(message.contains("no backup is being taken") && sim.steps.len() == before, "{message}");
        sim.is_backup_running = false;
        assert_eq!(sim.converge().summary.phase, Phase::Running);
    }

    /// A member exits when its disk is full.
    #[test]
    fn defrag_requires_disk_space_for_copy() {
        let mut sim = Sim::new(3);
        sim.cluster.spec.storage.size = Quantity("2Gi".to_owned());
        sim.converge();
        let before = sim.steps.len();
        fill(&mut sim, 1000, 800);
        let member = sim.follower();
        sim.alarms.insert((member, Alarm::NoSpace));
        let message = sim.converge().summary.message;
        assert!(message.contains("raise spec.storage.size") && sim.steps.len() == before, "{message}");
    }

    /// etcd's file can have enough free pages to end the alarm for a moment.
    #[test]
    fn history_is_compacted_although_a_defragmentation_alone_would_end_the_alarm() {
        let (mut sim, before) = with_nospace_alarm(2040, 1650);
        (sim.reports_live_data, sim.history_bytes) = (false, 1600 << 20);
        assert_eq!(sim.converge().summary.phase, Phase::Running);
        assert_eq!(sim.step_kinds()[before..][..2], ["Compact", "Defragment"]);
    }

    #[test]
    fn nospace_alarm_from_history_is_resolved_and_recent_history_stays() {
        for (auto, reports_live_data) in [(Auto::default(), true), (Auto::Defragment, false)] {
            let (mut sim, before) = with_nospace_alarm(2040, 2000);
            (sim.cluster.spec.maintenance.auto, sim.reports_live_data) = (auto, reports_live_data);
            sim.history_bytes = 1500 << 20;
            let summary = sim.reconcile(Fault::None).summary;
            assert_eq!((summary.phase, summary.reason), (Phase::Degraded, Reason::NoSpace));
            let tells_apart = summary.message.contains("with 500.0Mi of live data and 1.5Gi of history");
            assert_eq!(tells_apart, reports_live_data, "{}", summary.message);
            assert_eq!(sim.converge().summary.phase, Phase::Running);
            let steps = ["Compact", "Defragment", "Defragment", "HandOver", "Defragment", "ClearAlarm"];
            assert_eq!(sim.step_kinds().split_off(before), steps);
            assert!(sim.history_bytes > 700 << 20);
        }
    }

    #[test]
    fn history_is_compacted_until_the_copy_for_defrag_fits_the_volume() {
        let mut sim = Sim::new(3);
        sim.cluster.spec.storage.size = Quantity("1Gi".to_owned());
        sim.converge();
        fill(&mut sim, 512, 512);
        sim.history_bytes = 500 << 20;
        sim.alarms.insert((sim.follower(), Alarm::NoSpace));
        assert_eq!(sim.converge().summary.phase, Phase::Running);
        assert_eq!(sim.step_kinds().iter().filter(|kind| **kind == "Compact").count(), 2);
    }

    #[test]
    fn compaction_is_skipped_when_unneeded_or_not_allowed() {
        let (mut sim, before) = with_nospace_alarm(2040, 1500);
        assert_eq!(sim.converge().summary.phase, Phase::Running);
        assert!(!sim.step_kinds().split_off(before).contains(&"Compact"));
        let (mut sim, before) = with_nospace_alarm(2040, 2000);
        sim.history_bytes = 1500 << 20;
        sim.cluster.spec.etcd.auto_compaction = from_json(json!({"retention": "0"}));
        let message = sim.converge().summary.message;
        assert!(message.contains("remove spec.etcd.autoCompaction"), "{message}");
        assert!(!sim.step_kinds().split_off(before).contains(&"Compact"));
    }

    #[test]
    fn nospace_alarm_of_etcd_is_attributed_to_live_data_once_no_history_is_left() {
        let (mut sim, _) = with_nospace_alarm(2040, 2000);
        sim.reports_live_data = false;
        let message = sim.converge().summary.message;
        assert!(message.contains("2.0Gi of live data and no history") && message.contains("delete keys"), "{message}");
    }

    #[test]
    fn nospace_alarm_from_live_data_requires_user_action() {
        let (mut sim, before) = with_nospace_alarm(2040, 2000);
        sim.history_bytes = 10 << 20;
        let summary = sim.converge().summary;
        assert_eq!((summary.phase, summary.reason), (Phase::Degraded, Reason::NoSpace));
        let advice = "1.9Gi of live data and 10.0Mi of history, and writes are refused: delete keys, or raise";
        assert!(summary.message.contains(advice) && sim.steps.len() == before, "{}", summary.message);
        // Following the advice resolves the alarm.
        sim.cluster.spec.etcd.quota_backend_bytes = Some(4 << 30);
        assert_eq!(sim.converge().summary.phase, Phase::Running);
        assert_eq!(sim.step_kinds().last(), Some(&"ClearAlarm"));
    }

    #[test]
    fn nospace_message_reports_pending_pvc_expansion() {
        let (mut sim, _) = with_nospace_alarm(2040, 2000);
        let resizing = serde_json::json!({"phase": "Bound", "conditions": [{"type": "Resizing", "status": "True"}]});
        sim.pvcs.values_mut().for_each(|pvc| pvc.status = serde_json::from_value(resizing.clone()).unwrap());
        let message = crate::plan::next(&sim.world()).summary.message;
        assert!(message.contains("Kubernetes is expanding") && !message.contains("delete keys"), "{message}");
    }

    #[test]
    fn quota_and_pvcs_grow_with_data_up_to_max_size() {
        let (mut sim, before) = with_nospace_alarm(2040, 2000);
        sim.cluster.spec.storage.max_size = Some(Quantity("12Gi".to_owned()));
        assert_eq!(sim.converge().summary.phase, Phase::Running);
        let roll = ["RaiseQuota", "DeletePod", "DeletePod", "HandOver", "DeletePod"];
        assert_eq!(sim.step_kinds().split_off(before), [&roll[..], &["ClearAlarm"]].concat());
        assert_eq!((flags::quota_bytes(&sim.cluster, None), pvc_sizes(&sim)), (4 << 30, vec!["8Gi".to_owned(); 3]));

        let before = sim.steps.len();
        fill(&mut sim, 3500, 3500);
        sim.converge();
        assert_eq!(sim.step_kinds().split_off(before), [&["GrowVolume"; 3][..], &roll].concat());
        assert_eq!((flags::quota_bytes(&sim.cluster, None), pvc_sizes(&sim)), (6 << 30, vec!["12Gi".to_owned(); 3]));

        // New members get the same sizes, and nothing exceeds `maxSize`.
        fill(&mut sim, 6000, 6000);
        sim.scale(4);
        sim.converge();
        assert_eq!((flags::quota_bytes(&sim.cluster, None), pvc_sizes(&sim)), (6 << 30, vec!["12Gi".to_owned(); 4]));
    }

    #[test]
    fn quota_and_new_pvcs_fit_the_data_on_retained_pvcs_that_exceed_the_spec() {
        let mut sim = Sim::converged(3);
        for pvc in sim.pvcs.values_mut() {
            pvc.metadata.annotations = None;
        }
        sim.cluster.spec.storage.size = Quantity("64Mi".to_owned());
        sim.converge();
        assert_eq!(flags::quota_bytes(&sim.cluster, None), 32 << 20);

        fill(&mut sim, 300, 300);
        sim.alarms.insert((sim.follower(), Alarm::NoSpace));
        sim.cluster.status.as_mut().unwrap().database_size = Some("300Mi".to_owned());
        sim.scale(4);
        assert_eq!(sim.converge().summary.phase, Phase::Running);
        assert_eq!(sim.step_kinds().iter().filter(|kind| **kind == "RaiseQuota").count(), 1);
        assert_eq!(flags::quota_bytes(&sim.cluster, None), 512 << 20);
        let mut sizes = pvc_sizes(&sim);
        sizes.sort();
        assert_eq!(sizes, ["4Gi", "8Gi", "8Gi", "8Gi"]);
    }

    #[test]
    fn full_volumes_expand_without_quorum() {
        let mut sim = Sim::converged(3);
        let ids: Vec<u64> = sim.entries.iter().map(|entry| entry.id).collect();
        ids.iter().for_each(|id| {
            sim.crash_with_message(*id, "write /var/lib/etcd/data/member/wal/0.tmp: no space left on device")
        });
        assert_eq!((sim.converge().summary.phase, pvc_sizes(&sim)), (Phase::Unavailable, vec!["8Gi".to_owned(); 3]));
        sim.cluster.spec.storage.max_size = Some(Quantity("15Gi".to_owned()));
        // Expansions are at least ten minutes apart, because crashed servers take minutes to restart.
        for size in ["12Gi", "15Gi", "15Gi"] {
            assert_eq!((sim.converge().summary.phase, pvc_sizes(&sim)), (Phase::Unavailable, vec![size.to_owned(); 3]));
            sim.now += SignedDuration::from_mins(11);
        }
    }

    const FRAGMENTED: Fact = With(|world| status_mut(world, 2).database_bytes = 2040 << 20);

    #[test]
    fn routine_defrag_runs_only_if_safe_and_window_is_open() {
        let closed = With(|world| {
            world.cluster.spec.maintenance = from_json(json!({"windows": [{"schedule": "0 3 * * *", "minutes": 10}]}));
        });
        let no_space = With(|world| status_mut(world, 2).database_bytes = 7 << 30);
        assert_blocked_by(
            has_step(super::routine),
            &[FRAGMENTED],
            &[closed, no_space, Spanning, InMemory, PodUnready(1)],
        );
    }

    #[test]
    fn defrag_is_skipped_if_it_would_block_member_too_long() {
        // Without PVCs, the disk's size is no limit.
        let state = [NoPvc(0), NoPvc(1), NoPvc(2), With(|world| status_mut(world, 2).database_bytes = 20 << 30)];
        let large = With(|world| status_mut(world, 2).in_use_bytes = 5 << 30);
        assert_blocked_by(has_step(super::routine), &state, &[large]);
    }

    #[test]
    fn nospace_alarm_is_left_to_user_if_defrag_is_unsafe() {
        let resolves = |world: &World| super::handle_nospace(world, view(world), 1, "a").step.is_some();
        assert_blocked_by(resolves, &[FRAGMENTED], &[Spanning, InMemory]);
    }
}
