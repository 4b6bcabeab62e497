//! The members of a trial, deployed as it says.

use std::path::{Path, PathBuf};
use std::process::ExitStatus;
use std::time::{Duration, Instant};

use rustix::process::Signal;

use super::trial::Deployment::*;
use super::trial::{Condition, Event, Trial, Workload};
use super::{compare, guarantees};
use crate::Error;
use crate::binaries::Flavour;
use crate::certs::{CertSpec, TestCa};
use crate::client::ctl::Ctl;
use crate::client::health;
use crate::environment::cgroup::Cgroup;
use crate::environment::dns::NameServer;
use crate::environment::machines::{Machines, NAME_SERVER, PEER_PORT, client_address};
use crate::environment::volume::{Frozen, Volume};
use crate::wait::{self, Check};

pub const LEADER: usize = 0;
pub const FOLLOWER: usize = 1;
pub const PASSWORD: &str = "secret";
const METRICS_PORT: u16 = 2381;
const FORWARDED_PORT: u16 = 2382;
const SET_UP_TIMEOUT: Duration = Duration::from_secs(60);
/// The least time between two starts of a member that exits by itself.
const RESTART_INTERVAL: Duration = Duration::from_secs(3);

// Fields are dropped in order. Members can't exit on a frozen volume, and must exit before their cgroups are removed.
pub struct Cluster {
    /// The machine whose data volume hangs.
    pub frozen: Option<(usize, Frozen)>,
    pub machines: Machines,
    pub members: Vec<Member>,
    pub trial: Trial,
    /// The server under test.
    pub server: PathBuf,
    pub name_server: NameServer,
    pub is_dns_stale: bool,
    pub fsync_latency: Duration,
    /// How long a command is retried.
    pub timeout: Duration,
    pub ca: TestCa,
    has_auth: bool,
}

pub struct Member {
    pub binary: PathBuf,
    pub data_volume: Volume,
    pub wal_volume: Option<Volume>,
    pub cgroup: Cgroup,
    /// Whether the trial itself keeps the member from serving. Its clients aren't measured then.
    pub is_excluded: bool,
    /// The value of `--initial-cluster`, if the member joined a running cluster.
    pub joined: Option<String>,
    /// How often the member exited by itself, before and after it has `joined`.
    pub exits: u64,
    pub joiner_exits: u64,
    pub crash: Option<ExitStatus>,
    started: Instant,
}

impl Cluster {
    /// Creates the machines, and moves this thread into their network.
    pub async fn prepare(trial: &Trial, server: &Path) -> Result<Self, Error> {
        let size = trial.machines();
        let mut machines = Machines::prepare(Flavour::Quorate, size, &[]).await?;
        let mut members = Vec::new();
        for at in 0..size {
            if trial.has(Proxy) {
                machines.start_proxy(at, FORWARDED_PORT).await?;
            } else if trial.has(ForwardedPort) {
                machines.forward_port(at, FORWARDED_PORT).await?;
            }
            let volume = || Volume::block_device(machines.dir());
            members.push(Member {
                binary: server.to_owned(),
                data_volume: volume().await?,
                wal_volume: if trial.has(WalVolume) { Some(volume().await?) } else { None },
                cgroup: Cgroup::new()?,
                is_excluded: false,
                joined: None,
                exits: 0,
                joiner_exits: 0,
                crash: None,
                started: Instant::now(),
            });
        }
        let mut cluster = Self {
            frozen: None,
            ca: TestCa::new(machines.dir(), "ca")?,
            machines,
            members,
            trial: trial.clone(),
            server: server.to_owned(),
            name_server: NameServer::start(NAME_SERVER).await?,
            is_dns_stale: false,
            fsync_latency: Duration::ZERO,
            timeout: SET_UP_TIMEOUT,
            has_auth: false,
        };
        for at in 0..size {
            let names = vec![client_address(at).ip().to_string()];
            cluster.ca.sign(&format!("m{at}"), &CertSpec { names, ..CertSpec::local("server") })?;
            cluster.issue_peer_certificate(at, false)?;
            cluster.update_dns(at);
            if trial.has(Condition::IdleDrops) {
                cluster.machines.drop_idle_connections(at, Some(6)).await?;
            }
        }
        Ok(cluster)
    }

