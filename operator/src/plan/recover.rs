//! Recovers from a permanent loss of the quorum. The user has to consent by quoting the cluster's id. Then the surviving member with the
//! most up-to-date log starts a one-member cluster from its own data, and the other members are created again.

use std::collections::BTreeMap;

use jiff::SignedDuration;
use kube::ResourceExt;

use super::replace::delete_pod;
use super::step::{Decision, Situation, Step};
use super::{presence, quorum_rules};
use crate::crd::condition::{self, Reason};
use crate::crd::member::Begins;
use crate::crd::status::Phase;
use crate::desired;
use crate::observe::{Answer, Member, View, World, pod};

/// Time that a lost quorum has to come back by itself.
const PATIENCE: SignedDuration = SignedDuration::from_secs(30);

fn recovering(message: String) -> Situation {
    Situation::new(Phase::Changing, Reason::Recovering, message)
}

/// Returns the text that `spec.recovery.consent` must have: the cluster's id, and a number that makes each consent valid for one recovery.
fn consent(world: &World) -> Option<String> {
    let before = world.cluster.status.as_ref()?.recovery.as_ref().map_or(0, |recovery| recovery.number);
    Some(format!("{:x}-{}", world.cluster_id()?, before + 1))
}

/// Returns whether the user has consented to a recovery that hasn't started yet.
pub fn has_consent(world: &World) -> bool {
    let given = world.cluster.spec.recovery.as_ref().map(|recovery| recovery.consent.clone());
    given.is_some() && given == consent(world)
}

/// Tells the user how to consent to a recovery, and which data it loses.
pub fn offer(world: &World) -> String {
    let Some(consent) = consent(world) else { return String::new() };
    let given = world.cluster.spec.recovery.as_ref().filter(|recovery| recovery.consent != consent);
    let other = given
        .map(|given| format!(" (it says {:?}, which is invalid or was used before)", given.consent))
        .unwrap_or_default();
    format!(
        "Only if members are lost for good, set spec.recovery.consent to {consent:?}{other}: the survivor with the highest commit index then starts a new \
         cluster, and everything that only the others had is lost"
    )
}

/// Returns the member that starts a new cluster from its data. While the user replaces it by another one, both are recorded, and the named
/// one counts.
pub fn survivor(world: &World) -> Option<&Member> {
    elected(world).find(|member| is_named(world, member)).or_else(|| elected(world).next())
}

fn elected(world: &World) -> impl Iterator<Item = &Member> {
    world.members.iter().filter(|member| member.object.spec.begins == Begins::Recovering)
}

/// Returns whether the user has named this member as the survivor.
fn is_named(world: &World, member: &Member) -> bool {
    let named = world.cluster.spec.recovery.as_ref().and_then(|recovery| recovery.survivor.as_ref());
    named.is_some_and(|name| *name == member.name())
}

/// Returns whether a new cluster can start from the member's data. A member that hadn't joined yet has only a part of the data, if any.
fn has_data(member: &Member) -> bool {
    member.volume.is_some() && member.object.spec.begins != Begins::Joining
}

/// Returns the next step of a recovery that is in progress or that the user has consented to.
pub fn next(world: &World, answers: &BTreeMap<u64, Answer>) -> Option<Decision> {
    proceed(world).or_else(|| begin(world, answers))
}

/// Returns the next step of a recovery that is in progress. If the survivor can't start, the user can name another one.
pub fn proceed(world: &World) -> Option<Decision> {
    let survivor = survivor(world)?;
    let name = survivor.name();
    let is_other = |member: &&Member| member.name() != name;
    if let Some(other) = world.members.iter().filter(is_other).find(|other| is_named(world, other) && has_data(other)) {
        let message = format!("{} will start a new cluster from its data, and not {name}", other.name());
        return Some(recovering(message).with(Step::Elect { member: other.name() }));
    }
    if let Some(former) = elected(world).find(is_other) {
        let message = format!("{name} will start a new cluster from its data, and not {}", former.name());
        return Some(recovering(message).with(Step::Disarm { member: former.name() }));
    }
    Some(restart(world, survivor))
}

