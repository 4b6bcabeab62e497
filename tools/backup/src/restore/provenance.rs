//! Recognizes a data directory that the same command has restored before.
//!
//! Start scripts run `restore` or `copy` before every start. Equal IDs don't show that the job is done: the damaged
//! original has them too if its token is reused, and so has a restore of another backup.

use std::fs;
use std::io::{self, Write};
use std::path::Path;

use quorate_format::bbolt::Reader;
use quorate_restore::Cluster;
use serde::{Deserialize, Serialize};

use super::auth::AuthOptions;
use crate::timeline::TimelineId;

/// File in `member/` with a [`Provenance`] as JSON. Servers ignore it, so it outlasts imports and member replacements.
const FILE: &str = "restored-from";

/// The flags that select the data, without credentials. The source itself isn't asked, because it may be gone or have
/// newer backups by the next start.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", rename_all_fields = "camelCase")]
pub enum DataSource {
    Store {
        url: String,
        snapshot: Option<String>,
        id: Option<String>,
        cluster_id: Option<String>,
        #[serde(default, skip_serializing_if = "Option::is_none")]
        timeline: Option<TimelineId>,
        at: Option<String>,
        at_revision: Option<i64>,
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        latest: bool,
        bump_revision: Option<u64>,
    },
    /// Sorted.
    Endpoints(Vec<String>),
}

/// The member that a command creates, and the source of its data.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Provenance {
    cluster_id: String,
    member_id: String,
    source: DataSource,
    sets_root_password: bool,
    /// Whether authentication was enabled in the data.
    #[serde(default)]
    pub(super) has_authentication: bool,
}

impl Provenance {
    pub(super) fn new(cluster: &Cluster, source: &DataSource, auth: &AuthOptions) -> Self {
        let [cluster_id, member_id] = [cluster.id, cluster.local_id].map(|id| format!("{id:x}"));
        Self {
            cluster_id,
            member_id,
            source: source.clone(),
            sets_root_password: auth.root_password_file.is_some(),
            has_authentication: false,
        }
    }

    pub(super) fn write(&self, member_dir: &Path) -> io::Result<()> {
        let mut file = quorate_format::private_file::create(&member_dir.join(FILE))?;
        writeln!(file, "{}", serde_json::to_string(self)?)?;
        file.sync_all()
    }
}

/// Returns whether `member_dir` was restored from `source`, for the local member of `cluster`.
pub(super) fn matches(member_dir: &Path, cluster: &Cluster, source: &DataSource, auth: &AuthOptions) -> bool {
    let Ok(json) = fs::read(member_dir.join(FILE)) else { return false };
    serde_json::from_slice(&json).is_ok_and(|recorded: Provenance| {
        let has_authentication = recorded.has_authentication && !auth.refuse_authentication;
        recorded == Provenance { has_authentication, ..Provenance::new(cluster, source, auth) }
    })
}

/// Returns whether the member still has a store, or a database to import.
pub(super) fn has_data(member_dir: &Path) -> bool {
    fs::read_dir(member_dir.join("store")).is_ok_and(|mut entries| entries.next().is_some())
        || Reader::open(&member_dir.join("snap/db")).is_ok()
}
