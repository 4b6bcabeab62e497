//! Caches the Secrets with certificates. They are read by name and not watched.

use std::collections::{HashMap, HashSet};
use std::time::{Duration, Instant};

use k8s_openapi::api::core::v1::Secret;
use kube::api::Api;
use kube::{Client, ResourceExt};
use parking_lot::Mutex;

use super::named;
use crate::certificates::wanted::{self, Kind};
use crate::crd::EtcdCluster;
use crate::desired::name;

/// Bounds how long a user's change to a Secret goes unnoticed.
const AGE: Duration = Duration::from_secs(300);

struct Kept {
    read: Instant,
    /// Names of the Secrets that were read.
    names: Vec<String>,
    secrets: Vec<Secret>,
}

/// Cached Secrets by the uid of their cluster.
#[derive(Default)]
pub struct Secrets {
    kept: Mutex<HashMap<String, Kept>>,
}

impl Secrets {
    /// Returns the Secrets of a cluster, at most [`AGE`] old. Reads them again if `afresh` is true.
    pub async fn of(&self, client: &Client, cluster: &EtcdCluster, afresh: bool) -> kube::Result<Vec<Secret>> {
        let (uid, names) = (cluster.uid().unwrap_or_default(), names(cluster));
        if let Some(kept) = self.kept.lock().get(&uid)
            && !afresh
            && kept.read.elapsed() < AGE
            && kept.names == names
        {
            return Ok(kept.secrets.clone());
        }
        let api: Api<Secret> = Api::namespaced(client.clone(), &cluster.namespace().unwrap_or_default());
        let mut secrets = Vec::new();
        for name in &names {
            secrets.extend(named::get(&api, name).await?);
        }
        self.kept.lock().insert(uid, Kept { read: Instant::now(), names, secrets: secrets.clone() });
        Ok(secrets)
    }

    /// Replaces the cached Secrets after the operator has written some. This doesn't reset their age, so that changes by users are still
    /// noticed in time.
    pub fn store(&self, cluster: &EtcdCluster, secrets: Vec<Secret>) {
        if let Some(kept) = self.kept.lock().get_mut(&cluster.uid().unwrap_or_default()) {
            kept.secrets = secrets;
        }
    }

    /// Drops the entries of clusters that aren't in `uids`.
    pub fn retain(&self, uids: &HashSet<String>) {
        self.kept.lock().retain(|uid, _| uids.contains(uid));
    }
}

/// Returns the names of the Secrets that the operator writes, and of those from which it copies certificates.
fn names(cluster: &EtcdCluster) -> Vec<String> {
    let mut names = vec![name::authority_secret(&cluster.name_any())];
    // Include the Secrets even if client or peer TLS is disabled, because members may still be switching.
    for kind in [Kind::Server, Kind::Client, Kind::Peer] {
        names.push(wanted::secret(cluster, kind));
        names.extend(wanted::source(cluster, kind));
    }
    names
}
