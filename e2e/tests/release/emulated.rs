//! Runs the arm64 binaries under emulation. `make test GROUPS=release` also runs the etcdctl transcript tests with
//! them.

use quorate_e2e::binaries::release_artifact;
use quorate_e2e::environment::chroot::Chroot;

#[tokio::test]
async fn arm64_binaries_run_in_empty_chroot() {
    let root = Chroot::emulated().unwrap();
    root.unpack(&release_artifact("quorate-v", "-linux-arm64.tar.gz").unwrap(), 1).await.unwrap();
    root.smoke_test("", "/", 0).await.unwrap();
}
