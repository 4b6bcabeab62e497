//! Moves a cluster from etcd's image to Quorate's and back, and finalizes the takeover on request.
//!
//! Both directions are ordinary rolling updates. Quorate converts etcd's data directory when it starts, and an init
//! container converts it back. An image's name doesn't reveal its server, so `spec.takeover.from` names etcd's
//! repository. A cluster with neither that field nor its annotation has no stage.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use kube::ResourceExt;
use quorate_format::version::EtcdVersion;
use quorate_proto::takeover::{Stage as MemberStage, StatusResponse};

use super::version;
use crate::crd::condition::{self, Reason};
use crate::crd::label::{TAKEOVER_FINALIZE, TAKEOVER_FROM, TAKEOVER_REVERT_IMAGE};
use crate::crd::status::Phase;
use crate::desired::pod::{Revert, split_image};
use crate::observe::{EndpointStatus, EtcdState, Member, Server, World, pod};
use crate::plan::membership::{pods, quorum_rules};
use crate::plan::readiness;
use crate::plan::step::{Decision, Step, Summary};

/// The progress of a takeover.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stage {
    /// Every data directory has etcd's format.
    Etcd,
    /// A data directory may have either format.
    Mixed,
    /// All members run Quorate, and can return to etcd.
    Ready,
    /// The members use Quorate's peer protocol.
    Finalized,
}

impl Stage {
    /// Returns the reason of the `Takeover` condition. These names are a stable interface.
    fn reason(self) -> &'static str {
        match self {
            Self::Etcd => "Etcd",
            Self::Mixed => "Mixed",
            Self::Ready => "ReadyToFinalize",
            Self::Finalized => "Finalized",
        }
    }

    /// Returns the current stage. If too few members respond, it follows from the previous one.
    fn of(world: &World) -> Option<Self> {
        world.cluster.takeover()?;
        let on_etcd = statuses(world).filter(|status| status.server == Some(Server::Etcd)).count();
        let on_quorate = reports(world).count();
        let is_reported = |stage| reports(world).any(|(_, report)| report.stage() == stage);
        let are_all = |count| count > 0 && count == world.members.len();
        if on_etcd == 0 && is_reported(MemberStage::Native) {
            // A single member is native from the start, but has no peer that would keep it from returning to etcd.
            return Some(if is_single(world) && !wants_finalize(world) { Self::Ready } else { Self::Finalized });
        }
        if are_all(on_etcd) {
            return Some(Self::Etcd);
        }
        if are_all(on_quorate) && (!world.cluster.has_remote_members() || is_reported(MemberStage::Ready)) {
            return Some(Self::Ready);
        }
        let has_only_etcd_pods = world.members.iter().filter_map(image_of).all(|image| is_etcd(world, &image));
        match Self::previous(world) {
            Some(Self::Finalized) if on_etcd == 0 => Some(Self::Finalized),
            Some(Self::Etcd) if has_only_etcd_pods => Some(Self::Etcd),
            None if on_etcd + on_quorate == 0 => None,
            _ => Some(Self::Mixed),
        }
    }

    fn previous(world: &World) -> Option<Self> {
        let found = world.cluster.status.as_ref()?.conditions.iter().find(|one| one.type_ == condition::TAKEOVER)?;
        [Self::Etcd, Self::Mixed, Self::Ready, Self::Finalized].into_iter().find(|stage| stage.reason() == found.reason)
    }
}

/// Decides whether the members can change to `image`. Returns `None` if the server stays the same, so that etcd's
/// version skew rules apply.
pub fn check_image(world: &World, image: &str) -> Option<Result<(), String>> {
    match (Stage::of(world)?, is_etcd(world, image)) {
        (Stage::Etcd, true) | (Stage::Finalized, false) => None,
        (Stage::Etcd, false) => Some(check_start(world)),
        (Stage::Mixed | Stage::Ready, false) => Some(Ok(())),
        (Stage::Mixed | Stage::Ready, true) => Some(check_return(world, image)),
        (Stage::Finalized, true) => Some(Err(format!(
            "the takeover is finalized, so the members can't return to etcd's image {image}; set spec.image to \
             Quorate's again, or restore a backup into another cluster"
        ))),
    }
}

