//! Chooses the members' image, and enforces etcd's version skew rules.

use quorate_format::version::EtcdVersion;

use super::{takeover, update};
use crate::desired;
use crate::observe::{EtcdState, World, pod};

/// The image for the members.
#[derive(Clone, Debug, PartialEq)]
pub struct ImageChoice {
    pub image: String,
    /// Why the image in the spec was rejected.
    pub refusal: Option<String>,
}

/// Returns the image from the spec, or the current image if the version change isn't allowed. As in etcd's upgrade
/// guide, upgrades go one minor version at a time. Downgrades below the oldest member's minor version are rejected.
pub fn choose(world: &World) -> ImageChoice {
    let requested = desired::pod::image(&world.cluster, update::effective_default_image(world));
    let Some(refusal) = rejection_reason(world, &requested) else {
        return ImageChoice { image: requested, refusal: None };
    };
    let before = most_common_image(world).or_else(|| world.cluster.status.as_ref()?.image.clone());
    ImageChoice { image: before.unwrap_or(requested), refusal: Some(refusal) }
}

/// Returns the image that most of the serving members run.
fn most_common_image(world: &World) -> Option<String> {
    let EtcdState::Available(view) = &world.etcd else { return None };
    let serving =
        world.members.iter().filter(|member| member.entry(&view.entries).is_some_and(|entry| view.is_ready(entry.id)));
    let mut images: Vec<String> = serving.filter_map(|member| pod::image(member.pod.as_ref()?)).collect();
    images.sort();
    let most = images.chunk_by(|one, other| one == other).max_by_key(|same| same.len())?;
    most.first().cloned()
}

/// Returns why the members can't change to this image.
pub fn rejection_reason(world: &World, image: &str) -> Option<String> {
    if let Some(checked) = takeover::check_image(world, image) {
        return checked.err();
    }
    let wanted = target_version(world, image)?;
    let running = oldest_running(world).filter(|_| is_native(world))?;
    if wanted.major != running.major || wanted.minor < running.minor {
        return Some(format!(
            "spec.version {wanted} is older than the {running} that members run, and a downgrade to an older minor \
             version isn't possible; ask for {}.{} or newer, or restore a backup into another cluster",
            running.major, running.minor
        ));
    }
    (wanted.minor > running.minor + 1).then(|| {
        format!(
            "spec.version {wanted} is more than one minor above the {running} that members run; ask for {}.{} first",
            running.major,
            running.minor + 1
        )
    })
}

/// Returns whether the members' versions are their own, and not that of a cluster that they have joined.
fn is_native(world: &World) -> bool {
    !world.cluster.is_joining() && !takeover::is_mixed(world)
}

pub(super) fn parse(text: &str) -> Option<EtcdVersion> {
    let mut numbers = text.trim_start_matches('v').split('.').map(str::parse);
    let version = EtcdVersion::new(numbers.next()?.ok()?, numbers.next()?.ok()?, numbers.next()?.ok()?);
    numbers.next().is_none().then_some(version)
}

/// Returns the image's version, if known: from the tag if that starts with an etcd version, and otherwise from
/// `spec.version`.
pub(super) fn target_version(world: &World, image: &str) -> Option<EtcdVersion> {
    let tag = image.rsplit_once(':').and_then(|(_, tag)| parse_tag(tag)).filter(|version| version.major == 3);
    tag.or_else(|| parse(world.cluster.spec.version.as_ref()?))
}

/// Parses the version in a tag such as `v3.7.3` or `3.7.3-amd64`.
fn parse_tag(tag: &str) -> Option<EtcdVersion> {
    let numbers = tag.strip_prefix('v').unwrap_or(tag);
    let end = numbers.find(|letter: char| !letter.is_ascii_digit() && letter != '.').unwrap_or(numbers.len());
    parse(numbers.get(..end)?)
}

/// Returns the oldest version that a member runs.
fn oldest_running(world: &World) -> Option<EtcdVersion> {
    let observed = match &world.etcd {
        EtcdState::Available(view) => view.statuses.values().filter_map(|status| parse(&status.version)).min(),
        EtcdState::NoMembers | EtcdState::Unavailable(_) => None,
    };
    observed.or_else(|| parse(world.cluster.status.as_ref()?.version.as_ref()?))
}
