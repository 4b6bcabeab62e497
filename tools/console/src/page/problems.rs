//! Diagnoses a cluster's problems and suggests fixes.

use quorate_client::go::format_size;
use quorate_format::id::DISK_ALARM_MEMBER_ID;
use quorate_proto::etcdserverpb::AlarmType;

use crate::link::Link;
use crate::read::members::{ClusterState, Member, Probe, ProbeError, parse_alarm};
use crate::text;

/// Fraction of the quota at which the database size is reported. History alone stays below this, because members compact it.
const QUOTA_WARNING_RATIO: f64 = 0.95;
/// Unused space that makes a defragmentation worthwhile: more than this, and more than half of the database.
const UNUSED_BYTES: i64 = 256 << 20;
/// Lag, in Raft entries, above which a member is reported.
const LAG_WARNING_ENTRIES: u64 = 5_000;
/// WAL fsync latency above which a disk is reported as slow. etcd's documentation recommends less than 10 ms.
const SLOW_FSYNC_MS: f64 = 25.0;
/// The status error of a Quorate member whose disk is full.
const FULL_DISK: &str = "no space left on the disk";
const DEFRAGMENT_ALL: &str = "etcdctl --command-timeout=5m defrag --cluster";

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Problem {
    /// Whether the cluster, or a part of it, doesn't work.
    pub is_severe: bool,
    pub title: String,
    pub explanation: String,
    /// The etcdctl commands that fix the problem, in order. `actions` links to the console's equivalents.
    pub commands: Vec<String>,
    pub actions: Vec<(Link, &'static str)>,
    /// The page that shows the cause. Unlike `actions`, it changes nothing.
    pub diagnosis: Option<(Link, &'static str)>,
}

impl Problem {
    fn new(is_severe: bool, title: impl Into<String>, explanation: impl Into<String>) -> Self {
        Self {
            is_severe,
            title: title.into(),
            explanation: explanation.into(),
            commands: Vec::new(),
            actions: Vec::new(),
            diagnosis: None,
        }
    }

    fn command(mut self, command: impl Into<String>) -> Self {
        self.commands.push(command.into());
        self
    }

    fn with_usage_link(self) -> Self {
        Self { diagnosis: Some((Link::to("usage"), "What fills the database?")), ..self }
    }

    fn action(mut self, link: Link, title: &'static str) -> Self {
        self.actions.push((link, title));
        self
    }
}

/// Returns the problems of a cluster, the severe ones first.
pub(super) fn problems(state: &ClusterState) -> Vec<Problem> {
    let mut found = Vec::from_iter(lost_quorum(state));
    if let Some(ProbeError::Unreachable(error)) = &state.error {
        let any_reachable = state.is_leaderless || state.responding().next().is_some();
        let title =
            if any_reachable { "This console's endpoints are unreachable" } else { "The cluster is unreachable" };
        found.push(Problem::new(true, title, error));
    }
    found.extend(refusal(state));
    found.extend(unreachable_members(state));
    found.extend(state.alarms().iter().map(|alarm| alarm_problem(state, alarm.member_id, alarm.alarm())));
    for (member, probe) in state.reachable() {
        found.extend(member_problems(state, member, probe));
    }
    found.extend(match &state.takeover {
        Some(status) => {
            status.differs().then(|| Problem::new(false, "Members have different data", status.comparison()))
        }
        None => version_skew(state),
    });
    found.sort_by_key(|problem| !problem.is_severe);
    found
}

fn lost_quorum(state: &ClusterState) -> Option<Problem> {
    let voters = state.members.iter().filter(|member| !member.is_learner).count();
    let reachable = state.responding().filter(|member| !member.is_learner).count();
    let count = match voters {
        0 => String::new(),
        _ => format!(
            "{reachable} of {} reachable, and quorum is {}. ",
            text::counted(voters, "voting member"),
            voters / 2 + 1
        ),
    };
    let explanation = format!(
        "{count}Writes, linearizable reads and logins fail until a leader is elected. Start the missing members, and \
         check the network between them."
    );
    state.is_leaderless.then(|| Problem::new(true, "No quorum: there is no leader", explanation))
}

/// Explains why members that respond don't report their status.
fn refusal(state: &ClusterState) -> Option<Problem> {
    let mut errors = state.error.iter().chain(state.members.iter().filter_map(|member| member.probe.as_ref().err()));
    errors.find_map(|error| {
        let (title, explanation) = match error {
            ProbeError::Unreachable(_) => return None,
            ProbeError::PermissionDenied => (
                "You lack the permission to read the member status",
                "Some releases of etcd require the root role for it.".to_owned(),
            ),
            ProbeError::NotLoggedIn(_) if state.is_leaderless => {
                ("Not logged in", "With --user, the console logs in when quorum returns.".to_owned())
            }
            ProbeError::NotLoggedIn(reason) => {
                ("Not logged in", format!("Cause: {reason}. Restart the console with valid credentials."))
            }
        };
        Some(Problem::new(false, title, explanation))
    })
}

/// Returns whether the cluster has no leader, or can't be reached at all.
pub(super) fn is_outage(state: &ClusterState) -> bool {
    state.is_leaderless
        || (matches!(state.error, Some(ProbeError::Unreachable(_))) && state.responding().next().is_none())
}

fn unreachable_members(state: &ClusterState) -> Vec<Problem> {
    let mut found = Vec::new();
    for member in &state.members {
        if let Err(ProbeError::Unreachable(reason)) = &member.probe {
            let title = format!("{} is unreachable from this machine", state.name(member.id));
            let explanation =
                format!("Cause: {reason}. Check that it is running and that this machine can connect to it.");
            found.push(
                Problem::new(!member.is_learner && is_outage(state), title, explanation)
                    .command("etcdctl endpoint health --cluster"),
            );
        }
    }
    found
}

fn alarm_problem(state: &ClusterState, member: u64, kind: AlarmType) -> Problem {
    let name = state.name(member);
    match kind {
        AlarmType::Nospace if member == DISK_ALARM_MEMBER_ID => {
            let explanation =
                "Free disk space on the members, or delete keys and compact. The alarm then ends by itself.";
            Problem::new(true, "No quorum has free disk space: the cluster rejects writes", explanation)
                .with_usage_link()
        }
        AlarmType::Nospace => {
            let explanation = "Its database has reached the quota. Delete keys that aren't needed, compact the history, \
                               defragment the members, and then disarm the alarm. If the live data needs more space, \
                               raise --quota-backend-bytes on all members.";
            Problem::new(true, format!("{name} has a NOSPACE alarm: the cluster rejects writes"), explanation)
                .command(format!("etcdctl --command-timeout=5m compaction --physical {}", state.revision()))
                .command(DEFRAGMENT_ALL)
                .command("etcdctl alarm disarm")
                .command("etcdctl endpoint health --cluster")
                .with_usage_link()
                .action(Link::to("act").with("do", "compact"), "Compact…")
                .action(Link::to("act").with("do", "disarm"), "Disarm…")
        }
        AlarmType::Corrupt if member == 0 => {
            let explanation = "The cluster rejects key-value requests. Compare the hashes of the members, keep the data \
                               that is right, and then disarm the alarm.";
            Problem::new(true, "The members have different data, and no majority agrees", explanation)
                .command("etcdctl endpoint hashkv --cluster")
                .command("etcdctl alarm disarm")
                .action(Link::to("act").with("do", "disarm"), "Disarm…")
        }
        AlarmType::Corrupt => {
            let explanation = "The cluster rejects key-value requests. Remove the member, move its data directory away, \
                               and add it again. Then disarm the alarm.";
            Problem::new(true, format!("The data of {name} differs from that of the others"), explanation)
                .command(format!("etcdctl member remove {member:x}"))
                .action(Link::to("act").with("do", "disarm"), "Disarm…")
        }
        AlarmType::None => {
            Problem::new(true, format!("{name} has raised an alarm"), "This version doesn't know the alarm type.")
        }
    }
}

fn member_problems(state: &ClusterState, member: &Member, probe: &Probe) -> Vec<Problem> {
    let (name, status) = (state.name(member.id), &probe.status);
    let mut found = Vec::new();
    let quota = quota_bytes(probe).unwrap_or_default();
    let share = status.db_size as f64 / quota.max(1.0);
    if quota > 0.0 && share >= QUOTA_WARNING_RATIO && state.alarms().is_empty() {
        let revision = state.revision();
        let explanation = "At the quota, the cluster rejects writes. Compact the history, and then defragment the \
                           members to free the space.";
        found.push(
            Problem::new(
                false,
                format!("The database of {name} has reached {:.0} % of its quota", share * 100.0),
                explanation,
            )
            .command(format!("etcdctl --command-timeout=5m compaction --physical {revision}"))
            .command(DEFRAGMENT_ALL)
            .with_usage_link()
            .action(Link::to("act").with("do", "compact"), "Compact…"),
        );
    }
    let unused = status.db_size - status.db_size_in_use;
    if status.db_size_in_use > 0 && unused > UNUSED_BYTES && unused > status.db_size / 2 {
        let size = format_size(unused.unsigned_abs());
        let explanation = "Defragment the member to reclaim the space. It serves no requests meanwhile.";
        found.push(
            Problem::new(false, format!("{size} of the database of {name} are unused"), explanation)
                .command(format!("etcdctl --endpoints={} defrag", probe.address))
                .action(
                    Link::to("act").with("do", "defragment").with("member", format!("{:x}", member.id)),
                    "Defragment…",
                ),
        );
    }
    let lag = state.lag(status);
    if lag > LAG_WARNING_ENTRIES {
        let explanation = "It applies entries more slowly than the others, or has just started. Compare its disk and \
                           its network with theirs.";
        found.push(Problem::new(false, format!("{name} lags by {} Raft entries", text::grouped(lag)), explanation));
    }
    if let Some(fsync_ms) = probe.fsync_ms.filter(|fsync_ms| *fsync_ms > SLOW_FSYNC_MS) {
        let explanation = "Every write waits for an fsync. Give the member a faster or dedicated disk.";
        found.push(Problem::new(false, format!("WAL fsync takes {fsync_ms:.0} ms on {name}"), explanation));
    }
    // A missing leader and alarms are reported separately.
    let is_other = |error: &&String| !error.starts_with("etcdserver: no leader") && parse_alarm(error).is_none();
    found.extend(status.errors.iter().filter(is_other).map(|error| {
        if error.contains(FULL_DISK) {
            let explanation = "It accepts no writes until there is space. Delete other files, or enlarge the disk.";
            Problem::new(true, format!("The disk of {name} is full"), explanation)
        } else {
            Problem::new(false, format!("{name} reports a problem"), error)
        }
    }));
    found
}

fn version_skew(state: &ClusterState) -> Option<Problem> {
    let mut versions: Vec<&str> = state.reachable().map(|(_, probe)| probe.status.version.as_str()).collect();
    versions.sort_unstable();
    versions.dedup();
    let explanation =
        "That is fine during an upgrade. Finish it, because the cluster has the features of the oldest version.";
    (versions.len() > 1).then(|| {
        Problem::new(false, format!("The members have different versions: {}", versions.join(", ")), explanation)
    })
}

/// Returns the quota from the status, or from the metrics of etcd 3.5.
pub(super) fn quota_bytes(probe: &Probe) -> Option<f64> {
    let reported = probe.status.db_size_quota;
    if reported > 0 { Some(reported as f64) } else { probe.metrics.quota_bytes.filter(|quota| *quota > 0.0) }
}

#[cfg(test)]
mod tests {
    use quorate_proto::etcdserverpb::StatusResponse;

    use super::*;

    fn member(id: u64, status: StatusResponse) -> Member {
        let probe = Probe {
            address: "a:1".to_owned(),
            status: StatusResponse { leader: 1, version: "3.7.3".to_owned(), ..status },
            latency_ms: 1.0,
            metrics: Default::default(),
            fsync_ms: None,
        };
        Member { id, name: format!("m{id}"), is_learner: false, probe: Ok(probe) }
    }

    fn titles(state: &ClusterState) -> Vec<String> {
        problems(state).into_iter().map(|problem| problem.title).collect()
    }

    #[test]
    fn healthy_cluster_has_no_problems() {
        let members = vec![member(1, StatusResponse::default()), member(2, StatusResponse::default())];
        assert_eq!(titles(&ClusterState { members, ..ClusterState::default() }), [""; 0]);
    }

    #[test]
    fn problems_are_reported_severe_first() {
        let full = StatusResponse { db_size: 960, db_size_quota: 1000, raft_index: 9000, ..Default::default() };
        let mut gone = member(3, StatusResponse::default());
        gone.probe = Err(ProbeError::Unreachable("connection refused".to_owned()));
        let state = |status| ClusterState { members: vec![member(1, status), gone.clone()], ..ClusterState::default() };
        let expected = [
            "m3 is unreachable from this machine",
            "The database of m1 has reached 96 % of its quota",
            "m1 lags by 9,000 Raft entries",
        ];
        assert_eq!(titles(&state(full.clone())), expected);
        let errors = vec!["memberID:1 alarm:NOSPACE ".to_owned(), format!("memberID:1 {FULL_DISK}")];
        let found = problems(&state(StatusResponse { errors, ..full }));
        assert_eq!(found[0].title, "m1 has a NOSPACE alarm: the cluster rejects writes");
        let commands = [
            "etcdctl --command-timeout=5m compaction --physical 0",
            DEFRAGMENT_ALL,
            "etcdctl alarm disarm",
            "etcdctl endpoint health --cluster",
        ];
        assert_eq!(found[0].commands, commands);
        let actions: Vec<&str> = found[0].actions.iter().map(|(_, title)| *title).collect();
        assert_eq!(actions, ["Compact…", "Disarm…"], "the alarm returns if nothing was removed");
        assert_eq!((found[1].title.as_str(), found.len()), ("The disk of m1 is full", 4));
        for (error, command) in [
            ("alarm:CORRUPT", "etcdctl endpoint hashkv --cluster"),
            ("memberID:1 alarm:CORRUPT", "etcdctl member remove 1"),
        ] {
            let errors = vec![error.to_owned()];
            let found = problems(&state(StatusResponse { errors, ..Default::default() }));
            assert!(found.iter().any(|problem| problem.commands.contains(&command.to_owned())), "{found:?}");
        }
    }

    #[test]
    fn alarm_for_full_disks_is_not_blamed_on_the_quota() {
        let errors = vec![format!("memberID:{DISK_ALARM_MEMBER_ID} alarm:NOSPACE")];
        let members = vec![member(1, StatusResponse { errors, ..Default::default() })];
        let expected = ["No quorum has free disk space: the cluster rejects writes"];
        assert_eq!(titles(&ClusterState { members, ..ClusterState::default() }), expected);
    }

    #[test]
    fn unreachable_endpoints_differ_from_unreachable_cluster() {
        let error = Some(ProbeError::Unreachable("refused".to_owned()));
        let members = vec![member(1, StatusResponse::default())];
        assert_eq!(
            titles(&ClusterState { members, error: error.clone(), ..ClusterState::default() })[0],
            "This console's endpoints are unreachable"
        );
        assert_eq!(titles(&ClusterState { error, ..ClusterState::default() }), ["The cluster is unreachable"]);
    }
}