/// Members that start on Quorate together find no etcd peer, and use Quorate's peer protocol at once.
fn check_start(world: &World) -> Result<(), String> {
    let accepted = world.cluster.status.as_ref().and_then(|status| status.image.as_deref());
    let has_started = accepted.is_some_and(|image| !is_etcd(world, image));
    if has_started || quorum_rules::has_quorum(world) && world.desired_replicas() > 0 {
        return Ok(());
    }
    Err("the members keep etcd's image until they serve, because a takeover changes one at a time".to_owned())
}

fn check_return(world: &World, image: &str) -> Result<(), String> {
    if is_etcd(world, &revert_image(world)) {
        let setting = setting(world, "revertImage", TAKEOVER_REVERT_IMAGE);
        return Err(format!("set {setting} to an image of Quorate, which converts the data for etcd"));
    }
    match (version::target_version(world, image), etcd_version(world)) {
        (None, _) => Err(format!("set spec.version to the etcd version in {image}: the data is converted for it")),
        (Some(wanted), Some(running)) if wanted.minor != running.minor => Err(format!(
            "the members can return only to etcd {}, not to {wanted}; correct spec.image or spec.version",
            running.release()
        )),
        (Some(wanted), _) if !(5..=7).contains(&wanted.minor) => Err(format!(
            "the data can be converted for etcd 3.5 to 3.7, not for {wanted}; correct spec.image or spec.version"
        )),
        (Some(_), _) => Ok(()),
    }
}

/// Returns the conversion that must run before the member starts with `image`. It is idempotent, so it runs whenever
/// the data directory may have Quorate's format.
pub fn revert(world: &World, member: &Member, image: &str) -> Option<Revert> {
    if !is_etcd(world, image) || pods::may_start_empty(member) || Stage::of(world) == Some(Stage::Etcd) {
        return None;
    }
    let release = etcd_version(world).or_else(|| version::target_version(world, image))?.release().to_string();
    Some(Revert { image: revert_image(world), release }).filter(|revert| !is_etcd(world, &revert.image))
}

/// Finalizes the takeover of an otherwise converged cluster if the resource requests it, or reports why it can't.
pub fn next(world: &World) -> Option<Decision> {
    if let Some(error) = annotation_error(world).or_else(|| repository_error(world)) {
        return Some(Summary::new(Phase::Invalid, Reason::InvalidSpec, error).waiting());
    }
    if !wants_finalize(world) || Stage::of(world) != Some(Stage::Ready) {
        return None;
    }
    // A spec that names etcd's image keeps the way back open, even if that image is refused.
    let choice = version::choose(world);
    if choice.refusal.is_some() || is_etcd(world, &choice.image) {
        return None;
    }
    Some(match difference(world) {
        Some(message) => Summary::new(Phase::Degraded, Reason::Corrupt, message).waiting(),
        None => Summary::new(Phase::Changing, Reason::RollingOut, "the members switch to Quorate's peer protocol")
            .with_step(Step::FinalizeTakeover),
    })
}

/// Checks the annotations, if they apply. Unlike `spec.takeover`, they have no schema.
fn annotation_error(world: &World) -> Option<String> {
    if world.cluster.spec.takeover.is_some() {
        return None;
    }
    match world.cluster.annotations().get(TAKEOVER_FINALIZE)?.as_str() {
        "true" if world.cluster.takeover().is_none() => Some(format!(
            "set the annotation {TAKEOVER_FROM} to the repository of etcd's image: {TAKEOVER_FINALIZE} needs it"
        )),
        "true" | "false" => None,
        value => Some(format!("set the annotation {TAKEOVER_FINALIZE} to \"true\" or \"false\", not {value:?}")),
    }
}

