//! Decides for which etcd release a member is converted.

use quorate_member::takeover::TakeoverState;
use quorate_store::Store;
use quorate_store::auth::name;

use crate::Error;
use crate::etcd::Release;

#[derive(Clone, Copy)]
pub struct Target {
    /// The release that will run.
    pub release: Release,
    /// The version in the new files.
    pub cluster_version: Release,
    /// Whether the member stays in a running cluster, whose replicated state it must keep.
    pub is_mixed: bool,
}

impl Target {
    pub fn choose(requested: Option<Release>, takeover: Option<TakeoverState>, store: &Store) -> Result<Self, Error> {
        match takeover {
            Some(TakeoverState { etcd_version, finalized: None }) => {
                let agreed = store.cluster_version().and_then(|version| Release::parse(&version));
                let cluster_version = agreed.unwrap_or(Release::V3_0);
                // Unapplied entries may raise the cluster version, but not beyond the one that this member reports.
                let running = cluster_version.max(etcd_version.release());
                let release = requested.unwrap_or(running);
                let is_downgrade = release == cluster_version && store.downgrade().is_some();
                if release != running && !is_downgrade {
                    return Err(Error::OtherRelease(running));
                }
                Ok(Self { release, cluster_version, is_mixed: true })
            }
            Some(TakeoverState { finalized: Some(entry), .. }) if store.applied().index < entry.index => {
                Err(Error::Finalizing)
            }
            _ => {
                let release = requested.ok_or(Error::NoTarget)?;
                Ok(Self { release, cluster_version: release, is_mixed: false })
            }
        }
    }

    /// Fails if the release can't decode the store's users.
    pub fn check_users(self, store: &Store) -> Result<(), Error> {
        let auth = store.auth();
        let mut granted = auth.users().filter_map(|user| auth.user(user)).flat_map(|user| &user.roles);
        match granted.find(|role| str::from_utf8(&name::unescape(role)).is_err()) {
            Some(role) if self.release >= Release::V3_7 => {
                Err(Error::RoleName(name::unescape(role).escape_ascii().to_string()))
            }
            _ => Ok(()),
        }
    }
}
