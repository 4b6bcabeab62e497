//! The clients that last granted or renewed leases.

use std::collections::BTreeMap;

use quorate_client::output::top;
use quorate_proto::insight::LeaseHoldersRequest;

use super::Cluster;
use crate::text;

#[derive(Debug, Default)]
pub(crate) struct Holders {
    clients: BTreeMap<i64, String>,
    /// Why some clients are unknown.
    pub remark: Option<String>,
}

impl Holders {
    /// Never fails, because leases and locks are useful without their holders.
    pub(crate) async fn read(cluster: &Cluster, ids: impl IntoIterator<Item = i64>) -> Self {
        let ids = Vec::from_iter(ids);
        if ids.is_empty() {
            return Self::default();
        }
        match cluster.call(LeaseHoldersRequest { ids: ids.clone() }).await {
            Ok(response) => {
                let holders = response.holders.into_iter();
                let clients: BTreeMap<i64, String> =
                    holders.map(|holder| (holder.id, top::client(&holder.client.unwrap_or_default()))).collect();
                let remark = "A client is unknown if you may not see it, or if the member that last renewed its lease \
                              has restarted or doesn't respond.";
                Self { remark: ids.iter().any(|id| !clients.contains_key(id)).then(|| remark.to_owned()), clients }
            }
            Err(error) => {
                Self { remark: Some(format!("The clients are unknown. {}", text::cause(&error))), ..Self::default() }
            }
        }
    }

    /// Returns the name and address of a lease's client.
    pub(crate) fn client(&self, lease: i64) -> &str {
        self.clients.get(&lease).map_or("unknown client", String::as_str)
    }
}
