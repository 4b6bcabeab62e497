//! Writes the store as the database of one etcd release.

use quorate_store::{Bucket, Store};

use super::target::Target;
use crate::etcd::database::{CLUSTER_VERSION, DatabaseWriter, STORAGE_VERSION, member_rows};
use crate::etcd::{Cluster, Release};
use crate::{Error, Layout, MixedState};

/// Writes the database durably. Returns `cluster` with the store's removed members added.
pub fn write(
    store: &Store,
    mut cluster: Cluster,
    mixed: &MixedState,
    target: Target,
    layout: &Layout,
    progress: &mut dyn FnMut(u64),
) -> Result<Cluster, Error> {
    let path = &layout.partial_database();
    let failed = Error::database(path);
    let (mut database, mut bytes) = (DatabaseWriter::create(layout.files().create(path)?).map_err(&failed)?, 0);
    let mut put = |bucket: Bucket, key: &[u8], value: &[u8]| {
        bytes += (key.len() + value.len()) as u64;
        progress(bytes);
        database.put(bucket, key, value).map_err(&failed)
    };
    let version = target.cluster_version.version();
    // A bucket's rows must come together, and the store may lack the version.
    let mut cluster_rows = vec![(CLUSTER_VERSION.to_vec(), version.as_bytes().to_vec())];
    let exported = store.export(
        |_| member_rows(&cluster, mixed),
        |bucket, key, value| match (bucket, key) {
            (Bucket::Cluster, CLUSTER_VERSION) => Ok(()),
            // The other rows are the policy and a downgrade in progress. They end if all members are converted.
            (Bucket::Cluster, _) if !target.is_mixed => Ok(()),
            (Bucket::Cluster, _) => {
                cluster_rows.push((key.to_vec(), value.to_vec()));
                Ok(())
            }
            (Bucket::Meta, STORAGE_VERSION) if target.cluster_version < Release::V3_6 => Ok(()),
            (Bucket::Meta, STORAGE_VERSION) => put(bucket, key, version.as_bytes()),
            _ => put(bucket, key, value),
        },
    )?;
    cluster_rows.iter().try_for_each(|(key, value)| put(Bucket::Cluster, key, value))?;
    database.finish().map_err(failed)?.file.sync_all().map_err(Error::file(path))?;
    cluster.removed.extend(exported.removed);
    Ok(cluster)
}