    /// Starts the members, and returns when all serve.
    pub async fn bootstrap(&mut self) -> Result<(), Error> {
        let voters = self.trial.voters();
        let etcd_voter = self.trial.etcd_voter();
        let is_mixed = self.trial.is_mixed();
        for at in 0..voters {
            if is_mixed {
                self.members[at].binary = Flavour::Upstream.etcd()?;
            }
            self.start(at)?;
        }
        for at in 0..voters {
            self.wait_until_healthy(at).await?;
        }
        for at in (0..voters).filter(|&at| is_mixed && Some(at) != etcd_voter) {
            self.swap(at).await?;
            self.wait_until_healthy(at).await?;
        }
        if self.trial.has(Learner) {
            self.add_learner(voters).await?;
            self.wait_until_healthy(voters).await?;
        }
        if self.trial.has(Auth) {
            self.etcdctl(&format!("user add root:{PASSWORD}")).await?;
            self.etcdctl("auth enable").await?;
            self.has_auth = true;
        }
        Ok(())
    }

    pub fn start(&mut self, at: usize) -> Result<(), Error> {
        let mut command = self.machines.command(at, &self.members[at].binary);
        command.args(self.flags(at)).env_remove("GOGC");
        for (word, threads) in [(OneThread, "1"), (EightThreads, "8")] {
            command.envs(self.trial.has(word).then_some(("GOMAXPROCS", threads)));
        }
        command.envs(self.trial.has(Condition::SmallMemoryBudget).then_some(("GOMEMLIMIT", "64MiB")));
        // etcd always takes this risk, and ignores the variable.
        command.envs(self.trial.has(Condition::DnsStale).then_some(("ETCD_UNSAFE_ADVERTISE_SOURCE_ADDRESS", "true")));
        self.machines.start(at, command)?;
        self.members[at].started = Instant::now();
        self.machines.member(at).map_or(Ok(()), |running| {
            running.disk.delay(self.fsync_latency);
            self.members[at].cgroup.add(running.process.pid())
        })
    }

    /// Starts a member that an event has stopped.
    pub async fn restart(&mut self, at: usize) -> Result<(), Error> {
        if self.is_dns_stale {
            self.machines.change_peer_address(at).await?;
        }
        self.start(at)
    }

    pub async fn kill(&mut self, at: usize) -> Result<(), Error> {
        self.signal(at, Signal::KILL)?;
        self.unfrozen(at, async |cluster| cluster.machines.kill(at).await).await
    }

    /// Sends SIGTERM, and SIGKILL after Docker's grace period.
    pub async fn stop(&mut self, at: usize) -> Result<(), Error> {
        self.signal(at, Signal::TERM)?;
        if let Some(running) = self.machines.member_mut(at) {
            tokio::time::timeout(Duration::from_secs(10), running.process.wait_for_exit()).await.ok().transpose()?;
        }
        self.kill(at).await
    }

    pub fn signal(&mut self, at: usize, signal: Signal) -> Result<(), Error> {
        // After an exit has been seen, the ID may belong to another process.
        let has_exited = self.has_exited(at)?;
        self.machines.member(at).filter(|_| !has_exited).map_or(Ok(()), |running| running.process.signal(signal))
    }

    fn has_exited(&mut self, at: usize) -> Result<bool, Error> {
        let status = self.machines.member_mut(at).map_or(Ok(None), |running| running.process.try_wait())?;
        self.members[at].crash = self.members[at].crash.or(status.filter(|&status| guarantees::is_crash(status)));
        Ok(status.is_some())
    }

    /// Restarts a member with the server under test.
    pub async fn swap(&mut self, at: usize) -> Result<(), Error> {
        self.stop(at).await?;
        self.members[at].binary = self.server.clone();
        self.restart(at).await
    }

    /// Restarts the members that have exited, as systemd or the kubelet would.
    pub fn supervise(&mut self) -> Result<(), Error> {
        for at in 0..self.members.len() {
            if self.has_exited(at)? && self.members[at].started.elapsed() > RESTART_INTERVAL {
                let log = self.machines.member(at).map(|exited| exited.process.log()).unwrap_or_default();
                let is_import_refused = log.lines().last().is_some_and(|line| line.contains("the conversion needs"));
                let member = &mut self.members[at];
                match member.joined {
                    None if is_import_refused && self.trial.has(Condition::NearlyFullDisks) => {}
                    // It can't be replaced automatically. etcd exits too, once it reaches the leader.
                    None if (self.trial.is_mixed() || self.trial.has(WalVolume)) && !member.wal_dir().exists() => {}
                    None => member.exits += 1,
                    Some(_) => member.joiner_exits += 1,
                }
                self.start(at)?;
            }
        }
        Ok(())
    }