/// Reports a member that runs another server than its image's repository implies.
fn repository_error(world: &World) -> Option<String> {
    let setting = setting(world, "from", TAKEOVER_FROM);
    statuses(world).find_map(|status| {
        let image = image_of(world.members.iter().find(|member| member.name() == status.member)?)?;
        let runs_etcd = *status.server.as_ref()? == Server::Etcd;
        let server = if runs_etcd { "etcd" } else { "Quorate" };
        (runs_etcd != is_etcd(world, &image))
            .then(|| format!("set {setting} to the repository of etcd's image: {image} runs {server}"))
    })
}

/// Describes a difference that a member found when it compared its data with its peers'.
pub fn difference(world: &World) -> Option<String> {
    reports(world).find_map(|(name, report)| {
        let found = report.comparison.as_ref().filter(|found| found.differing_revision != 0)?;
        Some(format!(
            "the data of {name} differs from that of member {:x} since revision {}; replace the member with the wrong \
             data before you finalize the takeover",
            found.differing_member_id, found.differing_revision
        ))
    })
}

/// Returns the `Takeover` condition: the stage as its reason, and the next step as its message.
pub fn condition(world: &World, before: &[Condition]) -> Option<Condition> {
    let stage = Stage::of(world)?;
    let message = difference(world).unwrap_or_else(|| describe(world, stage));
    let what = ("True", stage.reason(), message.as_str());
    Some(readiness::condition(before, condition::TAKEOVER, what, world.cluster.metadata.generation, world.now))
}

fn describe(world: &World, stage: Stage) -> String {
    let next = match (stage, is_etcd(world, &version::choose(world).image)) {
        (Stage::Finalized, _) => return "the members use Quorate's peer protocol, and can't return to etcd".to_owned(),
        (Stage::Etcd, true) => "to start the takeover, set spec.image to Quorate's".to_owned(),
        (Stage::Mixed | Stage::Ready, true) => "waiting until all serve with etcd's image".to_owned(),
        (Stage::Etcd | Stage::Mixed, false) => "waiting until all serve with Quorate's image".to_owned(),
        (Stage::Ready, false) if wants_finalize(world) => "the operator finalizes once no change is pending".to_owned(),
        (Stage::Ready, false) => format!(
            "to go back, set spec.image to etcd's; to finalize, set {} to {}{}",
            setting(world, "finalize", TAKEOVER_FINALIZE),
            if world.cluster.spec.takeover.is_some() { "true" } else { "\"true\"" },
            if is_single(world) { ". Adding a member finalizes too" } else { "" }
        ),
    };
    format!("{} of {} members run Quorate; {next}", reports(world).count(), world.members.len())
}

/// Names a setting for a message, in the form that this cluster uses.
fn setting(world: &World, field: &str, annotation: &str) -> String {
    match world.cluster.spec.takeover {
        Some(_) => format!("spec.takeover.{field}"),
        None => format!("the annotation {annotation}"),
    }
}

fn wants_finalize(world: &World) -> bool {
    world.cluster.takeover().is_some_and(|takeover| takeover.finalize)
}

fn revert_image(world: &World) -> String {
    world.cluster.takeover().and_then(|takeover| takeover.revert_image).unwrap_or_else(|| world.default_image.clone())
}

fn is_etcd(world: &World, image: &str) -> bool {
    world.cluster.takeover().is_some_and(|takeover| split_image(&takeover.from).0 == split_image(image).0)
}

fn is_single(world: &World) -> bool {
    world.members.len() == 1 && !world.cluster.has_remote_members()
}

fn image_of(member: &Member) -> Option<String> {
    pod::image(member.pod.as_ref()?)
}

/// Returns the oldest etcd version that a member runs or follows.
fn etcd_version(world: &World) -> Option<EtcdVersion> {
    let of = |status: &EndpointStatus| match status.server.as_ref()? {
        Server::Etcd => version::parse(&status.version),
        Server::Quorate(report) => version::parse(&report.etcd_version),
    };
    statuses(world).filter_map(of).min()
}

