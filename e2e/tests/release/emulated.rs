//! Tests the programs for a 64-bit ARM. `make test GROUPS=release` also runs the transcripts with them.

use quorate_e2e::binaries::released;
use quorate_e2e::environment::root::Root;

#[tokio::test]
async fn the_programs_for_arm_need_nothing_else() {
    let root = Root::emulated().unwrap();
    root.unpack(&released("quorate-v", "-linux-arm64.tar.gz").unwrap(), 1).await.unwrap();
    root.must_serve("", "/", 0).await.unwrap();
}
