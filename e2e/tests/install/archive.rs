//! Tests the release tarballs.

use quorate_e2e::binaries::release_artifact;
use quorate_e2e::client::ctl::Ctl;
use quorate_e2e::environment::chroot::Chroot;

use super::ARCHITECTURE;

/// Extracts a tarball into an empty root file system. Unless the build is static, also copies the shared libraries that
/// `binaries` need.
async fn unpacked(name: &str, binaries: &[&str]) -> Chroot {
    let root = Chroot::new().unwrap();
    // Strip the top-level directory, as install scripts for etcd do.
    root.unpack(&release_artifact(name, &format!("-linux-{ARCHITECTURE}.tar.gz")).unwrap(), 1).await.unwrap();
    if std::env::var_os("QUORATE_STATIC").is_none() {
        for binary in binaries {
            root.copy_libraries(binary).await.unwrap();
        }
    }
    root
}

#[tokio::test]
async fn tarball_binaries_run_in_empty_chroot() {
    let root = unpacked("quorate-v", &["etcd", "etcdctl"]).await;
    for name in ["etcd", "etcdctl", "etcdutl", "quorate-backup", "README.md", "LICENSE", "docs/start/install.md"] {
        assert!(root.path().join(name).is_file(), "{name}");
    }
    root.smoke_test("", "/", 0).await.unwrap();
}

#[tokio::test]
async fn docs_tarball_has_pages_and_search_index() {
    let root = Chroot::new().unwrap();
    root.unpack(&release_artifact("quorate-docs-v", ".tar.gz").unwrap(), 1).await.unwrap();
    for name in ["index.html", "docs/operate/troubleshooting.html", "search/sections.js"] {
        assert!(root.path().join(name).is_file(), "{name}");
    }
}

/// kubespray derives the directory from etcd's version, and restarts every member whose `--version` lacks it.
#[tokio::test]
async fn etcd_tarball_is_named_after_version_that_its_binaries_report() {
    let stem = format!("etcd-v3.7.3-linux-{ARCHITECTURE}");
    let root = Chroot::new().unwrap();
    root.unpack(&release_artifact(&stem, ".tar.gz").unwrap(), 0).await.unwrap();
    for (binary, argument, expected) in [
        ("etcd", "--version", "etcd Version: 3.7.3"),
        ("etcdctl", "version", "etcdctl version: 3.7.3"),
        ("etcdutl", "version", "etcdutl version: 3.7.3"),
    ] {
        let output = Ctl::new(root.path().join(&stem).join(binary)).run(&[argument]).await.unwrap();
        assert_eq!(output.success().unwrap().lines().next(), Some(expected));
    }
}

#[tokio::test]
async fn kubectl_plugin_runs_from_tarball() {
    let root = unpacked("kubectl-quorate-v", &["kubectl-quorate"]).await;
    let plugin = Ctl::new("unshare".into()).argument(format!("--root={}", root.path().display()));
    let help = plugin.run(&["/kubectl-quorate", "--help"]).await.unwrap().success().unwrap();
    assert!(help.contains("hibernate"), "{help}");
}
