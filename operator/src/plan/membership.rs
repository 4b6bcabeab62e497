//! The order of precedence: first interrupted changes, then repairs, then new changes.

use super::step::{Decision, Situation, Step};
use super::{
    advice, claim, detach, grow, migrate, presence, quorum_rules, quota, readdress, recover, replace, restore, revive,
    roll, shrink, space, update, version, volume, window,
};
use crate::crd::condition::Reason;
use crate::crd::member::Begins;
use crate::crd::status::Phase;
use crate::desired::name;
use crate::observe::{Alarm, Etcd, Member, Row, Silence, View, World, pod};
use crate::quorum_size::quorum_size;

/// Returns the next step for a cluster that isn't being deleted.
pub fn next(world: &World) -> Decision {
    let mut decision = claim::report(world, claim::guard(world, first(world)));
    // A refused version is reported whatever else happens.
    if let Some(refusal) = version::choose(world).refusal
        && decision.situation.reason != Reason::VersionRefused
    {
        decision.situation.message += &format!("; {refusal}");
    }
    decision
}

fn first(world: &World) -> Decision {
    if world.cluster.spec.paused {
        let message = "spec.paused is set: everything is left as it is";
        return Situation::new(Phase::Paused, Reason::Paused, message).waiting();
    }
    if let Some(decision) = restore::next(world) {
        return decision;
    }
    if world.members.is_empty() {
        return without_members(world);
    }
    if world.wanted() == 0 {
        return hibernate(world);
    }
    let steps = [revive::next, update::rescue, replace::ended_pod, roll::unstick];
    if let Some(decision) = steps.iter().find_map(|step| step(world)) {
        return decision;
    }
    match &world.etcd {
        Etcd::Seen(view) => with_view(world, view),
        Etcd::NoMembers => silent(world, &Silence::default()),
        Etcd::Silent(silence) => silent(world, silence),
    }
}

fn without_members(world: &World) -> Decision {
    match world.cluster_id() {
        None if world.wanted() == 0 => {
            Situation::new(Phase::Hibernated, Reason::Hibernated, "spec.replicas is 0, and no member was ever created").waiting()
        }
        None if !world.left.is_empty() => Situation::new(
            Phase::Forming,
            Reason::UnknownMember,
            format!(
                "waiting until the EtcdMembers of another EtcdCluster of this name are gone ({}), because its members may still run. If you \
                 delete them, their members end, and this cluster starts without data",
                world.left.join(", ")
            ),
        )
        .waiting(),
        None => {
            revive::next(world).or_else(|| grow::form_spanning(world)).unwrap_or_else(|| grow::form(world))
        }
        Some(id) => Situation::new(
            Phase::Unavailable,
            Reason::QuorumLost,
            format!(
                "restore the EtcdMembers from a backup of Kubernetes, or create this EtcdCluster again with bootstrap.volumes: all EtcdMembers \
                 of cluster {id:x} are gone, and the operator forms no empty cluster in its place"
            ),
        )
        .waiting(),
    }
}

fn hibernate(world: &World) -> Decision {
    if let Some(decision) = shrink::before_hibernation(world) {
        return decision;
    }
    let pods = || world.members.iter().filter_map(|member| member.pod.as_ref());
    let stopping = Situation::new(Phase::Changing, Reason::Hibernated, "the members stop; their volumes stay");
    match pods().find(|pod| !pod::is_leaving(pod)) {
        Some(pod) => stopping.with(replace::delete_pod(pod)),
        None if pods().any(|pod| !pod::is_out_of_reach(pod, world.now)) => stopping.waiting(),
        None => hibernated(world),
    }
}

