//! Bootstrap and scale-up. A new member gets an EtcdMember, is added as a learner, starts, and is promoted to voter
//! once it has caught up.

use jiff::SignedDuration;
use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt;

use super::{presence, quorum_rules, readdress, replace};
use crate::crd::condition::Reason;
use crate::crd::member::Leaves;
use crate::crd::status::Phase;
use crate::desired;
use crate::desired::backup::origin::{From, Lack};
use crate::observe::{Member, View, World, job, pod};
use crate::plan::step::{Decision, Situation, Step};
use crate::plan::storage::claim;

/// Assumed snapshot transfer rate on a slow disk or network.
const COPIED_PER_SECOND: i64 = 10 << 20;

/// Bootstraps a new cluster by creating its first EtcdMember.
pub fn form(world: &World) -> Decision {
    let member = match (&world.restore, &world.from) {
        // The EtcdRestore has already fetched the data of this member.
        (Some(restore), _) => desired::member::first_under(&world.cluster, &restore.uid),
        (None, From::Missing(lack)) => return without_data(world, lack),
        (None, _) => desired::member::first(&world.cluster, &world.fresh_name),
    };
    let message = format!("{} will form the cluster", member.name_any());
    Situation::new(Phase::Forming, Reason::Forming, message).with(Step::Intend(Box::new(member)))
}

/// Reports that the bootstrap source is unavailable.
fn without_data(world: &World, lack: &Lack) -> Decision {
    if lack.is_final(world.cluster.metadata.creation_timestamp.as_ref(), world.now) {
        let message = format!(
            "bootstrap.restore: {}; this field can't be changed: delete this EtcdCluster, which has no data yet, and create it again with a \
             backup that `kubectl get etcdbackups` shows as Completed",
            lack.why
        );
        return Situation::new(Phase::Invalid, Reason::Restoring, message).waiting();
    }
    let message = format!("waiting for the data that the cluster starts from: {}", lack.why);
    Situation::new(Phase::Forming, Reason::Restoring, message).waiting()
}

/// Reports that the first member is starting. `why` is the error of the last attempt to reach it.
pub fn begin(world: &World, why: &str) -> Decision {
    let waiting = world.members.iter().filter(|member| member.pod.is_none());
    if let Some(lack) = waiting.into_iter().find_map(|member| presence::lack(world, member)) {
        return without_data(world, lack);
    }
    let reason = match &world.from {
        From::Nothing => Reason::Forming,
        From::Backup(_) | From::Missing(_) => Reason::Restoring,
        From::Etcd(_) => Reason::Migrating,
    };
    let obstacle = world.members.iter().find_map(|member| member.obstacle(world.now));
    let has_failed = |pod: &Pod| pod::fetched(pod).is_some_and(|said| job::failure(&said).is_some());
    let is_wrong = world.restore.is_none() && world.members.iter().filter_map(|one| one.pod.as_ref()).any(has_failed);
    let cure = if is_wrong {
        "; spec.bootstrap can't be changed: if it is wrong, delete this EtcdCluster, which has no data yet, and create it again"
    } else {
        ""
    };
    let why = obstacle.map_or_else(|| why.to_owned(), |obstacle| format!(" ({obstacle})"));
    Situation::new(Phase::Forming, reason, format!("waiting for the first member to serve{why}{cure}")).waiting()
}

/// Creates the next initial EtcdMember of a cluster that spans several Kubernetes clusters. All initial members start
/// together and discover each other.
pub fn form_spanning(world: &World) -> Option<Decision> {
    let spanning = world.cluster.spec.spanning()?;
    if world.members.len() >= world.wanted() {
        return None;
    }
    let is_there = |name: &&String| world.members.iter().any(|member| member.name() == **name);
    let name = spanning.members.iter().find(|name| !is_there(name)).unwrap_or(&world.fresh_name);
    let member = desired::member::founding(&world.cluster, spanning, name);
    let message = format!("{name} will form the cluster with others");
    Some(Situation::new(Phase::Forming, Reason::Forming, message).with(Step::Intend(Box::new(member))))
}

fn growing(message: String) -> Situation {
    Situation::new(Phase::Changing, Reason::Growing, message)
}

/// Copies a member's id from etcd's member list into its EtcdMember. This also covers a lost MemberAdd response, an
/// operator crash, and a member that rejoined with a new id after data loss.
pub fn record(world: &World, view: &View) -> Option<Decision> {
    let (member, row) = world.members.iter().find_map(|member| {
        let row = member.row(&view.rows)?;
        (member.id() != Some(row.id) || member.object.spec.initial_cluster.is_none()).then_some((member, row))
    })?;
    let step = Step::Record {
        member: member.name(),
        id: row.id,
        initial_cluster: view.initial_cluster(&member.name(), row.id),
    };
    Some(growing(format!("{} is in the cluster's member list", member.name())).with(step))
}

/// Returns whether the EtcdMember hasn't been added to etcd's member list yet.
fn is_intent(member: &Member, view: &View) -> bool {
    member.object.spec.id.is_none() && presence::may_begin(member) && member.row(&view.rows).is_none()
}

