//! Tests that a member's files are private, whatever the umask.

use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use quorate_e2e::binaries::Flavour;
use quorate_e2e::cluster::Cluster;

use crate::recovery::data_loss::put_many;

/// Returns the paths at and below `path` that users other than the owner may access.
fn shared_paths(path: &Path) -> Vec<String> {
    // The member may delete a file meanwhile.
    let mode = path.metadata().map_or(0, |metadata| metadata.permissions().mode());
    let below = std::fs::read_dir(path).into_iter().flatten().flat_map(|entry| shared_paths(&entry.unwrap().path()));
    below.chain((mode & 0o077 != 0).then(|| format!("{} {mode:o}", path.display()))).collect()
}

/// The first start imports etcd's directory, and the second flushes the store.
#[tokio::test]
async fn data_and_logs_are_private_despite_permissive_umask() {
    let mut cluster = Cluster::single(Flavour::Upstream).await.unwrap();
    put_many(&cluster, 0, 0, 10).await;
    cluster.member(0).terminate().await.unwrap();
    let (data_dir, logs) =
        (cluster.members()[0].data_dir(), ["audit.log", "member.log"].map(|log| cluster.dir().join(log)));
    let member = cluster.member(0);
    member.set_flavour(Flavour::Quorate);
    member.wrap(&["sh", "-c", r#"umask 0 && exec "$@""#, "sh"]);
    member.flag(format!("--audit-log-path={}", logs[0].display()));
    member.flag(format!("--log-outputs=stderr,{}", logs[1].display()));
    for round in 1..3 {
        cluster.launch_all().await.unwrap();
        put_many(&cluster, 0, 10 * round, 10).await;
        assert!(logs.iter().all(|log| log.exists()));
        let mut shared: Vec<String> = logs.iter().chain([&data_dir]).flat_map(|path| shared_paths(path)).collect();
        // RocksDB's lock file is empty.
        shared.retain(|path| !path.contains("/LOCK "));
        assert_eq!(shared, [""; 0]);
        cluster.member(0).terminate().await.unwrap();
    }
}
