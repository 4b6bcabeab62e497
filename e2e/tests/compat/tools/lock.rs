//! Compares `lock` and `elect` of our etcdctl and upstream's on both servers: output, exit codes, and the keys that
//! remain.

use std::fs;
use std::os::unix::process::ExitStatusExt;
use std::process::Command;
use std::time::Duration;

use quorate_e2e::binaries::Flavour;
use quorate_e2e::client::ctl::Ctl;
use quorate_e2e::client::health;
use quorate_e2e::cluster::Cluster;
use quorate_e2e::process::Process;
use quorate_e2e::transcript::normalise;
use quorate_e2e::wait::{self, Check};
use rustix::process::{Signal, kill_process};

const WAIT_TIMEOUT: Duration = Duration::from_secs(30);

/// Commands that exit on their own. `_` represents a space within an argument.
const COMMANDS: &[&str] = &[
    "lock",
    "lock l true",
    "lock l echo held",
    "lock l env",
    "lock l -- sh -c exit_7",
    "lock l false",
    "lock l -- sh -c kill_-9_$$",
    "lock l no-such-program",
    "lock l ./no-such-program",
    "lock l cat",
    "lock l --ttl 5 echo held",
    "lock l --ttl x",
    "lock l --ttl=-1 echo held",
    "get --prefix l/",
    "elect",
    "elect e",
    "elect e v -l",
    "elect e v w",
    "elect -l",
];

/// A cluster, the etcdctl that uses it, and the recorded output.
struct Session {
    cluster: Cluster,
    client: Flavour,
    ctl: Ctl,
    started: usize,
    transcript: String,
}

/// A running etcdctl.
struct RunningCommand {
    line: String,
    process: Process,
}

impl Session {
    async fn start(server: Flavour, client: Flavour) -> Session {
        let cluster = Cluster::single(server).await.unwrap();
        let ctl = Ctl::etcdctl(client, &cluster.endpoints()).unwrap();
        Session { cluster, client, ctl, started: 0, transcript: String::new() }
    }

    fn run(&mut self, line: &str) -> RunningCommand {
        self.started += 1;
        let mut command = Command::new(self.client.etcdctl().unwrap());
        command.env_clear().env("PATH", std::env::var("PATH").unwrap());
        command.arg(format!("--endpoints={}", self.cluster.endpoints().join(",")));
        command.args(line.split(' ').map(|argument| argument.replace('_', " ")));
        let log = self.cluster.dir().join(format!("etcdctl-{}.log", self.started));
        RunningCommand { line: line.to_owned(), process: Process::start(line, command, &log).unwrap() }
    }

    /// Starts a command and waits until it prints `text`.
    async fn run_until(&mut self, line: &str, text: &str) -> RunningCommand {
        let mut running = self.run(line);
        running.process.wait_for_log(text).await.unwrap();
        running
    }

    /// Waits for a command to exit, and records its output and exit code.
    async fn record_exit(&mut self, mut running: RunningCommand) {
        let status = running.process.wait_for_exit().await.unwrap();
        let code = status.code().map_or_else(|| format!("signal {:?}", status.signal()), |code| code.to_string());
        let printed = without_json_keys(&normalise(&running.process.log()));
        self.transcript += &format!("$ {}\n{printed}[exit code {code}]\n", running.line);
    }

    async fn signal(&mut self, running: RunningCommand, signal: Signal) {
        kill_process(running.process.pid(), signal).unwrap();
        self.record_exit(running).await;
    }

    /// Waits until the lock or election `name` has `expected` keys, and returns them.
    async fn wait_for_keys(&self, name: &str, expected: usize) -> Vec<String> {
        wait::until(&format!("{expected} keys of {name}"), WAIT_TIMEOUT, async || {
            let listed = self.ctl.run(&["get", "--prefix", &format!("{name}/"), "--keys-only"]).await?.success()?;
            let keys: Vec<String> = listed.lines().filter(|line| !line.is_empty()).map(str::to_owned).collect();
            Ok(if keys.len() == expected { Check::Ready(keys) } else { Check::Pending(listed) })
        })
        .await
        .unwrap()
    }

