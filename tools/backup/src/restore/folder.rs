use std::fs::{self, DirBuilder};
use std::io;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};

use quorate_format::bbolt::Reader;
use quorate_restore::database::{Contents, Written};
use quorate_restore::{Cluster, Folders, Format, Staging};

use super::{Error, Replay, space};
use crate::changes::Reached;

/// Folder for the snapshot. It is in the data folder, because no other path is certain to be on the same volume. It is
/// removed at the end, and by the next run if this one is killed.
const SPOOL: &str = "quorate-restore.spool";

/// The data folder of one new member. The flags are those of etcd.
#[derive(Clone, Debug, clap::Args)]
pub struct Folder {
    /// Data folder of the new member; it must not have a member yet
    #[arg(long, value_name = "FOLDER")]
    pub data_dir: PathBuf,

    /// Name of the new member
    #[arg(long, value_name = "NAME")]
    pub name: String,

    /// Members of the new cluster, as NAME=URL separated by commas
    #[arg(long, value_name = "LIST")]
    pub initial_cluster: String,

    /// Token from which the IDs of the new cluster and its members are made
    #[arg(long, value_name = "TOKEN")]
    pub initial_cluster_token: String,

    /// Peer URLs of the new member, separated by commas
    #[arg(long, value_name = "LIST")]
    pub initial_advertise_peer_urls: String,

    /// Succeed without changing anything if the data folder already has a member
    #[arg(long)]
    pub idempotent: bool,

    /// `existing` if the member has served before. If its folder is empty then, its data is lost, and older data must
    /// not take its place. The operator sets this
    #[arg(long, env = "QUORATE_MEMBER_STATE", hide = true, value_name = "STATE")]
    pub member_state: Option<String>,
}

/// A data folder that is locked against other restores.
pub struct Prepared {
    data_dir: PathBuf,
    cluster: Cluster,
    /// An empty folder on the data folder's volume.
    pub spool: PathBuf,
    /// Locks the data folder until it is dropped or the process ends.
    folders: Folders,
}

/// Result of making a data folder.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Made {
    pub written: Written,
    /// Id of the new cluster.
    pub cluster_id: u64,
    pub database_bytes: u64,
    /// The last change applied. `None` if no time or revision was asked for.
    pub reached: Option<Reached>,
}

impl Folder {
    /// Returns the path of the existing member's data, if there is any.
    pub fn member(&self) -> Option<PathBuf> {
        let member = self.data_dir.join("member");
        fs::symlink_metadata(&member).is_ok().then_some(member)
    }

    /// Returns whether the folder must stay as it is, because it has a member or its member has served before.
    /// That is an error, unless the caller expects it: the operator's init container runs again with each pod.
    pub fn is_taken(&self) -> Result<bool, Error> {
        match self.member() {
            Some(_) if self.idempotent || self.member_state.is_some() => Ok(true),
            Some(_) => Err(Error::MemberExists(self.data_dir.clone())),
            None => Ok(self.member_state.as_deref() == Some("existing")),
        }
    }

    /// Checks the flags, locks the data folder, and removes what a killed run has left. Returns `None` if the folder
    /// must stay as it is.
    pub fn prepare(&self) -> Result<Option<Prepared>, Error> {
        let Self { data_dir, name, initial_cluster, initial_cluster_token, initial_advertise_peer_urls, .. } = self;
        let cluster = Cluster::from_flags(initial_cluster, initial_cluster_token, initial_advertise_peer_urls, name)?;
        if self.is_taken()? {
            return Ok(None);
        }
        let unusable = |source| Error::Folder { path: data_dir.clone(), source };
        DirBuilder::new().recursive(true).mode(0o700).create(data_dir).map_err(unusable)?;
        let folders = Folders::lock(data_dir, None)?;
        // The process that held the lock before may have made the member.
        if self.is_taken()? {
            return Ok(None);
        }
        let spool = data_dir.join(SPOOL);
        remove_spool(&spool).map_err(unusable)?;
        DirBuilder::new().mode(0o700).create(&spool).map_err(unusable)?;
        Ok(Some(Prepared { data_dir: data_dir.clone(), cluster, spool, folders }))
    }
}

impl Prepared {
    pub fn has_peers(&self) -> bool {
        self.cluster.members.len() > 1
    }

    /// Checks that the volume has enough free space. Must be called before anything is downloaded.
    pub fn check_space(&self, database_bytes: u64, changes_bytes: u64) -> Result<(), Error> {
        space::check(&self.data_dir, space::wanted_bytes(database_bytes, changes_bytes))
    }

    /// Makes the data folder, on a thread for blocking work.
    pub async fn make(
        self,
        snapshot: Reader,
        bump_revision: Option<u64>,
        remaining_ttl_s: Option<i64>,
        replay: Option<Replay>,
    ) -> Result<Made, Error> {
        tracing::info!(path = %self.data_dir.display(), "writing the data folder");
        let made = tokio::task::spawn_blocking(move || self.write(&snapshot, bump_revision, remaining_ttl_s, replay));
        made.await.unwrap_or(Err(Error::GivenUp))
    }

    fn write(
        &self,
        snapshot: &Reader,
        bump_revision: Option<u64>,
        remaining_ttl_s: Option<i64>,
        mut replay: Option<Replay>,
    ) -> Result<Made, Error> {
        // The new members may run etcd.
        let staging = Staging::create(&self.folders, Format::Etcd, |path, error| {
            tracing::warn!(path = %path.display(), %error, "can't delete the incomplete data folder");
        })?;
        let changes = replay.as_mut().map(|replay| replay as &mut dyn quorate_restore::database::Changes);
        let contents = Contents { last_revision: None, changes, bump_revision, remaining_ttl_s };
        let written = staging.write_data(snapshot, &self.cluster, contents, &mut |_| {})?;
        let reached = replay.map(Replay::finish).transpose().map_err(Error::Missing)?;
        staging.write_log(&self.cluster)?;
        let unusable = |source| Error::Folder { path: self.data_dir.clone(), source };
        // If this run is killed after the last step, the next one changes nothing.
        remove_spool(&self.spool).map_err(unusable)?;
        staging.publish()?;
        let database_bytes = fs::metadata(self.data_dir.join("member/snap/db")).map_err(unusable)?.len();
        Ok(Made { written, cluster_id: self.cluster.id, database_bytes, reached })
    }
}

impl Drop for Prepared {
    fn drop(&mut self) {
        if let Err(error) = remove_spool(&self.spool) {
            tracing::warn!(path = %self.spool.display(), %error, "can't delete the folder for temporary files");
        }
    }
}

fn remove_spool(spool: &Path) -> io::Result<()> {
    match fs::remove_dir_all(spool) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        _ => Ok(()),
    }
}

/// Refuses a snapshot that has authentication enabled. The new members would refuse the operator, unless they know it
/// by its client certificate. `cure` tells the user what to do.
pub fn refuse_authentication(snapshot: &Reader, cure: &'static str) -> Result<(), Error> {
    let Some(bucket) = snapshot.bucket(b"auth")? else { return Ok(()) };
    match bucket.get(b"authEnabled")? {
        Some(value) if value[..] == [1] => Err(Error::Authentication { cure }),
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests;
