//! Decides where the server under test did worse than etcd. The margins exceed what two runs of etcd usually differ by.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use super::clients::Probe;
use super::report::{Availability, Report, Resource, Stage, StageReport};
use super::trial::{Condition, Deployment, Event, Trial, Workload};

/// Each symptom with its figures.
pub type Differences = BTreeMap<Symptom, String>;

/// The most severe ones come first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Symptom {
    Violation,
    Unavailable(Stage),
    Elections(Stage),
    FailedCommand(Stage),
    Usage(Resource),
    Metric(&'static str),
}

impl Symptom {
    /// Returns the event without which the symptom can't show.
    pub(super) fn event(self) -> Option<Event> {
        let (Self::Unavailable(stage) | Self::Elections(stage) | Self::FailedCommand(stage)) = self else {
            return None;
        };
        if let Stage::During(event) | Stage::After(event) = stage { Some(event) } else { None }
    }
}

/// Shorter commands differ by chance, for example by the wait for a strict reconfiguration check.
const SLOW_COMMAND_SECONDS: f64 = 20.0;
/// Some probes send so few requests that one or two failures are a large share.
const MIN_FAILURES: usize = 3;

type Ratios = RangeInclusive<f64>;

/// The stages of two runs differ in length, and so do most counts.
const NOT_ZERO: Ratios = f64::MIN_POSITIVE..=f64::INFINITY;

const ROUND_TRIPS: &str = "etcd_network_peer_round_trip_time_seconds_count";
const ACTIVE_PEERS: &str = "etcd_network_active_peers";

/// Metrics, and the allowed ratios of a member's value to etcd's.
const METRICS: [(&str, Ratios); 13] = [
    ("etcd_server_has_leader", 1.0..=1.0),
    ("etcd_server_quota_backend_bytes", 1.0..=1.0),
    (ACTIVE_PEERS, 0.6..=f64::INFINITY),
    (ROUND_TRIPS, NOT_ZERO),
    ("etcd_network_peer_sent_bytes_total", NOT_ZERO),
    ("etcd_network_peer_received_bytes_total", NOT_ZERO),
    ("etcd_network_client_grpc_sent_bytes_total", NOT_ZERO),
    ("etcd_network_client_grpc_received_bytes_total", NOT_ZERO),
    ("etcd_disk_wal_fsync_duration_seconds_count", NOT_ZERO),
    ("etcd_disk_backend_commit_duration_seconds_count", NOT_ZERO),
    ("etcd_mvcc_put_total", NOT_ZERO),
    ("etcd_mvcc_range_total", NOT_ZERO),
    ("etcd_debugging_mvcc_watcher_total", NOT_ZERO),
];
const ENTRY_METRICS: [(&str, Ratios); 2] =
    [("etcd_server_proposals_committed_total", 0.05..=20.0), ("etcd_server_proposals_applied_total", 0.05..=20.0)];