/// Reports a hibernated cluster, and claims that were deleted while no pod held them. Members that hadn't joined yet and members that had
/// to leave don't count: their data isn't needed.
fn hibernated(world: &World) -> Decision {
    let is_missed = |member: &&Member| member.object.spec.leaves.is_none() && !presence::may_begin(member);
    let staying: Vec<&Member> = world.members.iter().filter(is_missed).collect();
    let held = staying.iter().filter(|member| member.is_held() && !member.has_claim());
    let held: Vec<String> = held.map(|member| name::volume(&member.name())).collect();
    if !held.is_empty() {
        let message = format!("the members are stopped; deleted claims ({}) {}", held.join(", "), claim::HELD);
        return Situation::new(Phase::Hibernated, Reason::VolumesLeaving, message).waiting();
    }
    let lost = staying.iter().filter(|member| claim::has_lost_data(world, member));
    let without: Vec<String> = lost.map(|member| member.name()).collect();
    if without.is_empty() {
        let message = "the members are stopped; their volumes are kept";
        return Situation::new(Phase::Hibernated, Reason::Hibernated, message).waiting();
    }
    let message = format!(
        "the members are stopped, and the volumes of {} of {} were deleted ({})",
        without.len(),
        staying.len(),
        without.join(", ")
    );
    Situation::new(Phase::Hibernated, Reason::VolumesLeaving, message).waiting()
}

/// Handles a cluster whose member list isn't available. The members stay as they are, unless the user has consented to a recovery.
fn silent(world: &World, silence: &Silence) -> Decision {
    let why = if silence.why.is_empty() { String::new() } else { format!(" ({})", silence.why) };
    if let Some(decision) = revive::identify(world, &silence.answers) {
        return decision;
    }
    if silence.is_denied {
        let message = format!(
            "put the password of root under the key `password` of a Secret, and name it in spec.auth.rootSecret: authentication is on, and \
             the members refuse the operator{why}. They serve clients, but nothing is repaired or backed up"
        );
        return Situation::new(Phase::Degraded, Reason::NotRoot, message).waiting();
    }
    if world.cluster_id().is_none() {
        let waiting = grow::form_spanning(world).or_else(|| revive::wait(world, &why));
        return waiting.unwrap_or_else(|| grow::begin(world, &why));
    }
    if let Some(decision) = recover::next(world, &silence.answers) {
        return decision;
    }
    if quorum_rules::is_cut_off(world) {
        let message = format!(
            "the operator reaches no member{why}, but Kubernetes considers their pods ready, so they probably serve clients. Nothing changes until \
             the operator reaches them: check NetworkPolicies and the network between the operator and the members"
        );
        return Situation::new(Phase::Degraded, Reason::MembersUnreachable, message).waiting();
    }
    let what = if silence.is_cut_off {
        format!("the operator reaches no member{why}, and Kubernetes considers no pod ready")
    } else {
        format!("no quorum of the members answers{why}")
    };
    without_quorum(world, &what)
}

fn with_view(world: &World, view: &View) -> Decision {
    let is_other = |latched: &u64| *latched != view.cluster_id && !restore::has_taken_over(world);
    if let Some(latched) = world.cluster_id().filter(is_other) {
        return Situation::new(
            Phase::Invalid,
            Reason::UnknownMember,
            format!(
                "the members report the cluster id {:x}, but this EtcdCluster has the id {latched:x}: the operator leaves them alone",
                view.cluster_id
            ),
        )
        .waiting();
    }
    let steps = [
        disarm,
        migrate::cut_over,
        recover::unforce,
        identify,
        grow::record,
        readdress::update,
        shrink::finish_departure,
        shrink::remove_strangers,
        shrink::depart,
        grow::settle_learner,
        grow::announce,
        replace::dismiss_broken,
        claim::replace,
        shrink::dismiss_surplus,
        grow::intend,
        // Volumes grow before the members restart, because the default quota depends on their size.
        volume::grow,
        quota::raise,
        roll::next,
        readdress::next,
        grow::hold,
        detach::wait,
    ];
    if !quorum_rules::can_change(view) {
        // A quorum has just confirmed the list. So a recovery may continue, but no new one begins.
        return recover::proceed(world).unwrap_or_else(|| lost_quorum(world, view));
    }
    steps.iter().find_map(|step| step(world, view)).unwrap_or_else(|| steady(world, view))
}

