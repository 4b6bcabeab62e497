//! `etcdutl snapshot restore`: creates a data directory for one member of a new cluster, with the keys of a snapshot.
//!
//! [`plan`] checks the flags. [`quorate_restore`] writes the directory.

mod plan;

use std::fs::File;
use std::{io, thread};

use quorate_client::failure::Failure;
use quorate_client::go;
use quorate_client::log::{info, warn};
use quorate_client::output::Json;
use quorate_format::bbolt::Reader;
use quorate_format::{error_chain, snapshot_file};
use quorate_restore::database::{Contents, RestoreStats};
use quorate_restore::{Cluster, Error, Format, Member, Staging, TargetDirs, store};

use self::plan::RestorePlan;
use super::cleaner::Cleaner;
use super::progress::Progress;
use super::{failed, source};

/// Flag defaults. They also apply when a flag is set to the empty string.
const DEFAULT_CLUSTER: &str = "default=http://localhost:2380";
const DEFAULT_TOKEN: &str = "etcd-cluster";
const DEFAULT_PEER_URLS: &str = "http://localhost:2380";
const DEFAULT_NAME: &str = "default";

/// Restores an etcd member snapshot to an etcd directory
#[derive(clap::Args, Clone, Debug)]
pub(super) struct Restore {
    #[arg(value_name = "FILE")]
    args: Vec<String>,

    /// Data directory to create; default: NAME.etcd
    #[arg(long, default_value = "", value_name = "DIR")]
    data_dir: String,

    /// WAL directory; default: member/wal in the data directory
    #[arg(long, default_value = "", value_name = "DIR")]
    wal_dir: String,

    /// Members of the new cluster, as NAME=URL separated by commas
    #[arg(long, default_value = DEFAULT_CLUSTER, value_name = "LIST")]
    initial_cluster: String,

    /// Token from which the IDs of the new cluster and its members are derived
    #[arg(long, default_value = DEFAULT_TOKEN, value_name = "TOKEN")]
    initial_cluster_token: String,

    /// Peer URLs of this member, separated by commas
    #[arg(long, default_value = DEFAULT_PEER_URLS, value_name = "LIST")]
    initial_advertise_peer_urls: String,

    /// Name of this member
    #[arg(long, default_value = DEFAULT_NAME, value_name = "NAME")]
    name: String,

    /// Skip the checksum. This is needed for a file without one, such as a copy from a data directory
    #[arg(long, num_args = 0..=1, require_equals = true, default_value = "false", default_missing_value = "true",
          hide_default_value = true, value_name = "BOOL", value_parser = go::parse_bool)]
    skip_hash_check: bool,

    /// Has no effect, because the database isn't mapped into memory
    #[arg(long, default_value = "0", value_name = "BYTES", value_parser = go::parse_flag_uint)]
    initial_memory_map_size: u64,

    /// Increase the latest revision by this amount, so that clients never see the revision decrease
    #[arg(long, default_value = "0", value_name = "REVISIONS", value_parser = go::parse_flag_uint)]
    bump_revision: u64,

    /// Mark the latest revision as compacted, which forces watchers to resync; required with --bump-revision
    #[arg(long, num_args = 0..=1, require_equals = true, default_value = "false", default_missing_value = "true",
          hide_default_value = true, value_name = "BOOL", value_parser = go::parse_bool)]
    mark_compacted: bool,

    /// Write etcd's on-disk format, which both etcd and Quorate can start from. This is the default
    #[arg(long, num_args = 0..=1, require_equals = true, default_value = "false", default_missing_value = "true",
          hide_default_value = true, value_name = "BOOL", value_parser = go::parse_bool)]
    etcd_format: bool,

    /// Write Quorate's native format, which avoids converting all data at the first start. etcd can't read it
    #[arg(long, num_args = 0..=1, require_equals = true, default_value = "false", default_missing_value = "true",
          hide_default_value = true, value_name = "BOOL", value_parser = go::parse_bool)]
    native_format: bool,
}