    /// Waits until the lock or election `name` has one key for each of `callers` etcdctl processes, and the server has
    /// `watchers` watchers besides the holder's.
    ///
    /// Call it before sending a signal to a waiting etcdctl. An earlier signal could interrupt an RPC, which makes the
    /// output nondeterministic.
    async fn wait_until_queued(&self, name: &str, callers: usize, watchers: usize) {
        self.wait_for_keys(name, callers).await;
        let address = self.cluster.members()[0].endpoint().parse().unwrap();
        // Only our etcdctl watches the key that it holds.
        let watchers = watchers + usize::from(self.client == Flavour::Quorate);
        let expected = format!("\netcd_debugging_mvcc_watcher_total {watchers}\n");
        wait::until(&format!("{watchers} watchers"), WAIT_TIMEOUT, async || {
            let (_, metrics) = health::get(address, "/metrics").await?;
            Ok(if metrics.contains(&expected) { Check::Ready(()) } else { Check::Pending(format!("not {expected:?}")) })
        })
        .await
        .unwrap();
    }

    /// Revokes the lease of the only key of the lock or election `name`.
    async fn revoke(&self, name: &str) {
        let key = self.wait_for_keys(name, 1).await.remove(0);
        let lease = key.split_once('/').unwrap().1;
        self.ctl.run(&["lease", "revoke", lease]).await.unwrap().success().unwrap();
    }

    async fn run_locks(&mut self) {
        let holder = self.run_until("lock a", "a/").await;
        let interrupted = self.run("lock a");
        self.wait_until_queued("a", 2, 1).await;
        self.signal(interrupted, Signal::INT).await;
        self.wait_for_keys("a", 1).await;
        let mut next = self.run("lock a");
        self.wait_until_queued("a", 2, 1).await;
        self.signal(holder, Signal::INT).await;
        next.process.wait_for_log("a/").await.unwrap();
        self.wait_for_keys("a", 1).await;
        self.signal(next, Signal::TERM).await;
        self.wait_for_keys("a", 0).await;

        for (format, shown) in [("json", "kvs"), ("fields", "b/")] {
            let holder = self.run_until(&format!("lock b -w {format}"), shown).await;
            self.signal(holder, Signal::TERM).await;
        }
        let unknown = self.run("lock b -w table");
        self.record_exit(unknown).await;

        let revoked = self.run_until("lock c", "c/").await;
        self.revoke("c").await;
        self.record_exit(revoked).await;
    }

    /// A signal to etcdctl must neither kill the command that runs under the lock nor change its output.
    async fn run_locked_commands(&mut self) {
        let flag = self.cluster.dir().join("go-on");
        let script = format!("lock d -- sh -c echo_begun;until_[_-e_{}_];do_sleep_0.05;done;exit_3", flag.display());
        let busy = self.run_until(&script, "begun").await;
        kill_process(busy.process.pid(), Signal::TERM).unwrap();
        let waiting = self.run("lock d echo after");
        self.wait_for_keys("d", 2).await;
        fs::write(&flag, "").unwrap();
        // Leave the command line out of the transcript, because it contains a temporary path.
        self.record_exit(RunningCommand { line: "lock d (until told)".to_owned(), ..busy }).await;
        self.record_exit(waiting).await;
        self.wait_for_keys("d", 0).await;
    }

    async fn run_elections(&mut self) {
        let mut listener = self.run("elect e -l");
        let leader = self.run_until("elect e one", "one").await;
        listener.process.wait_for_log("one").await.unwrap();
        let interrupted = self.run("elect e two");
        // Expect two watchers: the waiting candidate and `elect -l`.
        self.wait_until_queued("e", 2, 2).await;
        self.signal(interrupted, Signal::TERM).await;
        self.wait_for_keys("e", 1).await;
        let mut next = self.run("elect e three");
        self.wait_until_queued("e", 2, 2).await;
        self.signal(leader, Signal::INT).await;
        next.process.wait_for_log("three").await.unwrap();
        listener.process.wait_for_log("three").await.unwrap();
        self.revoke("e").await;
        self.record_exit(next).await;
        let last = self.run_until("elect e four -w json", "kvs").await;
        listener.process.wait_for_log("four").await.unwrap();
        self.signal(last, Signal::TERM).await;
        self.signal(listener, Signal::INT).await;
        self.wait_for_keys("e", 0).await;
    }
}