/// Returns whether a member reports that it uses etcd's peer protocol.
pub fn is_mixed(world: &World) -> bool {
    reports(world).any(|(_, report)| report.stage() != MemberStage::Native)
}

/// Returns the name and takeover status of each responding member that runs Quorate.
fn reports(world: &World) -> impl Iterator<Item = (&str, &StatusResponse)> {
    statuses(world).filter_map(|status| match status.server.as_ref()? {
        Server::Quorate(report) => Some((status.member.as_str(), report)),
        Server::Etcd => None,
    })
}

fn statuses(world: &World) -> impl Iterator<Item = &EndpointStatus> {
    let statuses = match &world.etcd {
        EtcdState::Available(view) => Some(view.statuses.values()),
        EtcdState::Unavailable(failure) => Some(failure.statuses.values()),
        EtcdState::NoMembers => None,
    };
    statuses.into_iter().flatten()
}

#[cfg(test)]
mod tests {
    use quorate_proto::takeover::Comparison;

    use super::*;
    use crate::crd::spec::takeover::Takeover;
    use crate::crd::storage::Medium;
    use crate::plan::fixture::guards::*;
    use crate::plan::fixture::takeover::{ETCD_REPOSITORY, ETCD_VERSION};
    use crate::plan::fixture::{Fault, Sim};
    use crate::status;

    fn on_etcd(replicas: i32) -> Sim {
        let mut sim = Sim::new(replicas);
        annotate(&mut sim, TAKEOVER_FROM, ETCD_REPOSITORY);
        use_etcd(&mut sim);
        converge_to(&mut sim, Stage::Etcd);
        sim
    }

    fn on_quorate(replicas: i32) -> Sim {
        let mut sim = on_etcd(replicas);
        use_quorate(&mut sim);
        converge_to(&mut sim, Stage::Ready);
        sim.steps.clear();
        sim
    }

    fn annotate(sim: &mut Sim, key: &str, value: &str) {
        sim.cluster.annotations_mut().insert(key.to_owned(), value.to_owned());
    }

    fn declare(sim: &mut Sim) -> &mut Takeover {
        sim.cluster.spec.takeover.insert(Takeover { from: ETCD_REPOSITORY.to_owned(), ..Takeover::default() })
    }

    fn use_etcd(sim: &mut Sim) {
        sim.cluster.spec.image.repository = Some(ETCD_REPOSITORY.to_owned());
        sim.cluster.spec.image.tag = Some(format!("v{ETCD_VERSION}"));
    }

    fn use_quorate(sim: &mut Sim) {
        sim.cluster.spec.image = Default::default();
    }

    #[track_caller]
    fn converge_to(sim: &mut Sim, stage: Stage) {
        let summary = sim.converge().summary;
        assert_eq!((summary.phase, Stage::previous(&sim.world())), (Phase::Running, Some(stage)), "{summary:?}");
    }

    #[track_caller]
    fn assert_refused(sim: &mut Sim, reason: Reason, expected: &str) {
        sim.steps.clear();
        let summary = sim.converge().summary;
        assert!(summary.reason == reason && summary.message.contains(expected), "{summary:?}");
        assert_eq!(sim.steps, []);
    }

    /// Returns the image and the arguments of each init container.
    fn reverts(sim: &Sim) -> Vec<String> {
        let all = sim.pods.values().flat_map(|pod| pod.spec.clone().unwrap().init_containers.unwrap_or_default());
        all.map(|container| format!("{} {}", container.image.unwrap(), container.args.unwrap().join(" "))).collect()
    }

