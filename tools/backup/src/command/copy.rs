//! `quorate-backup copy`

use jiff::Timestamp;
use quorate_format::bbolt::Reader;
use quorate_proto::timeline::{Parent, Recovery};
use serde::Serialize;

use crate::etcd::ClusterAccess;
use crate::restore::snapshot::{self, MemberInfo};
use crate::restore::{DataSource, Error, LockedDataDir, NewMember, ReplayBase, RestoreOutcome};

/// Minimum remaining TTL of leases in the copy: one day. No lease may expire before the clients have migrated to the
/// copy and renew it there.
const REMAINING_TTL_S: i64 = 86_400;

/// Creates a data directory from a running etcd cluster
#[derive(Clone, Debug, clap::Args)]
pub struct Copy {
    #[command(flatten)]
    pub member: NewMember,
}

/// Result of a copy. The copy has the same revision as the source.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct CopyReport {
    /// ID of the source cluster, in hexadecimal.
    pub cluster_id: String,
    /// ID of the copy, in hexadecimal.
    pub new_cluster_id: String,
    pub revision: i64,
    pub time: Timestamp,
    pub keys: u64,
    pub database_bytes: u64,
}

impl Copy {
    /// Restores the snapshot of the first member that serves one. Returns `None` if the data directory is already
    /// initialized.
    pub async fn run(self, source: &DataSource, members: &ClusterAccess) -> Result<Option<CopyReport>, Error> {
        let Some(mut prepared) = self.member.prepare(source)? else { return Ok(None) };
        let mut last = Err(Error::Incomplete);
        for endpoint in &members.endpoints {
            match fetch(members, endpoint, &prepared).await {
                Ok(fetched) => {
                    last = Ok(fetched);
                    break;
                }
                Err(error) => {
                    tracing::warn!(endpoint, %error, "no snapshot from this member");
                    last = Err(error);
                }
            }
        }
        let (snapshot, MemberInfo { cluster_id, nonce, .. }, time) = last?;
        let revision = ReplayBase::from_snapshot(&snapshot)?.revision;
        let parent = Some(Parent { cluster_id, nonce, revision, ..Parent::default() });
        prepared.begin_timeline(&snapshot, "", Recovery { first_revision: revision, parent, ..Recovery::default() })?;
        let RestoreOutcome { written, cluster_id: new_id, database_bytes, .. } =
            prepared.restore(snapshot, None, Some(REMAINING_TTL_S), None).await?;
        let (cluster_id, new_cluster_id) = (format!("{cluster_id:x}"), format!("{new_id:x}"));
        Ok(Some(CopyReport { cluster_id, new_cluster_id, revision, time, keys: written.rows, database_bytes }))
    }
}

async fn fetch(
    source: &ClusterAccess,
    endpoint: &str,
    prepared: &LockedDataDir,
) -> Result<(Reader, MemberInfo, Timestamp), Error> {
    let member = source.session(endpoint).await?;
    let info = snapshot::member_info(&member).await?;
    prepared.check_space(info.database_bytes, 0)?;
    let file = snapshot::fetch(&member, info.database_bytes, prepared.path()).await?;
    Ok((Reader::new(file)?, info, Timestamp::now()))
}