/// Replaces the keys in JSON output. They contain the id of a lease in base64, which `normalise` doesn't find.
fn without_json_keys(text: &str) -> String {
    let mut parts = text.split("\"key\":\"");
    let first = parts.next().unwrap_or_default().to_owned();
    parts.fold(first, |out, part| format!("{out}\"key\":\"KEY{}", part.trim_start_matches(|c| c != '"')))
}

async fn transcript(server: Flavour, client: Flavour) -> String {
    let mut session = Session::start(server, client).await;
    for line in COMMANDS {
        let call = session.run(line);
        session.record_exit(call).await;
    }
    session.run_locks().await;
    session.run_locked_commands().await;
    session.run_elections().await;
    session.transcript
}

/// Splits a transcript into commands and strips the usage help, which is worded differently from upstream's.
fn comparable(transcript: &str) -> Vec<String> {
    let step = |step: &str| {
        let mut in_usage = false;
        let lines = step.lines().filter(|line| {
            in_usage = (in_usage || line.ends_with("Usage:")) && !line.starts_with("[exit code");
            !in_usage
        });
        lines.collect::<Vec<_>>().join("\n")
    };
    transcript.split("$ ").map(step).collect()
}

async fn check(server: Flavour, client: Flavour) {
    let (expected, got) = tokio::join!(transcript(Flavour::Upstream, Flavour::Upstream), transcript(server, client));
    // Test output is shown only if the test fails.
    println!("{expected}");
    for (expected, got) in comparable(&expected).iter().zip(comparable(&got)) {
        assert_eq!(*expected, got, "etcdctl of {client} on a server of {server}");
    }
}

#[tokio::test]
async fn upstream_lock_and_elect_behave_identically_on_quorate() {
    check(Flavour::under_test(), Flavour::Upstream).await;
}

#[tokio::test]
async fn lock_and_elect_match_upstream_on_etcd() {
    check(Flavour::Upstream, Flavour::under_test()).await;
}

#[tokio::test]
async fn lock_and_elect_match_upstream_on_quorate() {
    check(Flavour::under_test(), Flavour::under_test()).await;
}

/// The server is down for less than the lock's TTL.
#[tokio::test]
async fn lock_survives_server_restart() {
    for client in [Flavour::under_test(), Flavour::Upstream] {
        let mut session = Session::start(Flavour::under_test(), client).await;
        let holder = session.run_until("lock a --ttl 20", "a/").await;
        let mut waiting = session.run("lock a --ttl 20");
        session.wait_for_keys("a", 2).await;
        session.cluster.member(0).kill().unwrap();
        session.cluster.launch(0).unwrap();
        session.cluster.member(0).ready().await.unwrap();
        assert_eq!(session.wait_for_keys("a", 2).await.len(), 2);
        session.signal(holder, Signal::TERM).await;
        waiting.process.wait_for_log("a/").await.unwrap();
        session.signal(waiting, Signal::TERM).await;
        session.wait_for_keys("a", 0).await;
        assert_eq!(session.transcript.matches("[exit code 0]").count(), 2, "{}", session.transcript);
    }
}

#[tokio::test]
async fn lock_session_expires_when_server_is_down_beyond_ttl() {
    for client in [Flavour::under_test(), Flavour::Upstream] {
        let mut session = Session::start(Flavour::under_test(), client).await;
        let holder = session.run_until("lock a --ttl 2", "a/").await;
        session.cluster.member(0).kill().unwrap();
        session.record_exit(holder).await;
        assert!(session.transcript.ends_with("Error: session expired\n[exit code 1]\n"), "{}", session.transcript);
    }
}

/// After `kill -9`, the key remains until its lease expires. Then the next client must get the lock.
#[tokio::test]
async fn waiter_acquires_lock_after_holder_is_killed() {
    let mut session = Session::start(Flavour::under_test(), Flavour::under_test()).await;
    let holder = session.run_until("lock a --ttl 2", "a/").await;
    let waiting = session.run("lock a echo passed");
    session.wait_for_keys("a", 2).await;
    holder.process.kill().unwrap();
    session.record_exit(waiting).await;
    assert_eq!(session.transcript, "$ lock a echo passed\npassed\n[exit code 0]\n");
}
