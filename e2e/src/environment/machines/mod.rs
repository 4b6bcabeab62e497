//! A cluster whose members run on separate simulated machines. Each machine has an address for clients, and one for
//! peers, to which the faults in [`network`] apply.
//!
//! ```text
//! this thread ── bridge ─┬─ member 0
//!                        ├─ member 1
//!                        └─ member 2
//! ```

mod network;

use std::fs::File;
use std::net::{Ipv4Addr, SocketAddr};
use std::os::fd::AsFd;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use rustix::process::Pid;
use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};
use tempfile::TempDir;
use tokio::sync::mpsc;

use crate::Error;
use crate::binaries::Flavour;
use crate::client::health;
use crate::environment::disk::Disk;
use crate::environment::link::Link;
use crate::kubernetes::sandbox::{Sandbox, SandboxKind};
use crate::member::connect;
use crate::process::Process;
use crate::wait::{self, Check};

/// The address of the bridge. The machines send DNS queries to it.
pub const NAME_SERVER: Ipv4Addr = Ipv4Addr::new(10, 201, 0, 1);
const CLIENT_PORT: u16 = 2379;
pub const PEER_PORT: u16 = 2380;
/// Timeout for the members to be healthy and to have a leader.
const READY_TIMEOUT: Duration = Duration::from_secs(60);
const BRIDGE: &str = "ip link set lo up
ip link add members type bridge
ip address add 10.201.0.1/24 dev members
ip link set members up";
const MACHINE: &str = r#"ip link set lo up; mount --bind "$1" /etc/resolv.conf"#;

/// Simulated machines and their members. Dropping this value kills the members, then their machines, and removes the
/// directory.
#[derive(Debug)]
pub struct Machines {
    machines: Vec<Machine>,
    flavour: Flavour,
    flags: Vec<String>,
    _bridge: Sandbox,
    dir: TempDir,
}

#[derive(Debug)]
struct Machine {
    /// Declared before the sandbox that it runs in, because fields are dropped in order.
    member: Option<Member>,
    sandbox: Sandbox,
    peer_address: Ipv4Addr,
    /// The proxy in front of the peer port. Its thread exits when the receiver is dropped.
    proxy: Option<(Link, mpsc::Receiver<Result<Link, Error>>)>,
}

/// A running member.
#[derive(Debug)]
pub struct Member {
    pub process: Process,
    pub disk: Disk,
}

impl Machines {
    /// Creates a network namespace for each simulated machine and a bridge that connects them, but starts no member.
    /// Moves the calling thread into the bridge's namespace, so that its later connections, processes and threads can
    /// reach the members.
    pub async fn prepare(flavour: Flavour, size: usize, flags: &[&str]) -> Result<Machines, Error> {
        let dir = tempfile::Builder::new()
            .prefix("quorate-e2e-")
            .tempdir()
            .map_err(Error::io("creating a temporary directory"))?;
        let log = dir.path().join("machines.log");
        let bridge = Sandbox::start::<&str>("the machines' bridge", SandboxKind::Network, &log, BRIDGE, &[]).await?;
        enter(bridge.pid())?;
        let resolver = dir.path().join("resolv.conf");
        std::fs::write(&resolver, format!("nameserver {NAME_SERVER}\n")).map_err(Error::io("writing resolv.conf"))?;
        let mut machines = Vec::new();
        for at in 0..size {
            let log = dir.path().join(format!("machine{at}.log"));
            let name = format!("the machine of m{at}");
            let sandbox = Sandbox::start(&name, SandboxKind::Network, &log, MACHINE, &[&resolver]).await?;
            let add_veth = format!(
                "ip link add machine{at} type veth peer name eth0 netns {}; ip link set machine{at} master members up",
                sandbox.pid().as_raw_nonzero()
            );
            run(&bridge, &add_veth).await?;
            let (client, peer_address) = (client_address(at).ip(), Ipv4Addr::new(10, 201, 1, 10 + at as u8));
            let add_addresses = format!(
                "ip address add {client}/24 dev eth0; ip address add {peer_address}/24 dev eth0; ip link set eth0 up"
            );
            run(&sandbox, &add_addresses).await?;
            machines.push(Machine { member: None, sandbox, peer_address, proxy: None });
        }
        let flags = flags.iter().map(|&flag| flag.to_owned()).collect();
        Ok(Machines { machines, flavour, flags, _bridge: bridge, dir })
    }

    /// Starts or restarts a member, without fsync latency.
    pub fn launch(&mut self, at: usize) -> Result<(), Error> {
        self.start(at, self.command(at, &self.flavour.etcd()?))
    }

