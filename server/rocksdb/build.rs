//! Compiles our file system for RocksDB, and RocksDB itself if `ROCKSDB_LIB_DIR` names a directory without it.
//!
//! `librocksdb-sys` compiles 343 files one by one, and each of them parses most of RocksDB's headers. The same sources compile in a tenth
//! of that time as a unity build, which RocksDB supports. `.cargo/config.toml` sets `ROCKSDB_LIB_DIR`, so `librocksdb-sys` skips its own
//! build in a checkout. No source file is changed, so both ways give the same storage engine.

use std::error::Error;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::path::{Path, PathBuf};
use std::{env, fs};

type Result<T> = std::result::Result<T, Box<dyn Error>>;

/// Number of translation units. Each needs up to 3 GB of memory.
const UNITS: usize = 4;

/// Path prefixes of sources that we never call. The linker drops the functions that refer to them.
const UNUSED: &str = "utilities/transactions/lock utilities/transactions/optimistic utilities/transactions/pessimistic \
    utilities/transactions/transaction utilities/transactions/write utilities/blob_db utilities/backup utilities/simulator_cache \
    utilities/cache_dump_load utilities/persistent_cache/block utilities/persistent_cache/volatile utilities/option_change_migration \
    utilities/options utilities/secondary_index utilities/fault_injection db/repair db/db_impl/db_impl_follower env/fs_on_demand \
    table/sst_file_reader table/sst_file_dumper test_util/transaction tools util/build_version.cc";

/// The macros that `librocksdb-sys` defines on Linux.
const DEFINES: &str = "NDEBUG LZ4 HAVE_ALIGNED_NEW HAVE_UINT128_EXTENSION OS_LINUX ROCKSDB_PLATFORM_POSIX ROCKSDB_LIB_IO_POSIX \
    ROCKSDB_SCHED_GETCPU_PRESENT ROCKSDB_AUXV_GETAUXVAL_PRESENT ROCKSDB_FALLOCATE_PRESENT ROCKSDB_RANGESYNC_PRESENT";

fn main() -> Result<()> {
    println!("cargo::rerun-if-changed=src/file_system.cc");
    println!("cargo::rerun-if-env-changed=ROCKSDB_LIB_DIR");
    let sys_crate = PathBuf::from(env::var("DEP_ROCKSDB_CARGO_MANIFEST_DIR")?);
    let headers = env::var_os("ROCKSDB_INCLUDE_DIR").map_or_else(|| sys_crate.join("rocksdb/include"), PathBuf::from);
    compiler(&sys_crate)?.include(headers).file("src/file_system.cc").try_compile("quorate_file_system")?;

    let has_library =
        |directory: &PathBuf| ["a", "so"].iter().any(|kind| directory.join(format!("librocksdb.{kind}")).exists());
    if let Some(cache) = env::var_os("ROCKSDB_LIB_DIR").map(PathBuf::from).filter(|cache| !has_library(cache)) {
        let directory = unity_build(&sys_crate, &cache)?;
        println!("cargo::rustc-link-search=native={}", directory.display());
        // GNU ld reads each library once. With the whole archive, it knows RocksDB's needs before it reads LZ4.
        println!("cargo::rustc-link-lib=static:+whole-archive=rocksdb");
    }
    Ok(())
}

fn compiler(sys_crate: &Path) -> Result<cc::Build> {
    let mut build = cc::Build::new();
    build
        .cpp(true)
        .std("c++20")
        .warnings(false)
        .debug(false)
        .force_frame_pointer(false)
        .flag("-w")
        .flag("-includecstdint");
    // RocksDB's own releases use -O2.
    build.opt_level(if env::var("PROFILE")? == "release" { 2 } else { 1 });
    for name in DEFINES.split_whitespace() {
        build.define(name, "1");
    }
    // RocksDB computes CRC-32C in hardware only with these.
    let features = env::var("CARGO_CFG_TARGET_FEATURE").unwrap_or_default();
    if features.contains("sse4.2") && features.contains("pclmulqdq") {
        build.flag("-march=x86-64-v2").flag("-mpclmul");
    } else if env::var("CARGO_CFG_TARGET_ARCH")? == "aarch64" {
        build.flag("-march=armv8-a+crc+aes+crypto");
    }
    // Releases are reproducible, so they contain no path of this machine.
    build.flag(format!("-ffile-prefix-map={}/=", sys_crate.display()));
    Ok(build)
}

/// Returns the directory of `librocksdb.a` in `cache`, and compiles it first if it is missing. The directory is named by a hash of all
/// inputs, so builds with other features of the Rust dependencies, and other checkouts, can share it.
fn unity_build(sys_crate: &Path, cache: &Path) -> Result<PathBuf> {
    let mut build = compiler(sys_crate)?;
    let tool = build.try_get_compiler()?;
    let mut inputs = DefaultHasher::new();
    // `-static` changes no object file.
    let flags: Vec<_> = tool.args().iter().filter(|flag| *flag != "-static").collect();
    (sys_crate, tool.path(), flags, UNUSED, env::var("TARGET")?).hash(&mut inputs);
    let directory = cache.join(format!("{:016x}", inputs.finish()));
    fs::create_dir_all(&directory)?;
    // rust-analyzer and a terminal may run this script at the same time.
    let lock = fs::File::create(directory.join("lock"))?;
    lock.lock()?;
    let library = directory.join("librocksdb.a");
    if library.exists() {
        return Ok(directory);
    }

    let work = directory.join("work");
    fs::create_dir_all(&work)?;
    let list = fs::read_to_string(sys_crate.join("rocksdb_lib_sources.txt"))?;
    let is_used = |source: &&str| !UNUSED.split_whitespace().any(|prefix| source.starts_with(prefix));
    let sources: Vec<&str> = list.split_whitespace().filter(is_used).collect();
    for unit in 0..UNITS {
        // Neighbours go to different units, so that all units take about as long.
        let includes = sources.iter().skip(unit).step_by(UNITS).map(|source| format!("#include \"{source}\"\n"));
        let file = work.join(format!("unit{unit}.cc"));
        fs::write(&file, includes.collect::<String>())?;
        build.file(file);
    }
    build.file(sys_crate.join("build_version.cc")).flag(format!("-ffile-prefix-map={}/=", work.display()));
    build.includes(
        ["rocksdb/include", "rocksdb", "rocksdb/third-party/gtest-1.8.1/fused-src"].map(|path| sys_crate.join(path)),
    );
    build.include(env::var("DEP_LZ4_INCLUDE")?).out_dir(&work).cargo_metadata(false).try_compile("rocksdb")?;
    fs::rename(work.join("librocksdb.a"), library)?;
    fs::remove_dir_all(work)?;
    Ok(directory)
}