    /// Deletes a directory of a stopped member.
    pub async fn delete(&mut self, at: usize, directory: PathBuf) -> Result<(), Error> {
        let delete = || if directory.exists() { std::fs::remove_dir_all(&directory) } else { Ok(()) };
        self.unfrozen(at, async |_| delete().map_err(Error::io(format!("removing {}", directory.display())))).await
    }

    /// Lets `work` write to a data volume that may be frozen.
    pub async fn unfrozen(
        &mut self,
        at: usize,
        work: impl AsyncFnOnce(&mut Self) -> Result<(), Error>,
    ) -> Result<(), Error> {
        let was_frozen = self.frozen.take_if(|(frozen, _)| *frozen == at).is_some();
        work(self).await?;
        if was_frozen {
            self.frozen = Some((at, self.members[at].data_volume.freeze()?));
        }
        Ok(())
    }

    pub fn update_dns(&self, at: usize) {
        if !self.is_dns_stale {
            self.name_server.set_record(self.peer_host(at), self.machines.peer_address(at));
        }
    }

    pub fn issue_peer_certificate(&mut self, at: usize, expired: bool) -> Result<(), Error> {
        let mut names = vec![self.peer_host(at)];
        // Peers compare the SANs with the source address of a connection.
        names.extend(self.trial.has(Proxy).then(|| "127.0.0.1".to_owned()));
        self.ca.sign(&format!("peer-m{at}"), &CertSpec { names, expired, ..CertSpec::local("peer") }).map(drop)
    }

    /// Returns the voters whose clients are measured.
    pub fn measured(&self) -> Vec<usize> {
        let is_frozen = |at| self.frozen.as_ref().is_some_and(|(frozen, _)| *frozen == at);
        (0..self.trial.voters()).filter(|&at| !self.members[at].is_excluded && !is_frozen(at)).collect()
    }

    /// Runs etcd's etcdctl with the endpoints of the measured voters, and returns its output.
    pub async fn etcdctl(&self, line: &str) -> Result<String, Error> {
        self.ctl(&self.measured())?.run(&line.split(' ').collect::<Vec<_>>()).await?.success()
    }

    pub fn ctl(&self, members: &[usize]) -> Result<Ctl, Error> {
        // With an empty list, etcdctl would use its default endpoint.
        let members = if members.is_empty() { &[LEADER] } else { members };
        let urls: Vec<String> = members.iter().map(|&at| self.client_url(at)).collect();
        let ca = self.trial.has(Tls).then(|| format!("--cacert={}", self.ca.certificate().display()));
        let user = self.has_auth.then(|| format!("--user=root:{PASSWORD}"));
        let ctl =
            Ctl::etcdctl(Flavour::Upstream, &urls)?.argument("--dial-timeout=7s").argument("--command-timeout=20s");
        Ok(ca.into_iter().chain(user).fold(ctl, Ctl::argument).timeout(self.timeout))
    }

    /// Repeats a step until it succeeds, as an administrator would.
    pub async fn retry<T>(&mut self, what: &str, step: impl AsyncFn(&Self) -> Result<T, Error>) -> Result<T, Error> {
        wait::slowly_until(what, self.timeout, async || {
            self.supervise()?;
            Ok(Check::from_result(step(self).await))
        })
        .await
    }

    pub async fn metrics(&self, at: usize) -> Result<String, Error> {
        Ok(health::get((client_address(at).ip(), METRICS_PORT).into(), "/metrics").await?.1)
    }

    /// Asks the other voters, because etcd doesn't notice with a hung disk that it has been deposed.
    pub async fn has_other_leader_than(&self, at: usize) -> bool {
        let others = self.measured().into_iter().filter(|&other| other != at);
        futures::future::join_all(others.map(|other| self.is_leader(other))).await.contains(&true)
    }

