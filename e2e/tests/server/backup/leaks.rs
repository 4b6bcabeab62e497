//! Checks that the tools show keys and values to no other user, and store them unencrypted only on request.

use std::collections::BTreeSet;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command};

use quorate_e2e::binaries::{self, Flavour};
use quorate_e2e::client::ctl::Ctl;
use quorate_e2e::client::health;
use quorate_e2e::environment::link::Link;
use quorate_e2e::port::Port;
use quorate_e2e::process::Process;
use quorate_e2e::wait::{self, Check};
use rustix::process::{Pid, Signal, kill_process};

use super::cli::{Fixture, RECIPIENT, WAIT_TIMEOUT, put, start_member, target_flags, unstarted};
use super::undo::endpoints;

/// Arguments for `sh` that run a command without a umask.
const NO_UMASK: [&str; 2] = ["-c", r#"umask 0 && exec "$0" "$@""#];

/// Returns the path and everything below it.
fn tree(path: &Path) -> Vec<PathBuf> {
    let entries = path.is_dir().then(|| path.read_dir().unwrap()).into_iter().flatten();
    entries.flat_map(|entry| tree(&entry.unwrap().path())).chain([path.to_owned()]).collect()
}

/// Returns the size of the files below a directory that another process is changing.
fn size(dir: &Path) -> u64 {
    let bytes = |path: PathBuf| if path.is_dir() { size(&path) } else { path.metadata().map_or(0, |file| file.len()) };
    dir.read_dir().into_iter().flatten().flatten().map(|entry| bytes(entry.path())).sum()
}

/// Signals a process and its children, as systemd does when it stops a unit.
fn terminate_with_children(process: &Child) {
    let children = std::fs::read_to_string(format!("/proc/{0}/task/{0}/children", process.id())).unwrap();
    let children = children.split_whitespace().map(|child| Pid::from_raw(child.parse().unwrap()).unwrap());
    // Each may have finished.
    children.chain([Pid::from_child(process)]).for_each(|pid| _ = kill_process(pid, Signal::TERM));
}

fn modes(path: &Path) -> BTreeSet<u32> {
    tree(path).iter().map(|path| path.metadata().unwrap().permissions().mode() & 0o777).collect()
}

#[tokio::test]
async fn files_are_private_whatever_the_umask() {
    let (cluster, mut fixture, target) = (start_member().await, Fixture::new(), unstarted());
    fixture.wrap("sh", &NO_UMASK);
    for (flag, expected) in [("--group-readable", [0o640, 0o750]), ("", [0o600, 0o700])] {
        std::fs::remove_dir_all(fixture.path("store")).unwrap();
        fixture.succeeds(&format!("take --create-store {flag} {}", endpoints(&cluster))).await;
        assert_eq!(modes(&fixture.path("store")), expected.into());
    }
    let recorder = fixture.record(&format!("{} --interval-ms=100", endpoints(&cluster))).await;
    fixture.wait_for_verify(&format!("--at-revision={}", put(&cluster).await)).await;
    recorder.terminate().await.unwrap();
    fixture.succeeds(&format!("restore {}", target_flags(&target))).await;
    fixture.succeeds("export --output=@/exported.db").await;
    assert_eq!(modes(&fixture.path("exported.db")), [0o600].into());

    let [etcdutl, snapshot, native] =
        [Flavour::Quorate.etcdutl().unwrap(), fixture.path("exported.db"), fixture.path("native")]
            .map(|path| path.display().to_string());
    let restore = [&etcdutl, "snapshot", "restore", &snapshot, "--native-format", "--data-dir", &native];
    Ctl::new("sh".into()).run(&[&NO_UMASK[..], &restore].concat()).await.unwrap().success().unwrap();
    for dir in [fixture.path("store"), target.members()[0].data_dir().join("member"), native.into()] {
        assert_eq!(modes(&dir), [0o600, 0o700].into(), "{}", dir.display());
    }
}

#[tokio::test]
#[ignore = "needs root"]
async fn root_takes_no_backup_that_the_owner_of_the_store_cannot_read() {
    let (cluster, fixture) = (start_member().await, Fixture::new());
    let take = format!("take {}", endpoints(&cluster));
    fixture.succeeds(&take).await;
    std::os::unix::fs::chown(fixture.path("store/backups"), Some(1234), None).unwrap();
    let before = tree(&fixture.path("store"));
    assert!(fixture.fails(&take, "StoreDenied").await.contains("user with ID 1234"));
    assert_eq!(tree(&fixture.path("store")), before);
}

#[tokio::test]
async fn killed_download_leaves_no_file() {
    let (cluster, fixture) = (start_member().await, Fixture::new());
    let mut client = cluster.client().await.unwrap();
    for _ in 0..4 {
        client.put("key", vec![7; 1 << 20], None).await.unwrap();
    }
    let (backup, dir) = (binaries::backup().unwrap(), fixture.path("out"));
    std::fs::create_dir(&dir).unwrap();
    let member = "--name=a --initial-cluster=a=http://127.0.0.1:1 --initial-advertise-peer-urls=http://127.0.0.1:1";
    for (binary, arguments) in [
        (&backup, fixture.args(&format!("take --spool=@/out {RECIPIENT}"))),
        (&backup, fixture.args(&format!("copy --data-dir=@/out --initial-cluster-token=t {member}"))),
        (&Flavour::Quorate.etcdctl().unwrap(), ["snapshot", "save", "saved.db"].map(str::to_owned).into()),
    ] {
        let link = Link::start(cluster.endpoints()[0].parse().unwrap()).await.unwrap();
        link.throttle(Some(500_000));
        let mut command = Command::new(binary);
        command.env_clear().current_dir(&dir).args(&arguments).arg(format!("--endpoints={}", link.url()));
        let mut process = Process::start("download", command, &fixture.path("download.log")).unwrap();
        wait::until("a part of the snapshot", WAIT_TIMEOUT, async || {
            process.check_running()?;
            let bytes = link.forwarded_bytes();
            Ok(if bytes > 300_000 { Check::Ready(()) } else { Check::Pending(format!("{bytes} bytes")) })
        })
        .await
        .unwrap();
        process.kill().unwrap();
        assert_eq!(tree(&dir), [dir.as_path()], "{arguments:?}");
    }
}

#[tokio::test]
async fn killed_native_restore_and_killed_repair_leave_no_data() {
    let (mut cluster, fixture) = (start_member().await, Fixture::new());
    let (mut client, value) = (cluster.client().await.unwrap(), Vec::from_iter(rand::random_iter().take(1 << 20)));
    for key in 0..64 {
        client.put(format!("key {key}"), value.clone(), None).await.unwrap();
    }
    let [snapshot, data_dir, out] = [fixture.path("saved.db"), cluster.members()[0].data_dir(), fixture.path("out")]
        .map(|path| path.display().to_string());
    let ctl = Ctl::etcdctl(Flavour::Quorate, &cluster.endpoints()).unwrap();
    ctl.run(&["snapshot", "save", &snapshot]).await.unwrap().success().unwrap();
    cluster.member(0).kill().unwrap();
    let out_bytes = || size(out.as_ref());
    let restore = ["snapshot", "restore", &snapshot, "--native-format", "--data-dir", &out];
    let repair = ["repair", "--data-dir", &data_dir, "--output-dir", &out];
    for (arguments, stops_unit) in [(&restore[..], false), (&repair, false), (&restore, true)] {
        // The command may finish before the signal arrives.
        while !fixture.path("out/member.restoring").exists() {
            let mut child = Command::new(Flavour::Quorate.etcdutl().unwrap()).args(arguments).spawn().unwrap();
            while out_bytes() < 1 << 20 {
                assert!(child.try_wait().unwrap().is_none_or(|status| status.success()), "{arguments:?}");
            }
            match child.try_wait().unwrap() {
                None if stops_unit => terminate_with_children(&child),
                _ => child.kill().unwrap(),
            }
            child.wait().unwrap();
            let _ = std::fs::remove_dir_all(fixture.path("out/member"));
        }
        wait::until("the removal of the data", WAIT_TIMEOUT, async || {
            Ok(if out_bytes() < 100 { Check::Ready(()) } else { Check::Pending(format!("{} bytes", out_bytes())) })
        })
        .await
        .unwrap();
        Ctl::etcdutl(Flavour::Quorate).unwrap().run(arguments).await.unwrap().success().unwrap();
        assert!(out_bytes() > 64 << 20, "{arguments:?}");
        std::fs::remove_dir_all(&out).unwrap();
    }
}

#[tokio::test]
#[ignore = "needs root"]
async fn native_restore_works_without_proc() {
    let (cluster, fixture) = (start_member().await, Fixture::new());
    let [etcdutl, snapshot, out] = [Flavour::Quorate.etcdutl().unwrap(), fixture.path("saved.db"), fixture.path("out")]
        .map(|path| path.display().to_string());
    let ctl = Ctl::etcdctl(Flavour::Quorate, &cluster.endpoints()).unwrap();
    ctl.run(&["snapshot", "save", &snapshot]).await.unwrap().success().unwrap();
    let without_proc = ["--mount", "sh", "-c", r#"mount -t tmpfs none /proc && exec "$0" "$@""#];
    let restore = [&etcdutl, "snapshot", "restore", &snapshot, "--native-format", "--data-dir", &out];
    let output = Ctl::new("unshare".into()).run(&[&without_proc[..], &restore].concat()).await.unwrap();
    assert!(output.code == 0 && output.stderr.contains("files will remain"), "{output:?}");
    assert!(fixture.path("out/member/store").exists());
}

#[tokio::test]
async fn encrypted_store_gets_plaintext_only_on_request() {
    let (cluster, fixture, port) = (start_member().await, Fixture::new(), Port::reserve().unwrap());
    let source = endpoints(&cluster);
    let recorder = fixture.record(&format!("{source} --interval-ms=100 --listen={}", port.address())).await;
    fixture.succeeds(&format!("take {source} {RECIPIENT}")).await;
    let revision = put(&cluster).await;
    wait::until("the running recorder's refusal", WAIT_TIMEOUT, async || {
        let (_, why) = health::get(port.address(), "/readyz").await?;
        Ok(if why.contains("--allow-plaintext") { Check::Ready(()) } else { Check::Pending(why) })
    })
    .await
    .unwrap();
    assert!(!recorder.terminate().await.unwrap().success());
    for command in ["take", "record"] {
        fixture.fails(&format!("{command} {source}"), "EncryptionRequired").await;
    }
    let listed = fixture.succeeds("list").await;
    assert!(listed["catalogue"]["count"] == 1 && listed["recorded"][0]["revision"] != revision, "{listed}");

    fixture.succeeds(&format!("take {source} --allow-plaintext")).await;
    let _recorder = fixture.record(&format!("{source} --interval-ms=100 --allow-plaintext")).await;
    fixture.wait_for_verify(&format!("--at-revision={}", put(&cluster).await)).await;
}

#[tokio::test]
async fn encrypted_changes_refuse_plaintext_backup() {
    let (cluster, fixture) = (start_member().await, Fixture::new());
    let _recorder = fixture.record(&format!("{} {RECIPIENT}", endpoints(&cluster))).await;
    fixture.fails(&format!("take {}", endpoints(&cluster)), "EncryptionRequired").await;
}