impl Restore {
    /// Restores the snapshot. Without `create_store`, `--native-format` is refused.
    pub(super) fn run(self, create_store: Option<store::StoreFactory>) -> Result<(), Failure> {
        let plan = RestorePlan::new(self, create_store)?;
        source::check_format(&plan.data_dir).map_err(failed)?;
        plan.check_dirs().map_err(failed)?;
        info("restoring snapshot", plan.log_fields());
        execute(&plan)?;
        info("restored snapshot", plan.log_fields());
        Ok(())
    }
}

fn execute(plan: &RestorePlan) -> Result<(), Failure> {
    let file = source::open(&plan.snapshot)?;
    let dirs = TargetDirs::lock(&plan.data_dir, plan.dedicated_wal_dir()).map_err(|error| failed(describe(&error)))?;
    let staging = Staging::create(&dirs, plan.format, |path, error| {
        let fields = vec![("path", Json::from(path.display().to_string())), ("error", error.to_string().into())];
        warn("failed to remove the files of a failed restore", fields);
    });
    let staging = staging.map_err(|error| failed(describe(&error)))?;
    // A database in etcd's format has no name until it is complete.
    let _cleaner = matches!(plan.format, Format::Quorate(_)).then(|| Cleaner::start(&plan.data_dir));
    let written = copy_verified(plan, &staging, file)?;
    if let RestoreStats { latest, bumped: Some(bumped), .. } = written {
        let amount = bumped - latest;
        let fields = vec![
            ("latest-revision", Json::from(latest)),
            ("bump-amount", amount.into()),
            ("new-latest-revision", bumped.into()),
        ];
        info("bumping latest revision", fields);
        info("marking revision compacted", vec![("revision", Json::from(bumped))]);
    }
    for member in &plan.cluster.members {
        info("added member", log_fields(member, &plan.cluster));
    }
    staging.write_wal(&plan.cluster).map_err(|error| failed(describe(&error)))?;
    staging.publish().map_err(|error| failed(describe(&error)))
}

fn log_fields(member: &Member, cluster: &Cluster) -> Vec<(&'static str, Json)> {
    vec![
        ("cluster-id", Json::from(format!("{:x}", cluster.id))),
        ("local-member-id", Json::from(format!("{:x}", cluster.local_id))),
        ("added-peer-id", Json::from(format!("{:x}", member.id))),
        ("added-peer-peer-urls", Json::from(member.peer_urls.as_slice())),
        ("added-peer-is-learner", Json::from(false)),
    ]
}

/// Joins an error and its causes.
fn describe(error: &Error) -> String {
    match error {
        Error::Open { source, .. } | Error::Write { source, .. } | Error::Sync { source, .. } => {
            format!("{error}: {}", go::error_message(source))
        }
        _ => error_chain(error),
    }
}

/// Copies the snapshot's database while verifying its checksum in parallel.
fn copy_verified(plan: &RestorePlan, staging: &Staging<'_>, file: File) -> Result<RestoreStats, Failure> {
    let to_failure = |error: io::Error| failed(go::error_message(&error));
    if plan.skip_hash_check {
        return copy(plan, staging, file);
    }
    let file_bytes = file.metadata().map_err(to_failure)?.len();
    if !snapshot_file::has_checksum(file_bytes) {
        return Err(failed("snapshot missing hash but --skip-hash-check=false"));
    }
    // The clone shares its file offset with `file`. That is safe, because the database reader uses only positional
    // reads.
    let mut input = file.try_clone().map_err(to_failure)?;
    thread::scope(|scope| {
        let verify = || snapshot_file::verify(&mut input, file_bytes);
        let verifying =
            thread::Builder::new().name("checksum".to_owned()).spawn_scoped(scope, verify).map_err(to_failure)?;
        let copied = copy(plan, staging, file);
        match verifying.join() {
            Ok(Ok(_)) => copied,
            // The copy may have failed too, but the checksum error is the root cause.
            Ok(Err(error)) => Err(failed(error_chain(&error))),
            Err(_) => Err(failed("the checksum of the snapshot could not be calculated")),
        }
    })
}

