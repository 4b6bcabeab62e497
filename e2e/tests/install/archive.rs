//! Tests the release tarballs.

use quorate_e2e::binaries::released;
use quorate_e2e::client::ctl::Ctl;
use quorate_e2e::environment::root::Root;

use super::ARCHITECTURE;

/// Extracts a tarball into an empty root file system. Unless the build is static, also copies the shared libraries that
/// `programs` need.
async fn unpacked(name: &str, programs: &[&str]) -> Root {
    let root = Root::new().unwrap();
    // Strip the top-level directory, as install scripts for etcd do.
    root.unpack(&released(name, &format!("-linux-{ARCHITECTURE}.tar.gz")).unwrap(), 1).await.unwrap();
    if std::env::var_os("QUORATE_STATIC").is_none() {
        for program in programs {
            root.copy_libraries(program).await.unwrap();
        }
    }
    root
}

#[tokio::test]
async fn tarball_binaries_run_in_empty_chroot() {
    let root = unpacked("quorate-v", &["etcd", "etcdctl"]).await;
    for name in ["etcd", "etcdctl", "etcdutl", "quorate-backup", "README.md", "LICENSE", "docs/running.md"] {
        assert!(root.path().join(name).is_file(), "{name}");
    }
    root.must_serve("", "/", 0).await.unwrap();
}

#[tokio::test]
async fn kubectl_plugin_runs_from_tarball() {
    let root = unpacked("kubectl-quorate-v", &["kubectl-quorate"]).await;
    let plugin = Ctl::of("unshare".into()).argument(format!("--root={}", root.path().display()));
    let help = plugin.run(&["/kubectl-quorate", "--help"]).await.unwrap().success().unwrap();
    assert!(help.contains("hibernate"), "{help}");
}
