//! Runs a trial on one server, stage by stage.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::ops::Range;
use std::path::Path;
use std::time::{Duration, Instant};

use time::OffsetDateTime;

use super::clients::{Clients, Sample};
use super::cluster::{Cluster, LEADER};
use super::report::{Report, Resource, Stage, StageReport};
use super::trial::{Condition, Event, Trial, Workload};
use super::{compare, conditions, events, guarantees};
use crate::Error;
use crate::resource_usage::ResourceUsage;

/// The least duration of a stage. It exceeds the clients' timeout, and the idle timeout of [`Condition::IdleDrops`].
const STAGE_SECONDS: f64 = 8.0;
const RECONNECT_TIMEOUT: Duration = Duration::from_secs(10);
const POLL_INTERVAL: Duration = Duration::from_millis(500);

#[derive(Clone, Copy)]
pub struct Timeouts {
    /// Ends a stage in which clients aren't served.
    pub stage: Duration,
    /// Ends the retries of a command.
    pub command: Duration,
}

/// Runs the trial, and leaves this thread in its network namespace. Returns an error only if the harness fails.
pub async fn run(trial: &Trial, server: &Path, timeouts: Timeouts) -> Result<Report, Error> {
    let mut cluster = Cluster::prepare(trial, server).await?;
    let mut report = Report::default();
    match set_up(&mut cluster).await {
        Ok(clients) => {
            cluster.timeout = timeouts.command;
            Run { cluster: &mut cluster, report: &mut report, clients, timeouts, stages: Vec::new() }
                .complete()
                .await?;
        }
        Err(error) => drop(report.failures.insert(Stage::SetUp, error.with_causes())),
    }
    for (at, log) in logs(&cluster).enumerate() {
        report.violations.extend(guarantees::panic(&log).map(|panic| format!("m{at} {panic}")));
        report.violations.extend(cluster.members[at].crash.map(|status| format!("m{at} crashed: {status}")));
        for excused in report.violations.extract_if(.., |one| guarantees::is_expiry_race_of_etcd(one, &log)) {
            println!("not a finding, because etcd's leader m{at} revoked leases slowly: {excused}");
        }
        report.logs.insert(format!("m{at}.log"), log);
    }
    Ok(report)
}

async fn set_up(cluster: &mut Cluster) -> Result<Clients, Error> {
    cluster.bootstrap().await?;
    let clients = Clients::connect(cluster).await?;
    cluster.transfer_leadership(LEADER).await?;
    // etcd's peers need this long to open their last connections, which some conditions would prevent.
    tokio::time::sleep(Duration::from_secs(2)).await;
    Ok(clients)
}

struct Run<'a> {
    cluster: &'a mut Cluster,
    report: &'a mut Report,
    clients: Clients,
    timeouts: Timeouts,
    stages: Vec<Observed>,
}

struct Observed {
    stage: Stage,
    span: Range<f64>,
    /// The targets of the probes that count.
    targets: Vec<String>,
}

