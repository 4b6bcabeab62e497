//! Validates the restore flags and resolves their defaults, without writing anything.

use std::fs;
use std::path::{self, Path, PathBuf};

use quorate_client::failure::Failure;
use quorate_client::go::quote;
use quorate_client::output::Json;
use quorate_restore::{Cluster, Format, Leftovers, store};

use super::super::failed;
use super::{DEFAULT_CLUSTER, DEFAULT_NAME, DEFAULT_PEER_URLS, DEFAULT_TOKEN, Restore};

/// The checked flags of a restore.
#[derive(Clone, Debug)]
pub(super) struct RestorePlan {
    pub(super) snapshot: String,
    pub(super) cluster: Cluster,
    pub(super) data_dir: PathBuf,
    pub(super) wal_dir: PathBuf,
    pub(super) skip_hash_check: bool,
    /// Number to add to the latest revision. The resulting revision is marked as compacted.
    pub(super) bump_revision: Option<u64>,
    pub(super) format: Format,
    initial_memory_map_size: u64,
}

impl RestorePlan {
    pub(super) fn new(flags: Restore, create_store: Option<store::StoreFactory>) -> Result<Self, Failure> {
        let Restore {
            args,
            data_dir,
            wal_dir,
            initial_cluster,
            initial_cluster_token,
            initial_advertise_peer_urls,
            name,
            skip_hash_check,
            initial_memory_map_size,
            bump_revision,
            mark_compacted,
            etcd_format,
            native_format,
        } = flags;
        let Ok([snapshot]) = <[String; 1]>::try_from(args) else {
            return Err(Failure::bad_args("snapshot restore requires exactly one argument"));
        };
        if (bump_revision > 0) != mark_compacted {
            return Err(Failure::bad_args("--mark-compacted required if --bump-revision > 0"));
        }
        let format = match (native_format, etcd_format, create_store) {
            (false, _, _) => Format::Etcd,
            (true, true, _) => {
                return Err(Failure::bad_args("--native-format and --etcd-format can't be used together"));
            }
            (true, false, None) => return Err(Failure::bad_args("--native-format needs `etcdutl snapshot restore`")),
            (true, false, Some(create)) => Format::Quorate(create),
        };
        let or = |given: String, default: &str| if given.is_empty() { default.to_owned() } else { given };
        let (name, token) = (or(name, DEFAULT_NAME), or(initial_cluster_token, DEFAULT_TOKEN));
        let (list, urls) = (or(initial_cluster, DEFAULT_CLUSTER), or(initial_advertise_peer_urls, DEFAULT_PEER_URLS));
        let data_dir = PathBuf::from(if data_dir.is_empty() { format!("{name}.etcd") } else { data_dir });
        let wal_dir = if wal_dir.is_empty() { data_dir.join("member").join("wal") } else { PathBuf::from(wal_dir) };
        let cluster = Cluster::from_flags(&list, &token, &urls, &name).map_err(failed)?;
        let bump_revision = mark_compacted.then_some(bump_revision);
        Ok(Self {
            snapshot,
            cluster,
            data_dir,
            wal_dir,
            skip_hash_check,
            bump_revision,
            format,
            initial_memory_map_size,
        })
    }

    /// Returns an error if existing files could be overwritten. Leftovers of a killed restore are ignored.
    pub(super) fn check_dirs(&self) -> Result<(), String> {
        let Self { data_dir, wal_dir, .. } = self;
        let leftovers = Leftovers::find(data_dir, self.dedicated_wal_dir());
        let is_occupied = |path: &Path| fs::symlink_metadata(path).is_ok() && !leftovers.is_otherwise_empty(path);
        if is_occupied(data_dir) {
            return Err(format!("data-dir {} not empty or could not be read", quoted(data_dir)));
        }
        if is_occupied(wal_dir) {
            return Err(format!("wal-dir {} exists", quoted(wal_dir)));
        }
        Ok(())
    }

    /// Returns the WAL directory if it isn't `member/wal` in the data directory.
    pub(super) fn dedicated_wal_dir(&self) -> Option<&Path> {
        // Compare absolute paths, because one flag may be relative and the other absolute.
        let absolute = |path: &Path| path::absolute(path).unwrap_or_else(|_| path.to_owned());
        let default_wal_dir = self.data_dir.join("member").join("wal");
        (absolute(&self.wal_dir) != absolute(&default_wal_dir)).then_some(self.wal_dir.as_path())
    }

    pub(super) fn log_fields(&self) -> Vec<(&'static str, Json)> {
        let path = |path: &Path| Json::from(path.display().to_string());
        vec![
            ("path", Json::from(self.snapshot.as_str())),
            ("wal-dir", path(&self.wal_dir)),
            ("data-dir", path(&self.data_dir)),
            ("snap-dir", path(&self.data_dir.join("member").join("snap"))),
            ("initial-memory-map-size", Json::from(self.initial_memory_map_size)),
        ]
    }
}

fn quoted(path: &Path) -> String {
    quote(path.as_os_str().as_encoded_bytes()).to_string()
}