fn begin(world: &World, answers: &BTreeMap<u64, Answer>) -> Option<Decision> {
    let is_away = has_been_away(world) && !quorum_rules::is_cut_off(world);
    if world.is_spanning() || !has_consent(world) || !world.has_volumes() || !is_away {
        return None;
    }
    // A member that is starting may have log entries that the others lack. A member without a pod isn't waited for, because Kubernetes has
    // refused its pod.
    if presence::starting(world).any(|member| member.pod.is_some()) {
        return None;
    }
    let named = world.cluster.spec.recovery.as_ref()?.survivor.as_ref();
    let survivor = match named {
        Some(_) => world.members.iter().find(|member| is_named(world, member) && has_data(member)),
        None => most_advanced(world, answers),
    };
    let Some(survivor) = survivor else {
        let message = match named {
            Some(name) => format!("spec.recovery.survivor: {name} is no member with data"),
            None => {
                let with_data = world.members.iter().filter(|member| has_data(member)).map(Member::name);
                format!(
                    "no member answers, so the operator can't tell which one has the highest commit index: bring one back, or name the survivor in \
                     spec.recovery.survivor ({}); everything that only the others had is lost then",
                    with_data.collect::<Vec<_>>().join(", ")
                )
            }
        };
        return Some(Situation::new(Phase::Unavailable, Reason::QuorumLost, message).waiting());
    };
    let name = survivor.name();
    let message = format!("{name} is the survivor, and will start a new cluster from its data");
    Some(recovering(message).with(Step::Elect { member: name }))
}

/// Returns whether the operator has reported the cluster as unavailable for at least `PATIENCE`. A hibernated cluster isn't unavailable.
pub fn has_been_away(world: &World) -> bool {
    let status = world.cluster.status.as_ref().filter(|status| status.phase == Some(Phase::Unavailable));
    let is_lasting = |type_: &str| {
        let mut conditions = status.iter().flat_map(|status| &status.conditions);
        let found = conditions.find(|condition| condition.type_ == type_ && condition.status == "False");
        found.is_some_and(|found| world.now.duration_since(found.last_transition_time.0) >= PATIENCE)
    };
    // The time in which the operator itself had stopped the members doesn't count.
    is_lasting(condition::AVAILABLE) && is_lasting(condition::PROGRESSING)
}

/// Returns the voter that knows of the most committed log entries. It has all that the others know to be committed. The terms decide only
/// between equals: a member gets a higher one by voting, whatever its log has.
fn most_advanced<'a>(world: &'a World, answers: &BTreeMap<u64, Answer>) -> Option<&'a Member> {
    let candidates = world.members.iter().filter_map(|member| {
        let answer = answers.get(&member.id()?).filter(|answer| !answer.is_learner)?;
        Some((answer, member))
    });
    candidates.max_by_key(|(answer, _)| (answer.committed, answer.term)).map(|(_, member)| member)
}

/// Stops all other members and restarts the survivor alone. Otherwise two of the others could form a quorum without it.
fn restart(world: &World, survivor: &Member) -> Decision {
    let name = survivor.name();
    let situation = |what: &str| recovering(format!("{name} starts a new cluster from its data: {what}"));
    let others =
        || world.members.iter().filter(|member| member.name() != name).filter_map(|member| member.pod.as_ref());
    if let Some(other) = others().find(|other| !pod::is_leaving(other)) {
        return situation(&format!("{} stops", other.name_any())).with(delete_pod(other));
    }
    if others().any(|other| !pod::is_out_of_reach(other, world.now)) {
        return situation("waiting for the others to stop").waiting();
    }
    match &survivor.pod {
        Some(own) if !desired::pod::is_forced(own) && !pod::is_leaving(own) => {
            situation("it restarts").with(delete_pod(own))
        }
        _ => {
            let obstacle = survivor.obstacle_in_brackets(world.now);
            situation(&format!("waiting for it to serve{obstacle}{}", alternative(world, survivor))).waiting()
        }
    }
}

/// Tells the user how to choose another survivor, if this one can't start.
fn alternative(world: &World, survivor: &Member) -> String {
    let others = world.members.iter().filter(|member| member.name() != survivor.name() && has_data(member));
    let others: Vec<String> = others.map(Member::name).collect();
    let may_start = has_data(survivor) && survivor.obstacle(world.now).is_none();
    if may_start || others.is_empty() {
        return String::new();
    }
    format!("; if it can't, name another survivor in spec.recovery.survivor ({})", others.join(", "))
}

/// Restarts the survivor without the flag for a new cluster, before another member joins. With the flag, its next start would remove the
/// other members.
pub fn unforce(world: &World, _: &View) -> Option<Decision> {
    let forced =
        world.members.iter().filter_map(|member| member.pod.as_ref()).find(|pod| desired::pod::is_forced(pod))?;
    let situation = recovering(format!("{} serves alone, and restarts as a normal member", forced.name_any()));
    Some(if pod::is_leaving(forced) { situation.waiting() } else { situation.with(delete_pod(forced)) })
}