    /// Returns the command that starts a member. Flags that the caller adds override the earlier ones.
    pub fn command(&self, at: usize, binary: &Path) -> Command {
        let mut command = self.machines[at].sandbox.command(binary);
        // By default, servers under test choose their own number of threads.
        command.env_remove("GOMAXPROCS").envs(crate::member::forced_threads().map(|threads| ("GOMAXPROCS", threads)));
        let name = format!("m{at}");
        let [client, peer] =
            [client_address(at), SocketAddr::from((self.peer_address(at), PEER_PORT))].map(|at| format!("http://{at}"));
        let all: Vec<String> =
            (0..self.machines.len()).map(|at| format!("m{at}=http://{}:{PEER_PORT}", self.peer_address(at))).collect();
        command
            .args(["--name", &name, "--initial-cluster", &all.join(",")])
            .arg("--data-dir")
            .arg(self.dir.path().join(format!("{name}.etcd")))
            .args(["--listen-client-urls", &client, "--advertise-client-urls", &client])
            .args(["--listen-peer-urls", &peer, "--initial-advertise-peer-urls", &peer])
            .args(["--log-outputs", "stderr"])
            .args(&self.flags);
        command
    }

    /// Starts a member with the result of [`Machines::command`].
    pub fn start(&mut self, at: usize, mut command: Command) -> Result<(), Error> {
        let disk = Disk::attach(&mut command)?;
        let process = Process::start(&format!("m{at}"), command, &self.log_file(at))?;
        self.machines[at].member = Some(Member { process, disk });
        Ok(())
    }

    /// Waits until all running members are healthy, and returns the index of their leader. Returns `None` on timeout.
    pub async fn leader(&mut self) -> Result<Option<usize>, Error> {
        let found = wait::until("the health of all members and a leader", READY_TIMEOUT, async || {
            let mut leader = None;
            for (at, machine) in self.machines.iter_mut().enumerate() {
                let Some(member) = &mut machine.member else { continue };
                member.process.check_running()?;
                if let Err(last) = health::is_healthy(client_address(at)).await {
                    return Ok(Check::Pending(format!("m{at}: {last}")));
                }
                if known_leader(at).await.is_some_and(|(own, leader)| own == leader) {
                    leader = Some(at);
                }
            }
            Ok(leader.map_or_else(|| Check::Pending("no member leads".into()), Check::Ready))
        })
        .await;
        match found {
            Err(Error::Timeout { .. }) => Ok(None),
            found => found.map(Some),
        }
    }

    /// Returns whether any running member knows a leader.
    pub async fn has_leader(&self) -> bool {
        for (at, _) in self.machines.iter().enumerate().filter(|(_, machine)| machine.member.is_some()) {
            if known_leader(at).await.is_some_and(|(_, leader)| leader != 0) {
                return true;
            }
        }
        false
    }

    pub fn size(&self) -> usize {
        self.machines.len()
    }

    /// Returns the client endpoints of all members, including stopped ones.
    pub fn endpoints(&self) -> Vec<String> {
        (0..self.size()).map(|at| client_address(at).to_string()).collect()
    }

    /// Returns the member, or `None` if it isn't running.
    pub fn member(&self, at: usize) -> Option<&Member> {
        self.machines[at].member.as_ref()
    }

    pub fn member_mut(&mut self, at: usize) -> Option<&mut Member> {
        self.machines[at].member.as_mut()
    }

    /// Returns the directory that is removed with the machines.
    pub fn dir(&self) -> &Path {
        self.dir.path()
    }

    /// Returns the file with the output of all starts of a member.
    pub fn log_file(&self, at: usize) -> PathBuf {
        self.dir().join(format!("m{at}.log"))
    }

    /// Kills the member with SIGKILL and waits until it has exited.
    pub async fn kill(&mut self, at: usize) -> Result<(), Error> {
        let Some(member) = self.machines[at].member.take() else { return Ok(()) };
        // Waiting for the exit can take long: a killed member can't exit while it is in an fsync. Wait on a blocking
        // thread, so that other tasks keep running.
        tokio::task::spawn_blocking(|| member.process.kill()).await.map_err(|error| Error::Unexpected {
            what: format!("the task that kills m{at}"),
            detail: error.to_string(),
        })?
    }
}

pub fn client_address(at: usize) -> SocketAddr {
    SocketAddr::from(([10, 201, 0, 10 + at as u8], CLIENT_PORT))
}

/// Returns a member's id, and the id of the leader that it knows. The second id is 0 if it knows no leader.
async fn known_leader(at: usize) -> Option<(u64, u64)> {
    let mut client = connect(&[client_address(at).to_string()]).await.ok()?;
    let status = client.status().await.ok()?;
    Some((status.header()?.member_id(), status.leader()))
}

fn enter(process: Pid) -> Result<(), Error> {
    let path = format!("/proc/{}/ns/net", process.as_raw_nonzero());
    let network = File::open(&path).map_err(Error::io(format!("opening {path}")))?;
    move_into_link_name_space(network.as_fd(), Some(LinkNameSpaceType::Network))
        .map_err(|errno| Error::Io { what: format!("entering {path}"), source: errno.into() })
}

/// Runs a short shell script, which must succeed. Other tasks of this thread continue meanwhile.
async fn run(sandbox: &Sandbox, script: &str) -> Result<(), Error> {
    let mut command = sandbox.command("sh");
    command.args(["-ec", script]);
    let what = format!("{command:?}");
    let output =
        tokio::process::Command::from(command).kill_on_drop(true).output().await.map_err(Error::io(what.clone()))?;
    if output.status.success() {
        return Ok(());
    }
    let response = [output.stdout, output.stderr].concat();
    Err(Error::Unexpected { what, detail: String::from_utf8_lossy(&response).into_owned() })
}
