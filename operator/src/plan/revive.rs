//! Starts a cluster from the volumes that a deleted EtcdCluster of the same name has left. Its members come back under their names with
//! their data. If a quorum of them has volumes, no write is lost. Otherwise the user can let one of them start a new cluster, see
//! [`recover`](super::recover).

use std::collections::{BTreeMap, BTreeSet};

use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use kube::ResourceExt;

use super::presence;
use super::step::{Decision, Situation, Step};
use crate::crd::bootstrap::Volumes;
use crate::crd::condition::Reason;
use crate::crd::label;
use crate::crd::member::Begins;
use crate::crd::status::Phase;
use crate::desired::{self, name};
use crate::observe::{Answer, Etcd, Member, World};

/// Advice for volumes of several clusters.
const CHOOSE: &str = "Delete this EtcdCluster, which has no data yet, and create it again with the names of the claims that it should start from \
                      in bootstrap.volumes.claims";

fn returning(message: String) -> Situation {
    Situation::new(Phase::Forming, Reason::Restoring, message)
}

/// Returns the settings of a cluster that has yet to start from volumes.
fn asked(world: &World) -> Option<&Volumes> {
    world.cluster.spec.kept_volumes().filter(|_| world.cluster.formed_id().is_none())
}

/// Creates the record of the next member that has a volume, or explains why no such member can come back.
pub fn next(world: &World) -> Option<Decision> {
    match select(world, asked(world)?) {
        Ok(claims) => {
            let member = claims.first()?.labels().get(label::MEMBER)?;
            let record = desired::member::returning(&world.cluster, member);
            Some(returning(format!("{member} comes back with its volume")).with(Step::Intend(Box::new(record))))
        }
        Err(why) if world.members.is_empty() => {
            let message = format!("bootstrap.volumes: {why}");
            Some(Situation::new(Phase::Invalid, Reason::Restoring, message).waiting())
        }
        Err(_) => None,
    }
}

/// Returns whether members have yet to get their records. Until then, no member starts: a quorum of the others would take it for a
/// stranger.
pub fn is_gathering(world: &World) -> bool {
    asked(world).is_some_and(|asked| select(world, asked).is_ok_and(|claims| !claims.is_empty()))
}

/// Returns the claims of the members that have no record yet. Fails if it isn't clear which claims belong together.
fn select<'a>(world: &'a World, asked: &Volumes) -> Result<Vec<&'a PersistentVolumeClaim>, String> {
    let cluster = world.cluster.name_any();
    if !asked.claims.is_empty() {
        let is_back = |claim: &&String| world.members.iter().any(|member| name::volume(&member.name()) == **claim);
        let find = |claim: &String| {
            let found = world.kept.iter().find(|kept| kept.name_any() == *claim);
            found.ok_or_else(|| format!("no earlier EtcdCluster {cluster} has left a claim {claim} in this namespace"))
        };
        return asked.claims.iter().filter(|claim| !is_back(claim)).map(find).collect();
    }
    let mut origins: BTreeMap<Option<&String>, Vec<&PersistentVolumeClaim>> = BTreeMap::new();
    for claim in &world.kept {
        origins.entry(claim.annotations().get(label::DATA_OF)).or_default().push(claim);
    }
    // Members that had left the cluster have claims without this annotation.
    let known: Vec<_> = origins.iter().filter(|(origin, _)| origin.is_some()).map(|(_, claims)| claims).collect();
    match known.as_slice() {
        [claims] => Ok(claims.to_vec()),
        [] if !world.members.is_empty() => Ok(Vec::new()),
        _ if origins.is_empty() => Err(format!("no earlier EtcdCluster {cluster} has left claims in this namespace")),
        _ => Err(ambiguous(&origins)),
    }
}

/// Lists the claims of each origin.
fn ambiguous(origins: &BTreeMap<Option<&String>, Vec<&PersistentVolumeClaim>>) -> String {
    let lists = origins.iter().map(|(origin, claims)| {
        let names: Vec<String> = claims.iter().map(|claim| claim.name_any()).collect();
        let what = if origin.is_some() { "of one cluster" } else { "of unknown clusters" };
        let newest = claims.iter().filter_map(|claim| claim.creation_timestamp()).max();
        let since = newest.map(|time| format!(" (the newest was created at {})", time.0)).unwrap_or_default();
        format!("{what}: {}{since}", names.join(", "))
    });
    format!("it isn't clear which claims belong together. {CHOOSE} ({})", lists.collect::<Vec<_>>().join("; "))
}

/// Returns whether the member has come back, and it isn't known yet whether the cluster still lists it.
pub fn is_unknown(member: &Member) -> bool {
    member.object.spec.begins == Begins::Joined && member.id().is_none()
}

/// Writes the id of a member that has come back into its record, as soon as the member answers.
pub fn identify(world: &World, answers: &BTreeMap<u64, Answer>) -> Option<Decision> {
    let (member, id) = world.members.iter().filter(|member| is_unknown(member)).find_map(|member| {
        let (id, _) = answers.iter().find(|(_, answer)| answer.member == member.name())?;
        Some((member, *id))
    })?;
    let initial_cluster = member.object.spec.initial_cluster.clone()?;
    let situation = returning(format!("{} is back", member.name()));
    Some(situation.with(Step::Record { member: member.name(), id, initial_cluster }))
}

/// Reports that no quorum of the members is back yet.
pub fn wait(world: &World, why: &str) -> Option<Decision> {
    asked(world)?;
    let obstacle = world.members.iter().find_map(|member| member.obstacle(world.now));
    let why = obstacle.map_or_else(|| why.to_owned(), |obstacle| format!(" ({obstacle})"));
    let mut message = format!("waiting for a quorum of the earlier members{why}");
    if cluster_ids(world).len() > 1 {
        message += &format!(". Their volumes have the data of different clusters. {CHOOSE}");
    }
    Some(returning(message).waiting())
}

/// Returns the ids of the clusters to which the members say that they belong.
fn cluster_ids(world: &World) -> BTreeSet<u64> {
    match &world.etcd {
        Etcd::Silent(silence) => silence.answers.values().map(|answer| answer.cluster_id).collect(),
        Etcd::NoMembers | Etcd::Seen(_) => BTreeSet::new(),
    }
}

/// Returns the id of a cluster that has come back without a quorum. From then on it counts as one that has lost its quorum.
pub fn cluster_id(world: &World) -> Option<u64> {
    let (_, ids) = (asked(world)?, cluster_ids(world));
    let is_final = ids.len() == 1 && !is_gathering(world) && presence::starting(world).next().is_none();
    ids.first().copied().filter(|_| is_final)
}
