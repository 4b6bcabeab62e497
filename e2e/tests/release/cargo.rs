//! Tests `cargo install --git`, without this checkout's cargo configuration.

use std::process::Command;

use quorate_e2e::binaries::repository;
use quorate_e2e::environment::chroot::Chroot;

#[tokio::test]
async fn cargo_install_builds_working_server_and_tools() {
    let root = Chroot::new().unwrap();
    let mut cargo = Command::new("cargo");
    cargo.args(["install", "--locked", "--quiet", "--git"]).arg(format!("file://{}", repository().display()));
    cargo.args(["quorate-server", "quorate-ctl", "--root"]).arg(root.path()).current_dir(root.path());
    // Users don't have the settings of `.cargo/config.toml`, which cargo passes on to tests.
    for variable in ["ROCKSDB_LIB_DIR", "ROCKSDB_STATIC", "RUSTFLAGS", "CARGO_ENCODED_RUSTFLAGS"] {
        cargo.env_remove(variable);
    }
    // With a shared target directory, the second package and later runs reuse the compiled dependencies.
    cargo.env("CARGO_TARGET_DIR", repository().join("target/install"));
    assert!(cargo.status().unwrap().success());
    for binary in ["bin/etcd", "bin/etcdctl", "bin/etcdutl"] {
        root.copy_libraries(binary).await.unwrap();
    }
    root.smoke_test("/bin", "/", 0).await.unwrap();
}