/// Lists what prevents members from running, so that the user can fix it. Members with the same problem share one entry.
fn obstacles(world: &World) -> String {
    let mut shared: Vec<(Vec<String>, String)> = Vec::new();
    let mut deleted = String::new();
    for member in &world.members {
        let Some(why) = member.obstacle(world.now) else {
            if member.object.spec.leaves.is_none() && claim::has_lost_data(world, member) {
                deleted += &format!("; the volume of {} was deleted", member.name());
            }
            continue;
        };
        match shared.iter_mut().find(|(_, known)| pod::cause(known) == pod::cause(&why)) {
            Some((names, _)) => names.push(member.name()),
            None => shared.push((vec![member.name()], why)),
        }
    }
    shared.iter().map(|(names, why)| format!("; {} can't run: {why}", names.join(", "))).chain([deleted]).collect()
}

/// Returns the voters because of which the operator doesn't see a quorum, although one has just confirmed the member list: the operator can't
/// reach them. Members that are starting don't count, because they may not have listened yet when they were asked.
pub fn out_of_reach<'a>(world: &World, view: &'a View) -> Vec<&'a Row> {
    let stays = |row: &&Row| !view.leaving.contains(&row.id);
    if quorum_rules::can_change(view) || view.voters().filter(stays).count() < quorum_size(view.voters().count()) {
        return Vec::new();
    }
    let starting: Vec<u64> = presence::starting(world).filter_map(Member::id).collect();
    let is_silent = |row: &&Row| !view.answers.contains_key(&row.id) && !starting.contains(&row.id);
    view.voters().filter(stays).filter(is_silent).collect()
}

/// Reports that some members returned a list, but too few voters follow the leader to agree on a change, as far as the operator can see.
fn lost_quorum(world: &World, view: &View) -> Decision {
    let silent: Vec<String> = out_of_reach(world, view).into_iter().map(|row| world.with_obstacle(row)).collect();
    if !silent.is_empty() {
        let message = format!(
            "a quorum of the members serves, but the operator can't reach {}, and changes nothing until it can: check NetworkPolicies and the \
             network between the operator and the members",
            silent.join(", ")
        );
        return Situation::new(Phase::Degraded, Reason::MembersUnreachable, message).waiting();
    }
    let (ready, voters) = (view.ready_voters().len(), view.voters().count());
    without_quorum(world, &format!("{ready} of {voters} voting members serve, too few to agree on anything"))
}

/// Reports that no client is served. `what` describes the members that answer.
fn without_quorum(world: &World, what: &str) -> Decision {
    let (obstacles, advice) = (obstacles(world), advice::without_quorum(world));
    if let Some(reason) = roll::interruption(world) {
        let message = format!(
            "{advice}. The operator has stopped members, and no client is served until they are back{obstacles}"
        );
        return Situation::new(Phase::Changing, reason, message).waiting();
    }
    let message = format!("{advice}. The members are left as they are: {what}{obstacles}");
    // Full disks may be the cause. Larger ones interrupt nothing.
    match volume::next_growth(world, None) {
        Some((step, growth)) => {
            Situation::new(Phase::Unavailable, Reason::QuorumLost, format!("{message}; {growth}")).with(step)
        }
        None => Situation::new(Phase::Unavailable, Reason::QuorumLost, message).waiting(),
    }
}

/// Completes the record of a member that has come back with its volume.
fn identify(world: &World, view: &View) -> Option<Decision> {
    revive::identify(world, &view.answers)
}

/// Records that a serving member has joined, so that it can't form another cluster on an empty volume.
fn disarm(world: &World, view: &View) -> Option<Decision> {
    let armed = world.members.iter().find(|member| {
        member.object.spec.begins != Begins::Joined
            && member.row(&view.rows).is_some_and(|row| !row.name.is_empty() && view.is_ready(row.id))
            && member.id().is_some()
    })?;
    // Members that a recovery has removed don't know that, and would form a quorum with their old data. They have no pods while the survivor
    // is recovering, so their records are deleted before that ends.
    if armed.object.spec.begins == Begins::Recovering
        && let Some(decision) = shrink::finish_departure(world, view)
    {
        return Some(decision);
    }
    let (phase, reason) = match armed.object.spec.begins {
        Begins::Forming => (Phase::Forming, Reason::Forming),
        Begins::Recovering => (Phase::Changing, Reason::Recovering),
        Begins::Joining | Begins::Joined => (Phase::Changing, Reason::Growing),
    };
    let situation = Situation::new(phase, reason, format!("{} serves", armed.name()));
    Some(situation.with(Step::Disarm { member: armed.name() }))
}

