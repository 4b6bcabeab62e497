//! Runs the disaster recovery runbooks in docs/operate/. Each must result in a healthy cluster.

pub(crate) mod copies;
pub(crate) mod corruption;
pub(crate) mod data_loss;
mod disk_bound;
pub(crate) mod fatal_errors;
pub(crate) mod full_disk;
pub(crate) mod live_copy;
pub(crate) mod losses;
pub(crate) mod replacement;
mod snapshot_space;

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use quorate_e2e::binaries::{Flavour, bin_dir, repository};
use quorate_e2e::client::ctl::Ctl;
use quorate_e2e::client::health;
use quorate_e2e::cluster::Cluster;
use quorate_e2e::member::Member;
use quorate_e2e::process::Process;
use quorate_e2e::wait::{self, Check};
use serde_json::Value;

use crate::recovery::data_loss::{
    back_up_data_dir, copy_dir, count_keys, member_ids, put_many, restore_dir, wait_for_rejoin,
};

const WAIT_TIMEOUT: Duration = Duration::from_secs(60);
const KEYS: i64 = 200;

/// Returns the shell blocks under a heading of a page in docs/operate/.
fn runbook_commands(page: &str, heading: &str) -> Vec<String> {
    let page = fs::read_to_string(repository().join("docs/operate").join(page)).unwrap();
    let (_, section) = page.split_once(&format!("# {heading}\n")).unwrap_or_else(|| panic!("no heading {heading}"));
    let section = section.split("\n## ").next().unwrap();
    section.split("```sh\n").skip(1).map(|block| block.split("```").next().unwrap().to_owned()).collect()
}