pub fn compare(trial: &Trial, etcd: &Report, ours: &Report) -> Differences {
    let mut found = Differences::new();
    found.extend(ours.violations.first().map(|violation| (Symptom::Violation, violation.clone())));
    found.extend(slow_commands(etcd, ours));
    for (&stage, failure) in &ours.failures {
        // Without these stages, the guarantees are unchecked.
        if etcd.failures.is_empty() || matches!(stage, Stage::SetUp | Stage::Checks) {
            found.insert(Symptom::FailedCommand(stage), format!("{stage}: {failure}"));
        }
    }
    for (&stage, own) in ours.stages.iter().filter(|(stage, _)| !needs_vote_without_wal(trial, **stage)) {
        // If etcd refused a command, it was spared the command's effects.
        let Some(control) = etcd.stages.get(&stage).filter(|_| !etcd.failures.contains_key(&stage)) else { continue };
        // If the leadership had moved on one side, the event may hit only our leader.
        let is_only_ours = etcd.spared_leader.contains(&stage) && !ours.spared_leader.contains(&stage);
        let is_planned = matches!(stage, Stage::During(event) if event.is_planned());
        let failover = if is_only_ours && !is_planned { failover_seconds(own) } else { 0.0 };
        found.extend(
            unavailability(trial, control, own, failover)
                .map(|figures| (Symptom::Unavailable(stage), format!("{stage}: {figures}"))),
        );
        // Clients learn the term from responses, so an outage hides elections.
        if etcd.stages.values().all(StageReport::is_served)
            && own.elections
                > allowed_elections(
                    trial,
                    control.elections.max(unseen_elections(trial, stage)) + u64::from(is_only_ours),
                )
        {
            let figures = format!("{stage}: {} elections; etcd {}", own.elections, control.elections);
            found.insert(Symptom::Elections(stage), figures);
        }
    }
    // If etcd refused `member add`, it had no new member that could exit.
    for (&resource, &own) in
        ours.peaks.iter().filter(|peak| *peak.0 != Resource::JoinerExits || etcd.failures.is_empty())
    {
        if let Some(control) = etcd.peaks.get(&resource).filter(|&&control| own > allowance(resource, control)) {
            found.insert(Symptom::Usage(resource), format!("a member has {own} {resource}; etcd {control}"));
        }
    }
    // After a failed command, the clusters may have different members.
    if etcd.failures.is_empty() && ours.failures.is_empty() {
        // Other watchers are slow only for moments.
        let slow = trial.has(Workload::StuckWatchers).then_some(("etcd_debugging_mvcc_slow_watcher_total", 0.5..=2.0));
        // Refused puts aren't proposed.
        let entries = ENTRY_METRICS.iter().filter(|_| !trial.has(Condition::NearlyFullDisks));
        let metrics = METRICS.iter().chain(entries).chain(&slow);
        found.extend(metrics.filter_map(|(name, ratios)| wrong_metric(etcd, ours, name, ratios)));
        found.extend(too_many_peers(trial, etcd, ours));
    }
    found
}

/// Returns whether a quorum needs the member that has lost its WAL. etcd can let it vote, which may lose writes.
fn needs_vote_without_wal(trial: &Trial, stage: Stage) -> bool {
    let has_hung_disk = trial.has(Condition::HungLeaderDisk) || trial.has(Condition::HungFollowerDisk);
    stage == Stage::During(Event::LoseWal) && has_hung_disk && !trial.has(Deployment::FiveMembers)
}

fn slow_commands(etcd: &Report, ours: &Report) -> impl Iterator<Item = (Symptom, String)> {
    ours.command_seconds.iter().filter_map(|(&stage, &own)| {
        let control = etcd.command_seconds.get(&stage)?;
        let figures = format!("{stage}: the commands took {own:.1} s; etcd {control:.1} s");
        (own > SLOW_COMMAND_SECONDS.max(1.5 * control + 3.0)).then_some((Symptom::FailedCommand(stage), figures))
    })
}

/// Returns the shortest outage of any client's writes, or 0 if the cluster didn't recover.
fn failover_seconds(stage: &StageReport) -> f64 {
    let writes = stage.probes.iter().filter(|(probe, _)| probe.name == "writes");
    writes.map(|(_, own)| own.outage_seconds).reduce(f64::min).filter(|_| stage.is_served()).unwrap_or_default()
}

fn unavailability(trial: &Trial, etcd: &StageReport, ours: &StageReport, failover: f64) -> Option<String> {
    // Two elections can differ by an election timeout.
    let margin = failover + if trial.has(Deployment::LongTimeouts) { 6.0 } else { 2.0 };
    let is_longer =
        |own: &Availability, control: &Availability| own.outage_seconds > 1.5 * control.outage_seconds + margin + 1.0;
    let fails_more = |own: &Availability, control: &Availability| {
        own.failures >= MIN_FAILURES
            && own.failed > control.failed + 0.15
            && own.failed * ours.seconds() > 1.5 * control.failed * etcd.seconds() + margin
    };
    let longer = ranked(etcd, ours, |side| side.outage_seconds).find(|(_, own, control)| is_longer(own, control));
    let (probe, own, control) =
        longer.or_else(|| ranked(etcd, ours, |side| side.failed).find(|(_, own, control)| fails_more(own, control)))?;
    let [figures, control] = [own, control]
        .map(|side| format!("an outage of {:.1} s, {:.0} % failed", side.outage_seconds, side.failed * 100.0));
    Some(format!("{probe}: {figures}; etcd: {control}. {}", own.last_error))
}

