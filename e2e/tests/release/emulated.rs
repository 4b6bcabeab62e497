//! Runs the arm64 binaries under emulation. `make test GROUPS=release` also runs the etcdctl transcript tests with
//! them.

use quorate_e2e::binaries::released;
use quorate_e2e::environment::root::Root;

#[tokio::test]
async fn arm64_binaries_run_in_empty_chroot() {
    let root = Root::emulated().unwrap();
    root.unpack(&released("quorate-v", "-linux-arm64.tar.gz").unwrap(), 1).await.unwrap();
    root.must_serve("", "/", 0).await.unwrap();
}