fn copy(plan: &RestorePlan, staging: &Staging<'_>, snapshot: File) -> Result<RestoreStats, Failure> {
    let reader = Reader::new(snapshot).map_err(|error| failed(error_chain(&error)))?;
    let mut progress = Progress::new("restoring", reader.size_bytes());
    let contents = Contents { bump_revision: plan.bump_revision, ..Contents::default() };
    let written = staging.write_data(&reader, &plan.cluster, contents, &mut |bytes| progress.add(bytes));
    written.map_err(|error| failed(describe(&error)))
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::io::Write;
    use std::path::{Path, PathBuf};

    use clap::Parser;
    use quorate_format::bbolt::Writer;
    use quorate_format::revision::{Revision, RevisionKey};
    use quorate_format::snapshot_file::Appender;

    use super::*;

    #[derive(Parser)]
    struct Cli {
        #[command(flatten)]
        restore: Restore,
    }

    /// Writes a snapshot that has three revisions and an old member.
    fn snapshot(dir: &Path) -> PathBuf {
        let mut writer = Writer::create(tempfile::tempfile().unwrap()).unwrap();
        let mut keys = writer.bucket("key").unwrap();
        for main in 2..5 {
            let (bytes, len) = RevisionKey::put(Revision::new(main, 0)).to_bytes();
            keys.put(&bytes[..len], &[0x0a, 1, b'a']).unwrap();
        }
        keys.finish().unwrap();
        for (bucket, key, value) in [
            ("members", "abc", "{}"),
            ("members_removed", "def", "removed"),
            ("meta", "confState", "{}"),
            ("auth", "x", "y"),
        ] {
            let mut bucket = writer.bucket(bucket).unwrap();
            bucket.put(key.as_bytes(), value.as_bytes()).unwrap();
            bucket.finish().unwrap();
        }
        let (mut file, _) = writer.finish().unwrap();
        io::Seek::rewind(&mut file).unwrap();
        let path = dir.join("snapshot.db");
        let mut appender = Appender::new(File::create(&path).unwrap());
        io::copy(&mut file, &mut appender).unwrap();
        appender.finish().unwrap();
        path
    }

    fn restore(dir: &Path, flags: &[&str]) -> Result<(), Failure> {
        let (snapshot, data_dir) = (dir.join("snapshot.db"), dir.join("data"));
        let mut args = vec!["restore", snapshot.to_str().unwrap(), "--data-dir", data_dir.to_str().unwrap()];
        args.extend(flags);
        Cli::try_parse_from(args).unwrap().restore.run(None)
    }

    fn names(dir: &Path) -> Vec<String> {
        let mut names: Vec<String> =
            fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().file_name().into_string().unwrap()).collect();
        names.sort();
        names
    }

    fn get(database: &Reader, bucket: &str, key: &[u8]) -> Option<Vec<u8>> {
        database.bucket(bucket.as_bytes()).unwrap()?.get(key).unwrap().map(|value| value.to_vec())
    }

    #[test]
    fn restore_keeps_keys_and_replaces_membership() {
        let dir = tempfile::tempdir().unwrap();
        snapshot(dir.path());
        restore(dir.path(), &[]).unwrap();
        assert_eq!(names(&dir.path().join("data")), ["member"]);
        assert_eq!(names(&dir.path().join("data/member")), ["snap", "wal"]);
        assert_eq!(names(&dir.path().join("data/member/snap")), ["0000000000000001-0000000000000001.snap", "db"]);
        assert_eq!(names(&dir.path().join("data/member/wal")), ["0000000000000000-0000000000000000.wal"]);

        let database = Reader::open(&dir.path().join("data/member/snap/db")).unwrap();
        database.check().unwrap();
        assert_eq!(get(&database, "key", &Revision::new(4, 0).to_bytes()).unwrap(), [0x0a, 1, b'a']);
        assert_eq!(get(&database, "auth", b"x").unwrap(), b"y");
        assert_eq!(get(&database, "meta", b"confState").unwrap(), b"{}");
        assert_eq!(get(&database, "meta", b"consistent_index").unwrap(), 1_u64.to_be_bytes());
        assert_eq!(get(&database, "meta", b"term").unwrap(), 1_u64.to_be_bytes());
        assert_eq!(get(&database, "members", b"abc"), None);
        assert_eq!(get(&database, "members_removed", b"def"), None);
        let member = get(&database, "members", b"8e9e05c52164694d").unwrap();
        assert_eq!(member, br#"{"id":10276657743932975437,"peerURLs":["http://localhost:2380"],"name":"default"}"#);
    }

    #[test]
    fn empty_flag_value_falls_back_to_default() {
        let dir = tempfile::tempdir().unwrap();
        snapshot(dir.path());
        let flags = ["--name=", "--initial-cluster=", "--initial-cluster-token=", "--initial-advertise-peer-urls="];
        restore(dir.path(), &flags).unwrap();
        let database = Reader::open(&dir.path().join("data/member/snap/db")).unwrap();
        assert!(get(&database, "members", b"8e9e05c52164694d").is_some());
    }

    #[test]
    fn bumped_revision_becomes_latest_and_is_marked_compacted() {
        let dir = tempfile::tempdir().unwrap();
        snapshot(dir.path());
        restore(dir.path(), &["--bump-revision=1000", "--mark-compacted"]).unwrap();
        let database = Reader::open(&dir.path().join("data/member/snap/db")).unwrap();
        let bumped = Revision::new(1004, 0).to_bytes();
        assert_eq!(database.bucket(b"key").unwrap().unwrap().last().unwrap().unwrap().key, bumped.as_slice());
        assert_eq!(get(&database, "meta", b"scheduledCompactRev").unwrap(), bumped);
    }

    #[test]
    fn restore_writes_wal_to_dedicated_wal_dir() {
        let dir = tempfile::tempdir().unwrap();
        snapshot(dir.path());
        let wal = dir.path().join("logs/wal");
        restore(dir.path(), &["--wal-dir", wal.to_str().unwrap()]).unwrap();
        assert_eq!(names(&wal), ["0000000000000000-0000000000000000.wal"]);
        assert_eq!(names(&dir.path().join("data/member")), ["snap"]);
        assert_eq!(names(&dir.path().join("logs")), ["wal"]);
    }

    #[test]
    fn restore_accepts_mount_points_containing_only_lost_and_found() {
        let dir = tempfile::tempdir().unwrap();
        snapshot(dir.path());
        let [data, wal] = ["data", "logs"].map(|name| dir.path().join(name));
        for volume in [&data, &wal] {
            fs::create_dir_all(volume.join("lost+found")).unwrap();
        }
        restore(dir.path(), &["--wal-dir", wal.to_str().unwrap()]).unwrap();
        assert_eq!(names(&data), ["lost+found", "member"]);
        assert_eq!(names(&wal), ["0000000000000000-0000000000000000.wal", "lost+found"]);
        let failure = restore(dir.path(), &["--wal-dir", wal.to_str().unwrap()]).unwrap_err();
        assert!(failure.message().ends_with("not empty or could not be read"), "{}", failure.message());
    }

    #[test]
    fn restore_rejects_non_empty_data_dir_or_wal_dir() {
        let dir = tempfile::tempdir().unwrap();
        snapshot(dir.path());
        fs::create_dir(dir.path().join("data")).unwrap();
        restore(dir.path(), &[]).unwrap();
        let failure = restore(dir.path(), &[]).unwrap_err();
        assert!(failure.message().ends_with("not empty or could not be read"), "{}", failure.message());
        let wal = dir.path().to_str().unwrap();
        fs::remove_dir_all(dir.path().join("data")).unwrap();
        let failure = restore(dir.path(), &["--wal-dir", wal]).unwrap_err();
        assert!(failure.message().ends_with("exists"), "{}", failure.message());
    }

    #[test]
    fn restore_succeeds_over_leftovers_of_killed_restore() {
        let dir = tempfile::tempdir().unwrap();
        snapshot(dir.path());
        let [data, logs] = ["data", "logs"].map(|name| dir.path().join(name));
        for left in [data.join("member.restoring/snap"), logs.join("restoring")] {
            fs::create_dir_all(&left).unwrap();
            fs::write(left.join("db"), "half").unwrap();
        }
        restore(dir.path(), &["--wal-dir", logs.to_str().unwrap()]).unwrap();
        assert_eq!(names(&data), ["member"]);
        assert_eq!(names(&data.join("member")), ["snap"]);
        assert_eq!(names(&logs), ["0000000000000000-0000000000000000.wal"]);
    }

    #[test]
    fn default_wal_dir_is_recognized_as_absolute_or_relative_path() {
        let absolute = std::path::absolute("a.etcd/member/wal").unwrap();
        for (wal_dir, is_default) in
            [(absolute.to_str().unwrap(), true), ("./a.etcd/member/wal/", true), ("a.etcd/wal", false)]
        {
            let cli = Cli::try_parse_from(["restore", "file", "--data-dir", "a.etcd", "--wal-dir", wal_dir]).unwrap();
            let plan = RestorePlan::new(cli.restore, None).unwrap();
            assert_eq!(plan.dedicated_wal_dir().is_none(), is_default, "{wal_dir}");
        }
    }

    #[test]
    fn restore_of_corrupt_snapshot_leaves_no_files() {
        let dir = tempfile::tempdir().unwrap();
        let path = snapshot(dir.path());
        let good = fs::read(&path).unwrap();
        let mut corrupt = good.clone();
        // Corrupt a byte just past the header of the first bucket's bbolt page.
        corrupt[3 * 4096 + 17] ^= 0xff;
        fs::write(&path, &corrupt).unwrap();
        let failure = restore(dir.path(), &[]).unwrap_err();
        assert!(failure.message().starts_with("expected sha256 ["), "{}", failure.message());
        assert_eq!(names(dir.path()), ["snapshot.db"]);

        // The directory is also removed if the corruption is found only while copying.
        corrupt[3 * 4096 + 8] = 0x77;
        fs::write(&path, &corrupt).unwrap();
        assert!(restore(dir.path(), &["--skip-hash-check"]).unwrap_err().message().starts_with("corrupt database"));
        assert_eq!(names(dir.path()), ["snapshot.db"]);

        fs::write(&path, &good[..good.len() - 32]).unwrap();
        assert_eq!(
            restore(dir.path(), &[]).unwrap_err().message(),
            "snapshot missing hash but --skip-hash-check=false"
        );
        File::options().append(true).open(&path).unwrap().write_all(&[0; 1]).unwrap();
        restore(dir.path(), &["--skip-hash-check=true"]).unwrap();
    }

    #[test]
    fn bump_revision_and_mark_compacted_require_each_other() {
        let dir = tempfile::tempdir().unwrap();
        for flags in [["--mark-compacted"], ["--bump-revision=7"]] {
            let failure = restore(dir.path(), &flags).unwrap_err();
            assert_eq!(failure.exit(), quorate_client::failure::ExitKind::BadArgs);
        }
        let failure = restore(dir.path(), &[]).unwrap_err();
        assert!(failure.message().ends_with("snapshot.db: no such file or directory"), "{}", failure.message());
    }

    #[test]
    fn native_format_is_opt_in() {
        let is_native = |flags: &[&str], create: Option<store::StoreFactory>| {
            let cli = Cli::try_parse_from([&["restore", "file"], flags].concat()).unwrap();
            let plan = RestorePlan::new(cli.restore, create).map_err(|failure| failure.exit())?;
            Ok(matches!(plan.format, Format::Quorate(_)))
        };
        let create: Option<store::StoreFactory> = Some(|_| Err(Error::Store("unused".into())));
        for flags in
            [&[][..], &["--etcd-format"], &["--etcd-format=false"], &["--etcd-format", "--native-format=false"]]
        {
            assert_eq!(is_native(flags, create), Ok(false), "{flags:?}");
        }
        assert_eq!(is_native(&["--native-format"], create), Ok(true));
        assert_eq!(
            is_native(&["--native-format", "--etcd-format"], create),
            Err(quorate_client::failure::ExitKind::BadArgs)
        );
        assert_eq!(is_native(&["--native-format"], None), Err(quorate_client::failure::ExitKind::BadArgs));
    }
}
