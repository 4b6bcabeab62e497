//! Generates types from the protocol's definitions in three passes, because the generator's options apply to a whole
//! pass. Also stores some of the definitions themselves. `src/lib.rs` explains the purpose of each.

use std::{env, error::Error, fs, path::PathBuf};

const ROOT: &str = "proto";

/// Packages whose types are the same in both views of etcd's API.
const SHARED: [&str; 2] = ["authpb", "membershippb"];

const PLAIN: [&str; 15] = [
    "authpb/auth.proto",
    "etcdserverpb/auth.proto",
    "etcdserverpb/cluster.proto",
    "etcdserverpb/header.proto",
    "etcdserverpb/metadata.proto",
    "etcdserverpb/raft_internal.proto",
    "etcdserverpb/watch.proto",
    "leasepb/lease.proto",
    "membershippb/membership.proto",
    "mvccpb/kv.proto",
    "raftpb/raft.proto",
    "snappb/snap.proto",
    "v3electionpb/v3election.proto",
    "v3lockpb/v3lock.proto",
    "walpb/record.proto",
];

const SERVED: [&str; 5] = [
    "etcdserverpb/cluster.proto",
    "etcdserverpb/raft_internal.proto",
    "etcdserverpb/watch.proto",
    "v3electionpb/v3election.proto",
    "v3lockpb/v3lock.proto",
];

/// Definitions of the services whose methods have HTTP paths.
const DESCRIBED: [&str; 8] = [
    "etcdserverpb/auth.proto",
    "etcdserverpb/cluster.proto",
    "etcdserverpb/kv.proto",
    "etcdserverpb/lease.proto",
    "etcdserverpb/maintenance.proto",
    "etcdserverpb/watch.proto",
    "v3electionpb/v3election.proto",
    "v3lockpb/v3lock.proto",
];

const BOTH_SIDES: [&str; 7] = [
    "grpc/health/v1/health.proto",
    "quorate/insight.proto",
    "quorate/peer.proto",
    "quorate/policy.proto",
    "quorate/takeover.proto",
    "quorate/tenants.proto",
    "quorate/timeline.proto",
];

fn main() -> Result<(), Box<dyn Error>> {
    println!("cargo::rerun-if-changed={ROOT}");
    let clients = tonic_prost_build::configure().build_server(false);
    generate(clients, "plain", &PLAIN)?;

    let mut servers = tonic_prost_build::configure()
        .build_client(false)
        .codec_path("crate::codec::SmallBuffers")
        .extern_path(".mvccpb.KeyValue", "crate::EncodedKeyValue");
    for package in SHARED {
        servers = servers.extern_path(format!(".{package}"), format!("crate::{package}"));
    }
    generate(servers, "served", &SERVED)?;

    // Members store these maps, and must encode them alike.
    let both_sides = tonic_prost_build::configure().btree_map(".quorate.tenants");
    generate(both_sides.extern_path(".authpb", "crate::authpb"), "both_sides", &BOTH_SIDES)?;
    describe("described.bin", &DESCRIBED)
}

fn out_dir() -> Result<PathBuf, Box<dyn Error>> {
    Ok(PathBuf::from(env::var_os("OUT_DIR").ok_or("cargo sets OUT_DIR for build scripts")?))
}

fn generate(pass: tonic_prost_build::Builder, dir: &str, files: &[&str]) -> Result<(), Box<dyn Error>> {
    let out = out_dir()?.join(dir);
    fs::create_dir_all(&out)?;
    let descriptors = protox::compile(files, [ROOT])?;
    // Use `Bytes` for all `bytes` fields: a decoded request then shares the receive buffer instead of copying from it.
    pass.bytes(".").out_dir(out).emit_rerun_if_changed(false).compile_fds(descriptors)?;
    Ok(())
}

/// Stores the definitions with their options and comments, for use at run time.
fn describe(name: &str, files: &[&str]) -> Result<(), Box<dyn Error>> {
    let mut compiler = protox::Compiler::new([ROOT])?;
    compiler.include_imports(true).include_source_info(true).open_files(files)?;
    fs::write(out_dir()?.join(name), compiler.encode_file_descriptor_set())?;
    Ok(())
}
