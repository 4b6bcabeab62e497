//! Installs the programs with cargo from the repository, without the settings of this checkout.

use std::process::Command;

use quorate_e2e::binaries::repository;
use quorate_e2e::environment::root::Root;

#[tokio::test]
async fn cargo_installs_the_server_and_its_tools() {
    let root = Root::new().unwrap();
    let mut cargo = Command::new("cargo");
    cargo.args(["install", "--locked", "--quiet", "--git"]).arg(format!("file://{}", repository().display()));
    cargo.args(["quorate-server", "quorate-ctl", "--root"]).arg(root.path()).current_dir(root.path());
    // Users don't have the settings of `.cargo/config.toml`, which cargo passes on to tests.
    for variable in ["ROCKSDB_LIB_DIR", "ROCKSDB_STATIC", "RUSTFLAGS", "CARGO_ENCODED_RUSTFLAGS"] {
        cargo.env_remove(variable);
    }
    // The second package and later runs reuse the dependencies.
    cargo.env("CARGO_TARGET_DIR", repository().join("target/install"));
    assert!(cargo.status().unwrap().success());
    for program in ["bin/etcd", "bin/etcdctl", "bin/etcdutl"] {
        root.copy_libraries(program).await.unwrap();
    }
    root.must_serve("/bin", "/", 0).await.unwrap();
}