/// Counts this EtcdCluster's voters that aren't marked for removal.
fn staying(world: &World, view: &View) -> usize {
    world.own_voters(view).filter(|row| !world.is_dismissed(row)).count()
}

pub fn announce(world: &World, view: &View) -> Option<Decision> {
    let member = world.members.iter().find(|member| is_intent(member, view))?;
    let name = member.name();
    if staying(world, view) >= claim::wanted(world, view) {
        return Some(growing(format!("{name} is no longer needed")).with(Step::Forget { member: name }));
    }
    if !quorum_rules::can_add(view) {
        // Failed voters are repaired or replaced first.
        return None;
    }
    // `settle_learner` handles the learners of this EtcdCluster first, so this learner belongs to another EtcdCluster.
    if let Some(learner) = view.learners().next() {
        let message = format!("{name} joins after member {:x}, which is still a learner", learner.id);
        return Some(growing(message).waiting());
    }
    let step = Step::Announce { member: name.clone(), peer_url: member.object.spec.peer_url.clone() };
    Some(growing(format!("{name} joins the cluster")).with(step))
}

/// Returns how long a learner may take to catch up. The timeout grows with the database size.
fn patience(world: &World, view: &View) -> SignedDuration {
    let bytes = view.answers.values().map(|answer| answer.database_bytes).max().unwrap_or_default();
    SignedDuration::from_secs(world.cluster.spec.repair.learner_timeout_seconds + bytes / COPIED_PER_SECOND)
}

/// Promotes the learner, marks it for removal, or waits for it to catch up.
pub fn settle_learner(world: &World, view: &View) -> Option<Decision> {
    let (row, member) = view.learners().find_map(|row| Some((row, world.member_of(row)?)))?;
    let name = member.name();
    if staying(world, view) >= claim::wanted(world, view) {
        let step = Step::Dismiss { member: name.clone(), why: Leaves::ScaleDown };
        return Some(growing(format!("{name} is no longer needed")).with(step));
    }
    if member.would_lose_data() {
        let step = Step::Dismiss { member: name.clone(), why: Leaves::Replaced };
        let message = format!("{name} is replaced by another member (its PVC was deleted)");
        return Some(Situation::new(Phase::Changing, Reason::Replacing, message).with(step));
    }
    if row.name.is_empty() || !view.has_caught_up(row.id) {
        let since = member.object.metadata.creation_timestamp.as_ref().map(|time| time.0);
        let limit = patience(world, view);
        let why = if since.is_some_and(|since| world.now.duration_since(since) > limit) {
            Some(format!("it has not caught up within {} s, see spec.repair.learnerTimeoutSeconds", limit.as_secs()))
        } else {
            replace::lost_data(world, view, member, row)
        };
        if let Some(why) = why {
            let message = format!("{name} is replaced by another member ({why})");
            let step = Step::Dismiss { member: name, why: Leaves::Replaced };
            return Some(Situation::new(Phase::Changing, Reason::Replacing, message).with(step));
        }
        let what = if row.name.is_empty() { "start" } else { "catch up" };
        let obstacle = member.obstacle_in_brackets(world.now);
        return Some(growing(format!("waiting for {name} to {what}{obstacle}")).waiting());
    }
    if !quorum_rules::can_promote(view, row.id) {
        return Some(
            growing(format!("{name} has caught up; waiting for the other members to serve before it is promoted")).waiting(),
        );
    }
    Some(growing(format!("{name} has caught up and is promoted to voter")).with(Step::Promote { member: name, id: row.id }))
}

fn lacks_members(world: &World, view: &View) -> bool {
    let staying = view.rows.iter().filter(|row| world.is_own(row) && !world.is_dismissed(row)).count();
    staying < claim::wanted(world, view)
}

/// Creates an EtcdMember if there are fewer than desired.
pub fn intend(world: &World, view: &View) -> Option<Decision> {
    if !lacks_members(world, view) || !quorum_rules::can_add(view) {
        return None;
    }
    let mut member = desired::member::joining(&world.cluster, &world.fresh_name, readdress::mode_of_newcomers(world));
    // The new member belongs to the same restore as the others. A later restore uses this to tell the members of this cluster from its own
    // new ones.
    let of_others = || world.members.iter().find_map(|member| member.object.spec.incarnation.clone());
    member.spec.incarnation = world.restore.as_ref().map(|restore| restore.uid.clone()).or_else(of_others);
    Some(growing(format!("{} joins the cluster", member.name_any())).with(Step::Intend(Box::new(member))))
}

/// Reports a scale-up that is blocked because too many voters are unavailable.
pub fn hold(world: &World, view: &View) -> Option<Decision> {
    if !lacks_members(world, view) || quorum_rules::can_add(view) {
        return None;
    }
    let away = view.voters().filter(|row| !view.is_ready(row.id));
    let away: Vec<String> = away.map(|row| world.with_obstacle(row)).collect();
    let message = format!("another member joins as soon as these serve: {}", away.join(", "));
    Some(Situation::new(Phase::Degraded, Reason::MembersMissing, message).waiting())
}
