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
fn snapshot(folder: &Path) -> PathBuf {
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
    std::io::Seek::rewind(&mut file).unwrap();
    let path = folder.join("snapshot.db");
    let mut appender = Appender::new(fs::File::create(&path).unwrap());
    std::io::copy(&mut file, &mut appender).unwrap();
    appender.finish().unwrap();
    path
}

fn restore(folder: &Path, flags: &[&str]) -> Result<(), Failure> {
    let (snapshot, data_dir) = (folder.join("snapshot.db"), folder.join("data"));
    let mut args = vec!["restore", snapshot.to_str().unwrap(), "--data-dir", data_dir.to_str().unwrap()];
    args.extend(flags);
    Cli::try_parse_from(args).unwrap().restore.run(None)
}

fn names(folder: &Path) -> Vec<String> {
    let mut names: Vec<String> =
        fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().file_name().into_string().unwrap()).collect();
    names.sort();
    names
}

fn get(database: &Reader, bucket: &str, key: &[u8]) -> Option<Vec<u8>> {
    database.bucket(bucket.as_bytes()).unwrap()?.get(key).unwrap().map(|value| value.to_vec())
}

#[test]
fn a_restored_folder_has_the_keys_and_another_membership() {
    let folder = tempfile::tempdir().unwrap();
    snapshot(folder.path());
    restore(folder.path(), &[]).unwrap();
    assert_eq!(names(&folder.path().join("data")), ["member"]);
    assert_eq!(names(&folder.path().join("data/member")), ["snap", "wal"]);
    assert_eq!(names(&folder.path().join("data/member/snap")), ["0000000000000001-0000000000000001.snap", "db"]);
    assert_eq!(names(&folder.path().join("data/member/wal")), ["0000000000000000-0000000000000000.wal"]);

    let database = Reader::open(&folder.path().join("data/member/snap/db")).unwrap();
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
fn an_empty_value_is_the_default() {
    let folder = tempfile::tempdir().unwrap();
    snapshot(folder.path());
    let flags = ["--name=", "--initial-cluster=", "--initial-cluster-token=", "--initial-advertise-peer-urls="];
    restore(folder.path(), &flags).unwrap();
    let database = Reader::open(&folder.path().join("data/member/snap/db")).unwrap();
    assert!(get(&database, "members", b"8e9e05c52164694d").is_some());
}

#[test]
fn a_bumped_revision_is_the_latest_and_marked_as_compacted() {
    let folder = tempfile::tempdir().unwrap();
    snapshot(folder.path());
    restore(folder.path(), &["--bump-revision=1000", "--mark-compacted"]).unwrap();
    let database = Reader::open(&folder.path().join("data/member/snap/db")).unwrap();
    let bumped = Revision::new(1004, 0).to_bytes();
    assert_eq!(database.bucket(b"key").unwrap().unwrap().last().unwrap().unwrap().key, bumped.as_slice());
    assert_eq!(get(&database, "meta", b"scheduledCompactRev").unwrap(), bumped);
}

#[test]
fn a_log_folder_of_its_own_is_used() {
    let folder = tempfile::tempdir().unwrap();
    snapshot(folder.path());
    let wal = folder.path().join("logs/wal");
    restore(folder.path(), &["--wal-dir", wal.to_str().unwrap()]).unwrap();
    assert_eq!(names(&wal), ["0000000000000000-0000000000000000.wal"]);
    assert_eq!(names(&folder.path().join("data/member")), ["snap"]);
    assert_eq!(names(&folder.path().join("logs")), ["wal"]);
}

#[test]
fn volumes_are_used_as_they_are() {
    let folder = tempfile::tempdir().unwrap();
    snapshot(folder.path());
    let [data, wal] = ["data", "logs"].map(|name| folder.path().join(name));
    for volume in [&data, &wal] {
        fs::create_dir_all(volume.join("lost+found")).unwrap();
    }
    restore(folder.path(), &["--wal-dir", wal.to_str().unwrap()]).unwrap();
    assert_eq!(names(&data), ["lost+found", "member"]);
    assert_eq!(names(&wal), ["0000000000000000-0000000000000000.wal", "lost+found"]);
    let failure = restore(folder.path(), &["--wal-dir", wal.to_str().unwrap()]).unwrap_err();
    assert!(failure.text().ends_with("not empty or could not be read"), "{}", failure.text());
}

#[test]
fn a_folder_with_anything_in_it_is_refused_and_left_alone() {
    let folder = tempfile::tempdir().unwrap();
    snapshot(folder.path());
    fs::create_dir(folder.path().join("data")).unwrap();
    restore(folder.path(), &[]).unwrap();
    let failure = restore(folder.path(), &[]).unwrap_err();
    assert!(failure.text().ends_with("not empty or could not be read"), "{}", failure.text());
    let wal = folder.path().to_str().unwrap();
    fs::remove_dir_all(folder.path().join("data")).unwrap();
    let failure = restore(folder.path(), &["--wal-dir", wal]).unwrap_err();
    assert!(failure.text().ends_with("exists"), "{}", failure.text());
}

#[test]
fn a_restore_that_was_killed_is_repeated() {
    let folder = tempfile::tempdir().unwrap();
    snapshot(folder.path());
    let [data, logs] = ["data", "logs"].map(|name| folder.path().join(name));
    for left in [data.join("member.restoring/snap"), logs.join("restoring")] {
        fs::create_dir_all(&left).unwrap();
        fs::write(left.join("db"), "half").unwrap();
    }
    restore(folder.path(), &["--wal-dir", logs.to_str().unwrap()]).unwrap();
    assert_eq!(names(&data), ["member"]);
    assert_eq!(names(&data.join("member")), ["snap"]);
    assert_eq!(names(&logs), ["0000000000000000-0000000000000000.wal"]);
}

#[test]
fn the_usual_folder_of_the_log_may_be_named_in_another_way_than_the_data_folder() {
    let absolute = std::path::absolute("a.etcd/member/wal").unwrap();
    for (wal_dir, is_usual) in
        [(absolute.to_str().unwrap(), true), ("./a.etcd/member/wal/", true), ("a.etcd/wal", false)]
    {
        let cli = Cli::try_parse_from(["restore", "file", "--data-dir", "a.etcd", "--wal-dir", wal_dir]).unwrap();
        let plan = Plan::new(cli.restore, None).unwrap();
        assert_eq!(plan.own_wal_dir().is_none(), is_usual, "{wal_dir}");
    }
}

#[test]
fn a_damaged_snapshot_leaves_no_files() {
    let folder = tempfile::tempdir().unwrap();
    let path = snapshot(folder.path());
    let good = fs::read(&path).unwrap();
    let mut damaged = good.clone();
    // Changes a byte after the element table in the page of the first tree.
    damaged[3 * 4096 + 17] ^= 0xff;
    fs::write(&path, &damaged).unwrap();
    let failure = restore(folder.path(), &[]).unwrap_err();
    assert!(failure.text().starts_with("expected sha256 ["), "{}", failure.text());
    assert_eq!(names(folder.path()), ["snapshot.db"]);

    // The folder is also removed if the damage is found only while copying.
    damaged[3 * 4096 + 8] = 0x77;
    fs::write(&path, &damaged).unwrap();
    assert!(restore(folder.path(), &["--skip-hash-check"]).unwrap_err().text().starts_with("damaged database"));
    assert_eq!(names(folder.path()), ["snapshot.db"]);

    fs::write(&path, &good[..good.len() - 32]).unwrap();
    assert_eq!(restore(folder.path(), &[]).unwrap_err().text(), "snapshot missing hash but --skip-hash-check=false");
    fs::File::options().append(true).open(&path).unwrap().write_all(&[0; 1]).unwrap();
    restore(folder.path(), &["--skip-hash-check=true"]).unwrap();
}

#[test]
fn flags_that_need_each_other_come_together() {
    let folder = tempfile::tempdir().unwrap();
    for flags in [["--mark-compacted"], ["--bump-revision=7"]] {
        let failure = restore(folder.path(), &flags).unwrap_err();
        assert_eq!(failure.exit(), crate::failure::Exit::BadArgs);
    }
    let failure = restore(folder.path(), &[]).unwrap_err();
    assert!(failure.text().ends_with("snapshot.db: no such file or directory"), "{}", failure.text());
}

#[test]
fn the_native_format_is_written_only_on_request() {
    let is_native = |flags: &[&str], begin: Option<store::Begin>| {
        let cli = Cli::try_parse_from([&["restore", "file"], flags].concat()).unwrap();
        let plan = Plan::new(cli.restore, begin).map_err(|failure| failure.exit())?;
        Ok(matches!(plan.format, quorate_restore::Format::Quorate(_)))
    };
    let begin: Option<store::Begin> = Some(|_| Err(Error::Store("unused".into())));
    for flags in [&[][..], &["--etcd-format"], &["--etcd-format=false"], &["--etcd-format", "--native-format=false"]] {
        assert_eq!(is_native(flags, begin), Ok(false), "{flags:?}");
    }
    assert_eq!(is_native(&["--native-format"], begin), Ok(true));
    assert_eq!(is_native(&["--native-format", "--etcd-format"], begin), Err(crate::failure::Exit::BadArgs));
    assert_eq!(is_native(&["--native-format"], None), Err(crate::failure::Exit::BadArgs));
}
