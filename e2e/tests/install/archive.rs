//! Tests the archives.

use quorate_e2e::binaries::released;
use quorate_e2e::client::ctl::Ctl;
use quorate_e2e::environment::root::Root;

use super::ARCHITECTURE;

#[tokio::test]
async fn the_programs_of_the_archive_need_nothing_else() {
    let archive = released("quorate-v", &format!("-linux-{ARCHITECTURE}.tar.gz")).unwrap();
    let root = Root::new().unwrap();
    // As in scripts that install etcd.
    root.unpack(&archive, 1).await.unwrap();
    for name in ["etcd", "etcdctl", "etcdutl", "quorate-backup", "README.md", "LICENSE", "docs/running.md"] {
        assert!(root.path().join(name).is_file(), "{name}");
    }
    root.must_serve("", "/", 0).await.unwrap();
}

#[tokio::test]
async fn the_plugin_runs_from_its_archive() {
    let archive = released("kubectl-quorate-v", &format!("-linux-{ARCHITECTURE}.tar.gz")).unwrap();
    let root = Root::new().unwrap();
    root.unpack(&archive, 1).await.unwrap();
    let plugin = Ctl::of("unshare".into()).argument(format!("--root={}", root.path().display()));
    let help = plugin.run(&["/kubectl-quorate", "--help"]).await.unwrap().success().unwrap();
    assert!(help.contains("hibernate"), "{help}");
}
