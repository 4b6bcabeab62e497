//! Caches the Secrets with certificates. They are read by name and not watched.
//! [`versions`] detects changes of other Secrets.

pub mod versions;

use std::collections::{HashMap, HashSet};
use std::time::{Duration, Instant};

use k8s_openapi::api::core::v1::Secret;
use kube::api::Api;
use kube::{Client, ResourceExt};
use parking_lot::Mutex;

use super::named;
use crate::certificates::contents::{self, CertKind};
use crate::crd::v1alpha1::EtcdCluster;
use crate::desired::{auth, name};

/// Bounds how long a user's change to a Secret goes unnoticed.
const CACHE_TTL: Duration = Duration::from_secs(300);

struct CacheEntry {
    read_at: Instant,
    /// Names of the Secrets that were read.
    names: Vec<String>,
    secrets: Vec<Secret>,
}

/// Cached Secrets by the uid of their cluster.
#[derive(Default)]
pub struct SecretCache {
    entries: Mutex<HashMap<String, CacheEntry>>,
}

impl SecretCache {
    /// Returns the Secrets of a cluster, at most [`CACHE_TTL`] old. Reads them again if `bypass_cache` is true.
    pub async fn get(&self, client: &Client, cluster: &EtcdCluster, bypass_cache: bool) -> kube::Result<Vec<Secret>> {
        let (uid, names) = (cluster.uid().unwrap_or_default(), names(cluster));
        if let Some(entry) = self.entries.lock().get(&uid)
            && !bypass_cache
            && entry.read_at.elapsed() < CACHE_TTL
            && entry.names == names
        {
            return Ok(entry.secrets.clone());
        }
        let api: Api<Secret> = Api::namespaced(client.clone(), &cluster.namespace().unwrap_or_default());
        let mut secrets = Vec::new();
        for name in &names {
            secrets.extend(named::get(&api, name).await?);
        }
        self.entries.lock().insert(uid, CacheEntry { read_at: Instant::now(), names, secrets: secrets.clone() });
        Ok(secrets)
    }

    /// Replaces the cached Secrets after the operator has written some. This doesn't reset their age, so that changes
    /// by users are still noticed in time.
    pub fn store(&self, cluster: &EtcdCluster, secrets: Vec<Secret>) {
        if let Some(entry) = self.entries.lock().get_mut(&cluster.uid().unwrap_or_default()) {
            entry.secrets = secrets;
        }
    }

    /// Drops the entries of clusters that aren't in `uids`.
    pub fn retain(&self, uids: &HashSet<String>) {
        self.entries.lock().retain(|uid, _| uids.contains(uid));
    }
}

/// Returns the names of the Secrets that the operator writes, and of those from which it copies certificates.
fn names(cluster: &EtcdCluster) -> Vec<String> {
    let mut names = vec![name::ca_secret(&cluster.name_any()), name::peer_ca_secret(&cluster.name_any())];
    // The password Secrets are cached only for their metadata.
    let passwords = [name::login_secret, name::root_secret].map(|name| name(&cluster.name_any()));
    names.extend(passwords.into_iter().filter(|_| auth::is_managed(cluster)));
    // Include the Secrets even if client or peer TLS is disabled, because members may still be switching.
    for kind in [CertKind::Server, CertKind::Client, CertKind::Peer] {
        names.push(contents::secret(cluster, kind));
        names.extend(contents::source(cluster, kind));
    }
    names
}