/// Pairs our best member with etcd's best, and so on, for each kind of request. Chance decides which member leads, and
/// so which members a fault affects. Where etcd didn't serve, our worst members get no pair.
fn ranked<'a>(
    etcd: &'a StageReport,
    ours: &'a StageReport,
    measure: fn(&Availability) -> f64,
) -> impl Iterator<Item = (&'a Probe, &'a Availability, &'a Availability)> {
    let mut kinds = BTreeMap::<_, Vec<_>>::new();
    for (probe, own) in &ours.probes {
        kinds.entry((&probe.name, probe.target != "all")).or_default().push((probe, own));
    }
    kinds.into_values().rev().flat_map(move |mut probes| {
        let mut controls: Vec<_> = probes.iter().filter_map(|(probe, _)| control(etcd, probe)).collect();
        controls.sort_by(|a, b| measure(a).total_cmp(&measure(b)));
        probes.sort_by(|(_, a), (_, b)| measure(a).total_cmp(&measure(b)));
        probes.into_iter().zip(controls).map(|((probe, own), control)| (probe, own, control))
    })
}

/// Returns etcd's figures for a probe that it served.
fn control<'a>(etcd: &'a StageReport, probe: &Probe) -> Option<&'a Availability> {
    // etcd's watches go on while it shuts down or works off old writes, although the member doesn't serve.
    let writes = (probe.name == "watch").then(|| Probe { name: "writes".into(), ..probe.clone() });
    let controls = writes.iter().chain([probe]).filter_map(|probe| etcd.probes.get(probe));
    let control = controls.max_by(|a, b| a.outage_seconds.total_cmp(&b.outage_seconds));
    control.filter(|control| control.is_served && control.failed < 0.5)
}

/// Idle clients may get their first response only after the election that the first event must cause.
fn unseen_elections(trial: &Trial, stage: Stage) -> u64 {
    use Event::*;
    let first = trial.events().next().filter(|&event| trial.has(Workload::Idle) && stage == Stage::During(event));
    matches!(
        first,
        Some(KillLeader | StopLeader | PauseLeader | IsolateLeader | ReplaceLeader | TransferLeadership | RestartAll)
    )
    .into()
}

fn allowed_elections(trial: &Trial, expected: u64) -> u64 {
    // Quorate moves leadership away from these disks, by design.
    let disks = [Condition::HungLeaderDisk, Condition::HungFollowerDisk, Condition::NearlyFullDisks];
    let has_bad_disk = trial.has(Event::FillDisk) || disks.into_iter().any(|condition| trial.has(condition));
    3 * expected + u64::from(has_bad_disk)
}

fn allowance(resource: Resource, etcd: u64) -> u64 {
    match resource {
        // If etcd exits too, the count only shows how quickly a start fails.
        Resource::Exits | Resource::JoinerExits if etcd > 0 => u64::MAX,
        Resource::Exits | Resource::JoinerExits | Resource::LongComputations => 0,
        Resource::Threads => 2 * etcd + 24,
        Resource::MemoryMib | Resource::DiskMib => 2 * etcd + 128,
        Resource::LogLines => 3 * etcd + 100,
    }
}

fn wrong_metric(etcd: &Report, ours: &Report, name: &'static str, ratios: &Ratios) -> Option<(Symptom, String)> {
    ours.metrics.iter().find_map(|(at, metrics)| {
        let (own, control) =
            (sum(metrics, name), sum(etcd.metrics.get(at).filter(|metrics| !metrics.is_empty())?, name));
        let is_wrong = own != control && !ratios.contains(&(own / control.max(1.0)));
        is_wrong.then(|| (Symptom::Metric(name), format!("{name} of m{at} is {own}; etcd {control}")))
    })
}

/// etcd's value is no upper limit, because it may reconnect later than we do.
fn too_many_peers(trial: &Trial, etcd: &Report, ours: &Report) -> Option<(Symptom, String)> {
    let [control, own] =
        [etcd, ours].map(|side| side.metrics.values().map(|metrics| sum(metrics, ACTIVE_PEERS)).fold(0.0, f64::max));
    let is_wrong = own > control && own >= trial.machines() as f64;
    is_wrong.then(|| (Symptom::Metric(ACTIVE_PEERS), format!("{ACTIVE_PEERS} of a member is {own}; etcd {control}")))
}

pub(super) fn has_peers(metrics: &str, peers: usize) -> bool {
    [ACTIVE_PEERS, ROUND_TRIPS].iter().all(|name| sum(metrics, name) >= peers as f64)
}

