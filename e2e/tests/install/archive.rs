//! Tests the archives.

use quorate_e2e::binaries::released;
use quorate_e2e::client::ctl::Ctl;
use quorate_e2e::environment::root::Root;

use super::ARCHITECTURE;

/// Extracts an archive into an empty root directory. Only a static build must run there without the libraries of `programs`.
async fn unpacked(name: &str, programs: &[&str]) -> Root {
    let root = Root::new().unwrap();
    // As in scripts that install etcd.
    root.unpack(&released(name, &format!("-linux-{ARCHITECTURE}.tar.gz")).unwrap(), 1).await.unwrap();
    if std::env::var_os("QUORATE_STATIC").is_none() {
        for program in programs {
            root.copy_libraries(program).await.unwrap();
        }
    }
    root
}

#[tokio::test]
async fn the_programs_of_the_archive_need_nothing_else() {
    let root = unpacked("quorate-v", &["etcd", "etcdctl"]).await;
    for name in ["etcd", "etcdctl", "etcdutl", "quorate-backup", "README.md", "LICENSE", "docs/running.md"] {
        assert!(root.path().join(name).is_file(), "{name}");
    }
    root.must_serve("", "/", 0).await.unwrap();
}

#[tokio::test]
async fn the_plugin_runs_from_its_archive() {
    let root = unpacked("kubectl-quorate-v", &["kubectl-quorate"]).await;
    let plugin = Ctl::of("unshare".into()).argument(format!("--root={}", root.path().display()));
    let help = plugin.run(&["/kubectl-quorate", "--help"]).await.unwrap().success().unwrap();
    assert!(help.contains("hibernate"), "{help}");
}