impl Run<'_> {
    async fn complete(mut self) -> Result<(), Error> {
        let trial = self.cluster.trial.clone();
        let earlier_lines: Vec<usize> = logs(self.cluster).map(|log| log.lines().count()).collect();
        conditions::set_all(self.cluster, true).await?;
        if trial.has(Workload::Idle) {
            tokio::time::sleep(Duration::from_secs_f64(STAGE_SECONDS)).await;
            self.clients.start().await?;
        } else {
            self.clients.start().await?;
            self.stage(Stage::Conditions, async |_, _| Ok(())).await?;
        }
        for event in trial.events() {
            if let Some(target) = event.target(trial.voters())
                && self.cluster.has_other_leader_than(target).await
            {
                self.report.spared_leader.insert(Stage::During(event));
            }
            self.stage(Stage::During(event), async |cluster, clients| events::begin(event, cluster, clients).await)
                .await?;
            if let Some(victim) = event.victim() {
                self.stage(Stage::After(event), async |cluster, _| events::end(event, victim, cluster).await).await?;
            }
            // An administrator wouldn't go on, with a member missing for example.
            if !self.report.failures.is_empty() {
                break;
            }
        }
        self.stage(Stage::Recovery, async |cluster, clients| {
            conditions::set_all(cluster, false).await?;
            if trial.has(Event::ExceedQuota) { events::reclaim_space(cluster, clients).await } else { Ok(()) }
        })
        .await?;
        for (log, earlier) in logs(self.cluster).zip(earlier_lines) {
            let lines = log.lines().skip(earlier).filter(|line| !is_refused_put(&trial, line));
            self.report.record_usage(Resource::LogLines, lines.count() as u64);
            self.report
                .record_usage(Resource::LongComputations, log.matches("a long computation delayed").count() as u64);
        }
        self.check().await;
        Ok(())
    }

    /// Acts, and then observes the cluster until it serves.
    async fn stage(
        &mut self,
        stage: Stage,
        act: impl AsyncFnOnce(&mut Cluster, &Clients) -> Result<(), Error>,
    ) -> Result<(), Error> {
        let start = self.clients.now();
        match act(self.cluster, &self.clients).await {
            Err(error @ Error::Timeout { .. }) => drop(self.report.failures.insert(stage, error.to_string())),
            Err(error) => return Err(error),
            Ok(()) => drop(self.report.command_seconds.insert(stage, self.clients.now() - start)),
        }
        let acted = self.clients.now();
        let mut targets: Vec<String> = self.cluster.measured().iter().map(|at| format!("m{at}")).collect();
        // If the follower leads by now, the other end of the link is cut off.
        if stage == Stage::During(Event::PartialPartition) && !self.report.spared_leader.contains(&stage) {
            targets.retain(|target| *target != format!("m{LEADER}"));
        }
        // Chance decides how many requests the client with all endpoints sends to a member that hangs.
        if self.cluster.frozen.is_none() && !matches!(stage, Stage::During(event) if event.hangs_requests()) {
            targets.push("all".to_owned());
        }
        let least_seconds = match stage {
            // A restarted member first waits for its peers, and only then shows how it treats clients.
            Stage::During(Event::LoseWal) => 2.0 * STAGE_SECONDS,
            // An idle workload's probes are unknown until their first requests have returned.
            Stage::After(_) | Stage::Recovery if !self.stages.is_empty() => 0.0,
            _ => STAGE_SECONDS,
        };
        let earliest = (acted + 2.0).max(start + least_seconds);
        let latest = (acted + STAGE_SECONDS).max(start + self.timeouts.stage.as_secs_f64());
        let mut observed = Observed { stage, span: acted..acted, targets };
        while observed.span.end < earliest || observed.span.end < latest && !self.is_served(&observed) {
            tokio::time::sleep(POLL_INTERVAL).await;
            self.cluster.supervise()?;
            self.record_peaks()?;
            observed.span.end = self.clients.now();
        }
        observed.span.start = start;
        self.stages.push(observed);
        Ok(())
    }

    fn is_served(&self, observed: &Observed) -> bool {
        observed.report(&self.cluster.trial, &self.clients.results().samples).is_served()
    }

    fn record_peaks(&mut self) -> Result<(), Error> {
        for (at, member) in self.cluster.members.iter().enumerate() {
            let running = self.cluster.machines.member(at);
            let usage =
                running.and_then(|running| ResourceUsage::from_pid(running.process.pid()).ok()).unwrap_or_default();
            let volumes = member.wal_volume.iter().chain([&member.data_volume]);
            let disk_bytes = volumes.map(|volume| volume.used_bytes()).sum::<Result<u64, _>>()?;
            self.report.record_usage(Resource::Exits, member.exits);
            self.report.record_usage(Resource::JoinerExits, member.joiner_exits);
            self.report.record_usage(Resource::Threads, usage.threads);
            self.report.record_usage(Resource::MemoryMib, usage.anonymous_bytes >> 20);
            self.report.record_usage(Resource::DiskMib, disk_bytes >> 20);
        }
        Ok(())
    }

    async fn check(self) {
        let Self { cluster, report, clients, stages, .. } = self;
        report.metrics = settled_metrics(cluster).await;
        let connected = OffsetDateTime::now_utc() - Duration::from_secs_f64(clients.now());
        let (mut results, mut failure) = clients.finish().await;
        report.violations.append(&mut results.violations);
        if failure.is_none() {
            match guarantees::check_history(&results) {
                Ok(history) => report.history = history,
                Err(violation) => report.violations.push(violation),
            }
            match guarantees::differing_hashes(cluster, results.watched_revision()).await {
                Ok(violation) => report.violations.extend(violation),
                Err(error) => failure = Some(error.to_string()),
            }
        }
        report.failures.extend(failure.map(|failure| (Stage::Checks, failure)));
        report
            .stages
            .extend(stages.iter().map(|observed| (observed.stage, observed.report(&cluster.trial, &results.samples))));
        let lines = results.samples.iter().map(|Sample { probe, sent, returned, error, term }| {
            format!("{sent:.2} to {returned:.2} s, term {term}, {probe}: {}\n", error.as_deref().unwrap_or("ok"))
        });
        report.logs.insert("clients.log".into(), format!("0 s is {connected}\n{}", lines.collect::<String>()));
    }
}