    pub async fn is_leader(&self, at: usize) -> bool {
        self.metrics(at).await.is_ok_and(|metrics| compare::sum(&metrics, "etcd_server_is_leader") > 0.0)
    }

    pub async fn wait_until_healthy(&mut self, at: usize) -> Result<(), Error> {
        wait::slowly_until(&format!("the health of m{at}"), SET_UP_TIMEOUT, async || {
            self.supervise()?;
            Ok(Check::from_result(health::is_healthy((client_address(at).ip(), METRICS_PORT).into()).await))
        })
        .await
    }

    pub fn client_url(&self, at: usize) -> String {
        format!("{}://{}", self.scheme(), client_address(at))
    }

    pub fn peer_url(&self, at: usize) -> String {
        let port = if self.trial.has(Proxy) || self.trial.has(ForwardedPort) { FORWARDED_PORT } else { PEER_PORT };
        format!("{}://{}:{port}", self.scheme(), self.peer_host(at))
    }

    fn peer_host(&self, at: usize) -> String {
        if self.trial.has(HostNames) {
            format!("m{at}.example.test")
        } else {
            self.machines.peer_address(at).to_string()
        }
    }

    fn scheme(&self) -> &'static str {
        if self.trial.has(Tls) { "https" } else { "http" }
    }

    pub fn initial_cluster(&self, members: impl Iterator<Item = usize>) -> String {
        members.map(|at| format!("m{at}={}", self.peer_url(at))).collect::<Vec<_>>().join(",")
    }

    pub fn flags(&self, at: usize) -> Vec<String> {
        let (member, trial) = (&self.members[at], &self.trial);
        let initial_cluster = member.joined.clone().unwrap_or_else(|| self.initial_cluster(0..trial.voters()));
        let mut flags = vec![
            format!("--data-dir={}", member.data_dir().display()),
            format!("--initial-cluster={initial_cluster}"),
            format!("--listen-client-urls={}", self.client_url(at)),
            format!("--advertise-client-urls={}", self.client_url(at)),
            format!("--listen-peer-urls={}://0.0.0.0:{PEER_PORT}", self.scheme()),
            format!("--initial-advertise-peer-urls={}", self.peer_url(at)),
            format!("--listen-metrics-urls=http://0.0.0.0:{METRICS_PORT}"),
        ];
        let quota_mib = if trial.has(Workload::Lists) { 80 } else { 24 };
        let optional = [
            (member.joined.is_some(), "--initial-cluster-state=existing"),
            // After a restart, each waiting request logs in again. That would starve the other trials.
            (trial.has(Auth), "--bcrypt-cost=4"),
            (trial.has(Learner), "--max-learners=2"),
            (trial.has(ShortTimeouts), "--heartbeat-interval=50 --election-timeout=500"),
            (trial.has(LongTimeouts), "--heartbeat-interval=500 --election-timeout=5000"),
            (trial.has(FrequentSnapshots), "--snapshot-count=50 --snapshot-catchup-entries=10"),
            (trial.has(WalVolume), &format!("--wal-dir={}", member.wal_dir().display())),
            (trial.has(Event::ExceedQuota), &format!("--quota-backend-bytes={}", quota_mib << 20)),
            // That event fills the quota with history, and the check of the watches needs all of it.
            (trial.has(Event::ExceedQuota), "--auto-compaction-retention=0"),
        ];
        flags.extend(
            optional.iter().filter(|(is_set, _)| *is_set).flat_map(|(_, line)| line.split(' ').map(String::from)),
        );
        if trial.has(Tls) {
            for prefix in ["", "peer-"] {
                let file = self.machines.dir().join(format!("{prefix}m{at}"));
                flags.push(format!("--{prefix}cert-file={}.crt", file.display()));
                flags.push(format!("--{prefix}key-file={}.key", file.display()));
            }
            flags.push(format!("--peer-trusted-ca-file={}", self.ca.certificate().display()));
            flags.push("--peer-client-cert-auth".to_owned());
        }
        flags
    }
}

impl Member {
    pub fn data_dir(&self) -> PathBuf {
        self.data_volume.path().join("data")
    }

    pub fn wal_dir(&self) -> PathBuf {
        self.wal_volume.as_ref().map_or_else(|| self.data_dir().join("member"), Volume::path).join("wal")
    }
}