/// Adds up a metric over all labels.
pub(super) fn sum(metrics: &str, name: &str) -> f64 {
    let series = metrics.lines().filter(|line| line.split(['{', ' ']).next() == Some(name));
    series.filter_map(|line| line.rsplit(' ').next()?.parse::<f64>().ok()).fold(0.0, |sum, value| sum + value)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn report(outage_seconds: f64, failed: f64, is_served: bool) -> Report {
        of_members([Availability { outage_seconds, failed, failures: 9, is_served, last_error: String::new() }])
    }

    fn of_members(members: impl IntoIterator<Item = Availability>) -> Report {
        let probes = (0..).map(|at| Probe { target: format!("m{at}"), name: "writes".into() });
        let stage = StageReport { span: 0.0..10.0, elections: 1, probes: probes.zip(members).collect() };
        Report { stages: [(Stage::Conditions, stage)].into(), ..Report::default() }
    }

    fn symptoms(etcd: &Report, ours: &Report) -> Vec<Symptom> {
        compare(&Trial::default(), etcd, ours).into_keys().collect()
    }

    #[test]
    fn outages_and_errors_count_only_where_etcd_serves() {
        for worse in [report(10.0, 0.0, false), report(0.5, 0.33, true)] {
            assert_eq!(symptoms(&report(1.0, 0.0, true), &worse), [Symptom::Unavailable(Stage::Conditions)]);
            assert_eq!(symptoms(&report(1.0, 0.0, false), &worse), []);
        }
        assert_eq!(symptoms(&report(1.0, 0.1, true), &report(2.0, 0.2, true)), []);
    }

    #[test]
    fn metric_is_summed_over_its_labels() {
        let name = ACTIVE_PEERS;
        let [etcd, low, high] = [1, 0, 2].map(|value| Report {
            metrics: [(0, format!("{name}{{Remote=\"a\"}} 1\n{name}{{Remote=\"b\"}} {value}\n"))].into(),
            ..Report::default()
        });
        assert_eq!([low, high].map(|ours| symptoms(&etcd, &ours)), [[Symptom::Metric(name)]; 2]);
        assert_eq!(symptoms(&etcd, &etcd), []);
    }

    #[test]
    fn only_the_number_of_affected_members_counts() {
        let member =
            |outage_seconds| Availability { outage_seconds, is_served: outage_seconds < 10.0, ..Default::default() };
        let cluster = |outages: [f64; 3]| of_members(outages.map(member));
        for etcd in [[9.0, 1.0, 1.0], [10.0, 1.0, 1.0]].map(cluster) {
            assert_eq!(symptoms(&etcd, &cluster([1.0, 1.0, 10.0])), []);
            assert_eq!(symptoms(&etcd, &cluster([1.0, 9.0, 9.0])), [Symptom::Unavailable(Stage::Conditions)]);
        }
    }

    #[test]
    fn failover_that_only_we_need_must_just_succeed() {
        let etcd = Report { spared_leader: [Stage::Conditions].into(), ..report(1.0, 0.0, true) };
        assert_eq!(symptoms(&etcd, &report(9.0, 0.0, true)), []);
        assert_eq!(symptoms(&etcd, &report(9.0, 0.0, false)), [Symptom::Unavailable(Stage::Conditions)]);
    }

    #[test]
    fn slow_command_counts_unless_etcd_is_about_as_slow() {
        let took = |seconds| Report { command_seconds: [(Stage::Recovery, seconds)].into(), ..Report::default() };
        assert_eq!(symptoms(&took(1.0), &took(21.0)), [Symptom::FailedCommand(Stage::Recovery)]);
        assert_eq!(symptoms(&took(19.0), &took(21.0)), []);
    }

    #[test]
    fn failed_command_of_etcd_excuses_only_exits_of_new_members() {
        let peaks = |count| [(Resource::Exits, count), (Resource::JoinerExits, count)].into();
        let etcd = Report { failures: [(Stage::Recovery, String::new())].into(), peaks: peaks(0), ..Report::default() };
        assert_eq!(
            symptoms(&etcd, &Report { peaks: peaks(1), ..Report::default() }),
            [Symptom::Usage(Resource::Exits)]
        );
    }
}
