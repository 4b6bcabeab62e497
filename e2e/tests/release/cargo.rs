//! Installs the programs with cargo from the repository, without the settings of this checkout.

use std::path::{Path, PathBuf};
use std::process::Command;

use quorate_e2e::binaries;
use quorate_e2e::environment::root::Root;

/// Installs the programs of a package into `folder`.
fn install(package: &str, folder: &Path) {
    let mut cargo = Command::new("cargo");
    cargo.args(["install", "--locked", "--quiet", "--git"]).arg(format!("file://{}", binaries::repository().display()));
    cargo.arg(package).arg("--root").arg(folder).current_dir(folder);
    // Users don't have the library that `make` has compiled.
    for variable in ["ROCKSDB_LIB_DIR", "ROCKSDB_STATIC", "RUSTFLAGS", "CARGO_ENCODED_RUSTFLAGS"] {
        cargo.env_remove(variable);
    }
    // The second package and later runs use what this one compiles.
    if let Some(target) = std::env::var_os("CARGO_TARGET_DIR") {
        cargo.env("CARGO_TARGET_DIR", PathBuf::from(target).join("install"));
    }
    assert!(cargo.status().unwrap().success(), "{package}");
}

/// Copies the shared libraries of a program into a root folder.
fn copy_libraries(program: &Path, root: &Path) {
    let listed = Command::new("ldd").arg(program).output().unwrap();
    let listed = String::from_utf8(listed.stdout).unwrap();
    for library in listed.split_whitespace().filter(|word| word.starts_with('/')) {
        let target = root.join(&library[1..]);
        std::fs::create_dir_all(target.parent().unwrap()).unwrap();
        std::fs::copy(library, target).unwrap();
    }
}

#[tokio::test]
async fn cargo_installs_the_server_and_its_tools() {
    let root = Root::new().unwrap();
    for package in ["quorate-server", "quorate-ctl"] {
        install(package, &root.path());
    }
    for program in ["etcd", "etcdctl", "etcdutl"] {
        copy_libraries(&root.path().join("bin").join(program), &root.path());
    }
    root.must_serve("/bin", "/", 0).await.unwrap();
}