    #[test]
    fn members_return_to_etcd_with_one_restart_each() {
        for replicas in 1..=3 {
            let mut sim = on_quorate(replicas);
            assert!(reverts(&sim).is_empty());
            use_etcd(&mut sim);
            converge_to(&mut sim, Stage::Etcd);
            let revert = "image:v3.7.3 takeover revert --data-dir=/var/lib/etcd/data --to=3.5";
            assert_eq!(reverts(&sim), vec![revert; sim.pods.len()]);
            sim.steps.retain(|step| !matches!(step, Step::TransferLeadership { .. }));
            assert_eq!(sim.step_kinds(), vec!["DeletePod"; sim.pods.len()]);

            sim.pods.clear();
            converge_to(&mut sim, Stage::Etcd);
            assert!(reverts(&sim).is_empty());
        }
    }

    #[test]
    fn member_that_never_served_on_quorate_is_reverted() {
        for replicas in [1, 3] {
            let mut sim = on_etcd(replicas);
            sim.roll_out_missing_image();
            annotate(&mut sim, TAKEOVER_REVERT_IMAGE, "mirror:v1");
            use_etcd(&mut sim);
            converge_to(&mut sim, Stage::Etcd);
            assert!(matches!(&reverts(&sim)[..], [revert] if revert.starts_with("mirror:v1 ")), "{:?}", reverts(&sim));
        }
    }

    #[test]
    fn in_memory_members_return_by_replacement() {
        let mut sim = Sim::new(3);
        sim.cluster.spec.storage.medium = Medium::Memory;
        sim.converge();
        annotate(&mut sim, TAKEOVER_FROM, ETCD_REPOSITORY);
        use_etcd(&mut sim);
        converge_to(&mut sim, Stage::Etcd);
        assert!(reverts(&sim).is_empty());
    }

    #[test]
    fn early_finalize_request_waits_for_last_member() {
        let mut sim = on_etcd(3);
        annotate(&mut sim, TAKEOVER_FINALIZE, "true");
        converge_to(&mut sim, Stage::Etcd);
        use_quorate(&mut sim);
        converge_to(&mut sim, Stage::Finalized);
        assert_eq!(sim.steps.iter().position(|step| *step == Step::FinalizeTakeover), Some(sim.steps.len() - 1));
    }

    #[test]
    fn etcd_image_is_refused_after_finalization_even_if_no_member_responds() {
        for replicas in [1, 3] {
            let mut sim = on_quorate(replicas);
            annotate(&mut sim, TAKEOVER_FINALIZE, "true");
            converge_to(&mut sim, Stage::Finalized);
            use_etcd(&mut sim);
            assert_refused(&mut sim, Reason::VersionRefused, "the takeover is finalized");
            sim.cluster.status = Some(status::with_error(&sim.world().cluster, "no API server", true, sim.now));
            sim.pods.clear();
            assert_refused(&mut sim, Reason::VersionRefused, "the takeover is finalized");
        }
    }

    #[test]
    fn return_is_refused_if_data_cannot_be_converted() {
        for (replicas, tag, expected) in
            [(3, "v3.6.5", "only to etcd 3.5"), (3, "latest", "set spec.version"), (1, "v3.4.37", "3.5 to 3.7")]
        {
            let mut sim = on_quorate(replicas);
            use_etcd(&mut sim);
            sim.cluster.spec.image.tag = Some(tag.to_owned());
            assert_refused(&mut sim, Reason::VersionRefused, expected);
            use_etcd(&mut sim);
            annotate(&mut sim, TAKEOVER_REVERT_IMAGE, ETCD_REPOSITORY);
            assert_refused(&mut sim, Reason::VersionRefused, TAKEOVER_REVERT_IMAGE);
        }
    }

    #[test]
    fn refused_return_blocks_finalization() {
        let mut sim = on_quorate(3);
        use_etcd(&mut sim);
        sim.cluster.spec.image.tag = Some("latest".to_owned());
        annotate(&mut sim, TAKEOVER_FINALIZE, "true");
        assert_refused(&mut sim, Reason::VersionRefused, "set spec.version");
    }