/// Environment variables for the runbook's commands.
#[derive(Clone, Default)]
struct RunbookEnv(Vec<(&'static str, String)>);

impl RunbookEnv {
    fn set(mut self, name: &'static str, value: impl Into<String>) -> Self {
        self.0.push((name, value.into()));
        self
    }

    fn for_member(member: &Member, dir: &Path) -> Self {
        Self::default()
            .set("NAME", member.name())
            .set("PEER_URL", member.peer_url())
            .set("CLIENT_URL", member.client_url())
            .set("DIR", dir.display().to_string())
    }

    fn shell(&self, script: &str) -> Command {
        let path = format!("{}:{}", bin_dir().display(), std::env::var("PATH").unwrap());
        let mut command = Command::new("sh");
        command.args(["-euc", script]).env_clear().env("PATH", path).envs(self.0.iter().cloned());
        command
    }

    /// Runs commands and returns their output, or their error message if they fail.
    fn run(&self, script: &str) -> Result<String, String> {
        let output = self.shell(script).output().unwrap();
        match output.status.success() {
            true => Ok(String::from_utf8(output.stdout).unwrap()),
            false => Err(String::from_utf8_lossy(&output.stderr).into_owned()),
        }
    }

    /// Starts a server with `exec`, so that signals reach the server and not the shell.
    fn serve(&self, script: &str, log: &Path) -> Process {
        Process::start("a member of the runbook", self.shell(&format!("exec {script}")), log).unwrap()
    }
}

async fn wait_until_healthy(member: &Member, process: &mut Process) {
    let address = member.endpoint().parse().unwrap();
    wait::until("health after the runbook", WAIT_TIMEOUT, async || {
        process.check_running()?;
        Ok(health::is_healthy(address).await.map_or_else(Check::Pending, Check::Ready))
    })
    .await
    .unwrap();
}

/// Checks that a member has all keys and accepts a new one.
async fn assert_intact(cluster: &Cluster, at: usize) {
    let mut client = cluster.members()[at].client().await.unwrap();
    assert_eq!(count_keys(&mut client).await, KEYS);
    client.put("afterwards", "", None).await.unwrap();
}

async fn start_with_keys() -> Cluster {
    let cluster = Cluster::builder(Flavour::Quorate, 3).start().await.unwrap();
    let mut client = cluster.client().await.unwrap();
    for key in 0..KEYS {
        client.put(format!("key {key}"), "value", None).await.unwrap();
    }
    cluster.hashes().await.unwrap();
    cluster
}

fn new_dir(cluster: &Cluster, name: &str) -> PathBuf {
    cluster.dir().join(name)
}

#[tokio::test]
#[ignore = "needs root"]
async fn delete_and_compact_make_full_disk_writable_again() {
    const FITTING_KEYS: i64 = 20;
    let (cluster, _volume) = full_disk::start_on_volume(1, 400).await;
    let mut client = cluster.client().await.unwrap();
    let blocks = runbook_commands("full-disk.md", "The disk is full");
    let [block] = blocks.as_slice() else { panic!("{blocks:?}") };
    let (delete, compact) = block.split_once('\n').unwrap();
    let values = RunbookEnv::default().set("ENDPOINTS", cluster.endpoints().join(",")).set("PREFIX", "key");
    // Random values can't be compressed.
    let value: Vec<u8> = rand::random_iter().take(1 << 20).collect();
    for round in 0..2 {
        // Space is reclaimed gradually, so a put may fail even after an earlier one succeeded.
        for key in 0..FITTING_KEYS {
            full_disk::put_until_accepted(&mut client, &format!("key {key}"), &value).await;
        }
        let written = full_disk::put_until_refused(&mut client, FITTING_KEYS, &value).await;
        assert_eq!(count_keys(&mut client).await, written, "round {round}");
        let printed = values.run(delete).unwrap();
        let revision = printed.lines().find_map(|line| line.strip_prefix("\"Revision\" : ")).unwrap();
        values.clone().set("REVISION", revision).run(compact).unwrap();
        full_disk::wait_until_writable(&mut client).await;
    }
}

/// Adds member `at` with an empty data directory. If `lost` has a member ID, removes that member first.
async fn add_member(cluster: &Cluster, at: usize, endpoints: String, lost: Option<String>) -> Process {
    let blocks = runbook_commands("members.md", "Replacing a failed member");
    let [change, start] = blocks.as_slice() else { panic!("{blocks:?}") };
    let values = RunbookEnv::for_member(&cluster.members()[at], &new_dir(cluster, &format!("new{at}")));
    let change_values = values.clone().set("ENDPOINTS", endpoints).set("ID", lost.clone().unwrap_or_default());
    let mut printed = String::new();
    for line in change.lines().filter(|line| lost.is_some() || !line.contains("member remove")) {
        printed += &wait::until(line, WAIT_TIMEOUT, async || {
            Ok(match change_values.run(line) {
                Ok(printed) => Check::Ready(printed),
                // As the runbook explains, the change is rejected until the other members have been connected for a
                // while.
                Err(text) => {
                    assert!(text.contains("unhealthy cluster"), "{text}");
                    Check::Pending(text)
                }
            })
        })
        .await
        .unwrap();
    }
    let list = printed.split("ETCD_INITIAL_CLUSTER=\"").nth(1).unwrap().split('"').next().unwrap();
    let mut member = values.set("LIST", list).serve(start, &cluster.dir().join(format!("new{at}.log")));
    wait_until_healthy(&cluster.members()[at], &mut member).await;
    assert_intact(cluster, at).await;
    member
}

/// Starts a member on the given data directory with the runbook's `--force-new-cluster` command.
async fn force_new_cluster(cluster: &Cluster, member: &Member, dir: &Path) -> Process {
    let blocks = runbook_commands("recovery.md", "Quorum loss");
    let [start] = blocks.as_slice() else { panic!("{blocks:?}") };
    let log = cluster.dir().join(format!("{}-forced.log", member.name()));
    let mut process = RunbookEnv::for_member(member, dir).serve(start, &log);
    wait_until_healthy(member, &mut process).await;
    process
}

#[tokio::test]
async fn runbook_replaces_member_after_disk_loss() {
    let mut cluster = start_with_keys().await;
    let endpoints = [0, 1].map(|at| cluster.members()[at].endpoint()).join(",");
    let lost = cluster.members()[2].name().to_owned();
    let ctl = Ctl::etcdctl(Flavour::Quorate, std::slice::from_ref(&endpoints)).unwrap();
    let list = ctl.run(&["member", "list"]).await.unwrap().success().unwrap();
    let id = list.lines().find(|line| line.contains(&lost)).unwrap().split(", ").next().unwrap().to_owned();
    cluster.member(2).kill().unwrap();
    fs::remove_dir_all(cluster.members()[2].data_dir()).unwrap();

    add_member(&cluster, 2, endpoints, Some(id)).await;
}

#[tokio::test]
async fn runbook_rebuilds_cluster_from_last_data_dir() {
    let mut cluster = start_with_keys().await;
    for at in 0..3 {
        cluster.member(at).kill().unwrap();
    }
    for at in 1..3 {
        fs::remove_dir_all(cluster.members()[at].data_dir()).unwrap();
    }
    let first = &cluster.members()[0];
    let _forced = force_new_cluster(&cluster, first, &first.data_dir()).await;
    assert_intact(&cluster, 0).await;
    let members = first.client().await.unwrap().member_list().await.unwrap();
    assert_eq!(members.members().len(), 1);
    let _second = add_member(&cluster, 1, first.endpoint(), None).await;
    let _third = add_member(&cluster, 2, first.endpoint(), None).await;
    assert_intact(&cluster, 0).await;
}

#[tokio::test]
async fn runbook_resets_lost_root_password_once() {
    let mut cluster = Cluster::builder(Flavour::Quorate, 3).start().await.unwrap();
    let mut client = cluster.client().await.unwrap();
    client.put("key", "value", None).await.unwrap();
    client.user_add("root", "lost", None).await.unwrap();
    client.user_grant_role("root", "root").await.unwrap();
    client.auth_enable().await.unwrap();
    drop(client);
    let blocks = runbook_commands("recovery.md", "A lost root password");
    let [write] = blocks.as_slice() else { panic!("{blocks:?}") };
    let (dir, other) = (cluster.members()[0].data_dir(), cluster.members()[1].endpoint());
    let ctl = Ctl::etcdctl(Flavour::Quorate, &[other]).unwrap();
    let get = async |password| ctl.run(&["get", "key", "--user=root", "--password", password]).await.unwrap();
    // An empty password is refused.
    for (written, valid, invalid) in [("", "lost", "new one"), ("new one", "new one", "lost")] {
        RunbookEnv::default().set("DIR", dir.display().to_string()).set("PASSWORD", written).run(write).unwrap();
        cluster.member(0).terminate().await.unwrap();
        cluster.launch(0).unwrap();
        cluster.member(0).ready().await.unwrap();
        assert_eq!(get(valid).await.success().unwrap(), "key\nvalue\n");
        assert!(get(invalid).await.stderr.contains("authentication failed"));
        assert_eq!(dir.join("member/reset-root-password").exists(), written.is_empty());
    }
}

/// Starts a member and returns the term and index of its last Raft entry, as logged at startup.
async fn last_entry(cluster: &mut Cluster, at: usize) -> (u64, u64) {
    cluster.launch(at).unwrap();
    let process = cluster.member(at).running().unwrap();
    process.wait_for_log("restarting local member").await.unwrap();
    let log = process.log();
    let line = log.lines().rfind(|line| line.contains("restarting local member")).unwrap();
    let line: Value = serde_json::from_str(line).unwrap();
    let number = |name: &str| line[name].as_u64().unwrap_or_else(|| panic!("{name} in {line}"));
    (number("last-log-term"), number("last-log-index"))
}

#[tokio::test]
async fn data_dir_with_newest_raft_entry_has_all_acknowledged_writes() {
    let mut cluster = Cluster::builder(Flavour::Quorate, 4).start().await.unwrap();
    put_many(&cluster, 0, 0, 50).await;
    cluster.member(3).terminate().await.unwrap();
    cluster.leader().await.unwrap();
    // A quorum has this write in its WALs, but the followers may not know yet that it is committed.
    put_many(&cluster, 0, 50, 1).await;
    for at in 0..3 {
        cluster.member(at).kill().unwrap();
    }
    let left = [(last_entry(&mut cluster, 2).await, 2), (last_entry(&mut cluster, 3).await, 3)];
    cluster.kill_all().unwrap();
    let (_, newest) = left.into_iter().max().unwrap();
    let member = &cluster.members()[newest];
    let _forced = force_new_cluster(&cluster, member, &member.data_dir()).await;
    assert_eq!(count_keys(&mut member.client().await.unwrap()).await, 51, "{left:?}");
}

/// All members restart, and the former leader's data directory has been replaced with an older copy. Together with a
/// lagging follower, it could form a quorum that lacks the latest writes. Those writes must survive on the third
/// member.
#[tokio::test]
async fn rolled_back_leader_loses_no_write_if_all_members_restart() {
    // A long election timeout, because on a busy machine the last member may start a second after the first.
    let builder = Cluster::builder(Flavour::Quorate, 3).flag("--election-timeout=3000");
    let mut cluster = builder.start().await.unwrap();
    let leader = cluster.leader().await.unwrap();
    let (newest, lagging) = ((leader + 1) % 3, (leader + 2) % 3);
    put_many(&cluster, leader, 0, 50).await;
    cluster.hashes().await.unwrap();
    cluster.kill_all().unwrap();
    let (dir, older) = (cluster.members()[leader].data_dir(), new_dir(&cluster, "older"));
    copy_dir(&dir, &older);
    for at in [leader, newest] {
        cluster.launch(at).unwrap();
    }
    cluster.member(leader).ready().await.unwrap();
    put_many(&cluster, leader, 50, 100).await;
    cluster.kill_all().unwrap();
    restore_dir(&older, &dir);
    for at in [lagging, leader, newest] {
        cluster.launch(at).unwrap();
    }
    for at in [lagging, leader, newest] {
        cluster.member(at).ready().await.unwrap();
        assert_eq!(count_keys(&mut cluster.members()[at].client().await.unwrap()).await, 150);
    }
}

#[tokio::test]
async fn quarantined_data_of_replaced_member_can_be_opened() {
    let mut cluster = start_with_keys().await;
    let before = member_ids(&cluster).await;
    let leader = cluster.leader().await.unwrap();
    let victim = (leader + 1) % 3;
    let older = back_up_data_dir(&mut cluster, victim).await;
    put_many(&cluster, leader, 1000, 100).await;
    cluster.hashes().await.unwrap();
    cluster.member(victim).kill().unwrap();
    let dir = cluster.members()[victim].data_dir();
    restore_dir(&older, &dir);
    cluster.launch(victim).unwrap();
    cluster.member(victim).running().unwrap().wait_for_log("kept the old data of this member").await.unwrap();
    wait_for_rejoin(&mut cluster, victim, &before).await;

    let mut entries = fs::read_dir(&dir).unwrap().map(|entry| entry.unwrap().path());
    let is_former = |path: &PathBuf| path.file_name().unwrap().to_string_lossy().starts_with("former-");
    let inspect_dir = new_dir(&cluster, "looked-at");
    copy_dir(&entries.find(is_former).unwrap(), &inspect_dir);
    let member = Member::prepare(Flavour::Quorate, "looking", cluster.dir()).unwrap();
    let _forced = force_new_cluster(&cluster, &member, &inspect_dir).await;
    let found = count_keys(&mut member.client().await.unwrap()).await;
    assert!((KEYS..=KEYS + 100).contains(&found), "{found} keys");
}

#[tokio::test]
async fn runbook_restores_three_member_cluster_from_snapshot() {
    let mut cluster = start_with_keys().await;
    let snapshot = cluster.dir().join("snapshot.db");
    let ctl = Ctl::etcdctl(Flavour::Upstream, &cluster.endpoints()[..1]).unwrap();
    ctl.run(&["snapshot", "save", &snapshot.display().to_string()]).await.unwrap().success().unwrap();
    for at in 0..3 {
        cluster.member(at).kill().unwrap();
        fs::remove_dir_all(cluster.members()[at].data_dir()).unwrap();
    }
    let blocks = runbook_commands("recovery.md", "Restoring from a snapshot");
    let [restore, start] = blocks.as_slice() else { panic!("{blocks:?}") };
    let mut members = Vec::new();
    for at in 0..3 {
        let values = RunbookEnv::for_member(&cluster.members()[at], &new_dir(&cluster, &format!("restored{at}")))
            .set("SNAPSHOT", snapshot.display().to_string())
            .set("LIST", cluster.initial_cluster())
            .set("TOKEN", "restored");
        values.run(restore).unwrap();
        members.push(values.serve(start, &cluster.dir().join(format!("restored{at}.log"))));
    }
    for (at, member) in members.iter_mut().enumerate() {
        wait_until_healthy(&cluster.members()[at], member).await;
    }
    for at in 0..3 {
        assert_intact(&cluster, at).await;
    }
}
