//! What the data of an imported or restored member tells about the peer protocol that it may use.

use quorate_member::takeover::{EtcdVersion, TakeoverState};
use quorate_takeover::etcd::{EtcdDir, Release};

use super::{Error, Obstacle, PeerProtocols};

#[derive(Clone, Copy)]
pub enum Source<'a> {
    Etcd(&'a EtcdDir),
    /// A snapshot that was restored in Quorate's format. Such a member joins a mixed cluster, but starts none.
    Native {
        has_policy: bool,
    },
}

impl<'a> Source<'a> {
    fn etcd_dir(self) -> Option<&'a EtcdDir> {
        match self {
            Self::Etcd(dir) => Some(dir),
            Self::Native { .. } => None,
        }
    }

    pub(super) fn has_run(self) -> bool {
        self.etcd_dir().is_some_and(EtcdDir::has_run)
    }

    pub(super) fn restores_mixed_cluster(self) -> Result<bool, Error> {
        Ok(self.etcd_dir().map_or(Ok(false), EtcdDir::restores_mixed_cluster)?)
    }

    pub(super) fn restores_etcd_snapshot(self) -> Result<bool, Error> {
        Ok(self.etcd_dir().map_or(Ok(false), EtcdDir::restores_etcd_snapshot)?)
    }

    /// A snapshot that etcd has served doesn't show whether its cluster was mixed.
    pub(super) fn undecided_takeover(self) -> Result<Option<TakeoverState>, Error> {
        let is_from_etcd = self.restores_etcd_snapshot()?;
        let release = self.etcd_dir().and_then(|dir| dir.release);
        let release = release.filter(|release| is_from_etcd && *release >= Release::V3_5);
        let etcd_version = release.and_then(|release| EtcdVersion::parse(&release.version()));
        Ok(etcd_version.map(|etcd_version| TakeoverState { etcd_version, finalized: None }))
    }

    /// Returns the state with which the member enters a mixed cluster, if a peer uses rafthttp.
    pub(super) fn takeover(self, protocols: &PeerProtocols) -> Result<Option<TakeoverState>, Error> {
        match self {
            Self::Etcd(dir) => takeover_of_import(dir, protocols),
            // It has no etcd to go back to, so a member that was left behind must not stop it.
            Self::Native { .. } if protocols.native_urls().next().is_some() => Ok(None),
            Self::Native { has_policy: true } if !protocols.is_empty() => Err(Error::RestoredPolicy),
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