    #[test]
    fn hibernated_cluster_resumes_on_etcd_before_takeover() {
        let mut sim = on_etcd(3);
        sim.scale(0);
        use_quorate(&mut sim);
        sim.converge();
        sim.scale(3);
        sim.tick();
        assert_eq!(Stage::of(&sim.world()), Some(Stage::Etcd));
        converge_to(&mut sim, Stage::Ready);
        assert!(!sim.steps.contains(&Step::AdoptDefaults));
    }

    #[test]
    fn differing_data_blocks_finalization() {
        let mut sim = on_quorate(3);
        sim.takeover.comparison = Some(Comparison { differing_revision: 42, ..Comparison::default() });
        annotate(&mut sim, TAKEOVER_FINALIZE, "true");
        assert_refused(&mut sim, Reason::Corrupt, "since revision 42");
    }

    #[test]
    fn spec_drives_takeover_without_annotations() {
        let mut sim = Sim::new(3);
        declare(&mut sim).revert_image = Some("mirror:v1".to_owned());
        for _ in 0..2 {
            use_etcd(&mut sim);
            converge_to(&mut sim, Stage::Etcd);
            assert!(reverts(&sim).iter().all(|revert| revert.starts_with("mirror:v1 ")));
            use_quorate(&mut sim);
            converge_to(&mut sim, Stage::Ready);
        }
        declare(&mut sim).finalize = true;
        converge_to(&mut sim, Stage::Finalized);
        use_etcd(&mut sim);
        assert_refused(&mut sim, Reason::VersionRefused, "the takeover is finalized");
    }

    #[test]
    fn spec_overrides_all_annotations_and_restarts_nothing() {
        let mut sim = on_quorate(3);
        declare(&mut sim);
        for (key, value) in [(TAKEOVER_FINALIZE, "true"), (TAKEOVER_FINALIZE, "yes"), (TAKEOVER_FROM, "image")] {
            annotate(&mut sim, key, value);
            converge_to(&mut sim, Stage::Ready);
            assert_eq!(sim.steps, []);
        }
        annotate(&mut sim, TAKEOVER_REVERT_IMAGE, ETCD_REPOSITORY);
        use_etcd(&mut sim);
        converge_to(&mut sim, Stage::Etcd);
        declare(&mut sim).from = "typo".to_owned();
        assert_refused(&mut sim, Reason::InvalidSpec, "set spec.takeover.from");
    }

    #[test]
    fn invalid_annotations_are_reported() {
        for (mut sim, key, value, expected) in [
            (on_etcd(1), TAKEOVER_FROM, "typo", "runs etcd"),
            (on_etcd(1), TAKEOVER_FINALIZE, "yes", "not \"yes\""),
            (Sim::converged(1), TAKEOVER_FINALIZE, "true", TAKEOVER_FROM),
            (Sim::converged(3), TAKEOVER_FROM, "image", "runs Quorate"),
        ] {
            annotate(&mut sim, key, value);
            assert_refused(&mut sim, Reason::InvalidSpec, expected);
        }
    }

    #[test]
    fn removing_annotation_removes_condition_and_restarts_nothing() {
        let mut sim = on_quorate(3);
        sim.cluster.annotations_mut().clear();
        assert_eq!(sim.reconcile(Fault::None).step, None);
        assert_eq!(Stage::previous(&sim.world()), None);
    }

    #[test]
    fn finalization_waits_for_remote_members_and_yields_to_return_to_etcd() {
        let requested = With(|world| {
            let mut sim = Sim::prepared("on Quorate".to_owned(), || on_quorate(3));
            annotate(&mut sim, TAKEOVER_FINALIZE, "true");
            *world = sim.world();
        });
        let returning = With(|world| {
            world.cluster.spec.image.repository = Some(ETCD_REPOSITORY.to_owned());
            world.cluster.spec.image.tag = Some(format!("v{ETCD_VERSION}"));
        });
        assert_blocked_by(has_step(|world, _| next(world)), &[requested], &[Spanning, returning]);
    }
}