/// Handles an alarm that the member `id` has raised. The operator doesn't choose between members whose data differs.
fn alarmed(world: &World, view: &View, alarm: Alarm, id: u64) -> Decision {
    let name = view.row(id).map_or_else(|| format!("{id:x}"), |row| row.name.clone());
    let (reason, message) = match alarm {
        Alarm::NoSpace => return space::relieve(world, view, id, &name),
        Alarm::FullDisk => {
            let cure = volume::progress(world)
                .unwrap_or_else(|| "raise spec.storage.size, or delete keys and compact".to_owned());
            let message = format!(
                "No space left on the disk of {name}: {cure}. The member takes part again as soon as there is space; writes are refused while \
                 most disks are full"
            );
            (Reason::NoSpace, message)
        }
        Alarm::Corrupt => (
            Reason::Corrupt,
            format!(
                "the data of {name} differs from the other members'. Have it replaced: set the reclaim policy of its PersistentVolume to Retain, which \
                 keeps the data, and run `kubectl delete pvc data-{name} --wait=false`. Then run `etcdctl alarm disarm`"
            ),
        ),
    };
    Situation::new(Phase::Degraded, reason, message).waiting()
}

fn steady(world: &World, view: &View) -> Decision {
    let (serving, away): (Vec<&Row>, Vec<&Row>) = world.own_voters(view).partition(|row| view.is_ready(row.id));
    let (ready, wanted) = (serving.len(), world.wanted());
    if ready < wanted {
        let names: Vec<String> = away.iter().map(|row| world.with_obstacle(row)).collect();
        let message = format!("{ready} of {wanted} members serve; waiting for {}", names.join(", "));
        let situation = match roll::unfinished(world, &away) {
            Some(reason) => Situation::new(Phase::Changing, reason, message),
            None => Situation::new(Phase::Degraded, Reason::MembersMissing, message),
        };
        return situation.waiting();
    }
    if let Some(left) = world.members.iter().find(|member| member.row(&view.rows).is_none()) {
        let message = format!("{}; waiting for the pod of the former member {} to end", all_serve(wanted), left.name());
        return Situation::new(Phase::Changing, Reason::Shrinking, message).waiting();
    }
    if let Some(decision) = migrate::follow(world) {
        return decision;
    }
    if let Some(decision) = restore::clear_retired(world) {
        return decision;
    }
    if let Some((alarm, id)) = view.alarms().first() {
        return alarmed(world, view, *alarm, *id);
    }
    if let Some(refusal) = version::choose(world).refusal {
        return Situation::new(Phase::Invalid, Reason::VersionRefused, refusal).waiting();
    }
    if let Err(wrong) = window::opening(&world.cluster.spec.maintenance, world.now) {
        return Situation::new(Phase::Invalid, Reason::InvalidSpec, wrong).waiting();
    }
    if let Some(decision) = volume::wait(world).or_else(|| space::tidy(world, view)).or_else(|| update::begin(world)) {
        return decision;
    }
    if recover::has_consent(world) {
        let message = format!(
            "{}; spec.recovery is not needed: remove it, or it takes effect if the quorum is lost",
            all_serve(wanted)
        );
        return Situation::new(Phase::Running, Reason::AsWanted, message).waiting();
    }
    let hint = if wanted.is_multiple_of(2) {
        format!(" ({wanted} tolerate no more failures than {})", wanted - 1)
    } else {
        String::new()
    };
    Situation::new(Phase::Running, Reason::AsWanted, all_serve(wanted) + &hint).waiting()
}

fn all_serve(members: usize) -> String {
    if members == 1 { "the only member serves".to_owned() } else { format!("all {members} members serve") }
}
