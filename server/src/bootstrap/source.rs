//! What the data of an imported or restored member tells about the peer protocol that it may use.

use quorate_format::file::origin::Origin;
use quorate_member::takeover::{EtcdVersion, TakeoverState};
use quorate_store::apply::Rules;
use quorate_takeover::etcd::{EtcdDir, Release};

use super::{Error, Obstacle, PeerProtocols};

#[derive(Clone, Copy)]
pub enum Source<'a> {
    Etcd(&'a EtcdDir),
    /// A snapshot that was restored in Quorate's format.
    Native {
        origin: Origin,
        cluster_version: Option<Release>,
        has_policy: bool,
    },
}

impl Source<'_> {
    /// Returns the origin of the restored snapshot, or `None` if etcd has run on the data.
    pub(super) fn origin(self) -> Result<Option<Origin>, Error> {
        match self {
            Self::Etcd(dir) => Ok(dir.origin()?),
            Self::Native { origin: Origin::Etcd, has_policy: true, .. } => Ok(Some(Origin::Native)),
            Self::Native { origin, .. } => Ok(Some(origin)),
        }
    }

    /// Returns the state with which the member starts a mixed cluster by itself, if the data allows one.
    pub(super) fn own_takeover(self) -> Option<TakeoverState> {
        let cluster_version = match self {
            Self::Etcd(dir) => dir.cluster_version,
            Self::Native { cluster_version, .. } => cluster_version,
        };
        // A cluster has version 3.0 until its leader has reached all members. Every supported etcd can join one with
        // the oldest version, and the members then follow its version.
        let release = cluster_version.filter(|version| *version > Release::V3_0).unwrap_or(Release::V3_5);
        let series = EtcdVersion::parse(&release.version()).filter(|version| version.is_supported())?;
        // The patch release is unknown, so permit only what all of them permit.
        Some(TakeoverState { etcd_version: Rules::strictest_patch(series), finalized: None })
    }

    /// Returns the state with which the member enters a mixed cluster, if a peer uses rafthttp.
    pub(super) fn takeover(self, protocols: &PeerProtocols) -> Result<Option<TakeoverState>, Error> {
        match self {
            Self::Etcd(dir) => takeover_of_import(dir, protocols),
            // It has no etcd to go back to, so a member that was left behind must not stop it.
            Self::Native { .. } if protocols.native_urls().next().is_some() => Ok(None),
            Self::Native { has_policy: true, .. } if !protocols.is_empty() => Err(Error::RestoredPolicy),
            Self::Native { .. } => protocols.takeover(),
        }
    }
}

fn takeover_of_import(source: &EtcdDir, protocols: &PeerProtocols) -> Result<Option<TakeoverState>, Error> {
    // The peers may all be newer, if this is the last member of a rolling upgrade.
    if let Some(release) = source.release.filter(|release| *release < Release::V3_5) {
        protocols.reject_rafthttp(Obstacle::Version(release.to_string()))?;
    }
    // `--discard-v2-keys` doesn't help, because the peers would keep them.
    if let Some(found) = source.v2_keys().next() {
        protocols.reject_rafthttp(Obstacle::V2Key(found.key.to_owned()))?;
    }
    let state = protocols.takeover()?;
    if let Some(id) = state.and_then(|state| source.mismatches().first(state.etcd_version)) {
        protocols.reject_rafthttp(Obstacle::MembersDiffer(id))?;
    }
    Ok(state)
}