impl Observed {
    fn report(&self, trial: &Trial, samples: &[Sample]) -> StageReport {
        let has_error = |sample: &Sample, text| sample.error.as_ref().is_some_and(|error| error.contains(text));
        // How long a new member stays a learner depends on when `member promote` is retried.
        let counts = |sample: &&Sample| {
            self.targets.contains(&sample.probe.target) && !has_error(sample, "not supported for learner")
        };
        let mut samples: Vec<Cow<'_, Sample>> = samples.iter().filter(counts).map(Cow::Borrowed).collect();
        // Quorate refuses puts on nearly full disks, by design: it keeps the space for deletes and compactions.
        if trial.has(Condition::NearlyFullDisks) && self.stage != Stage::Recovery {
            samples.retain(|sample| sample.probe.name != "watch");
            samples
                .iter_mut()
                .filter(|sample| has_error(sample, events::NO_SPACE))
                .for_each(|sample| sample.to_mut().error = None);
        }
        StageReport::new(self.span.clone(), &samples.iter().map(Cow::as_ref).collect::<Vec<_>>())
    }
}

/// A member may serve before it has reconnected to all peers, for example while a lookup waits for its timeout.
async fn settled_metrics(cluster: &Cluster) -> BTreeMap<usize, String> {
    let (deadline, peers) = (Instant::now() + RECONNECT_TIMEOUT, cluster.measured().len().saturating_sub(1));
    loop {
        let mut metrics = BTreeMap::new();
        // The etcd member of a mixed cluster isn't under test.
        for at in cluster.measured().into_iter().filter(|&at| cluster.members[at].binary == cluster.server) {
            metrics.insert(at, cluster.metrics(at).await.unwrap_or_default());
        }
        if metrics.values().all(|metrics| compare::has_peers(metrics, peers)) || Instant::now() > deadline {
            return metrics;
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Both servers log each put that an alarm refuses. On nearly full disks, only ours raises one.
fn is_refused_put(trial: &Trial, line: &str) -> bool {
    trial.has(Condition::NearlyFullDisks)
        && line.contains("failed to apply request")
        && [events::NO_SPACE, "no space"].iter().any(|error| line.contains(error))
}

fn logs(cluster: &Cluster) -> impl Iterator<Item = String> {
    let read = |at| std::fs::read(cluster.machines.log_file(at)).unwrap_or_default();
    (0..cluster.members.len()).map(move |at| String::from_utf8_lossy(&read(at)).into_owned())
}
