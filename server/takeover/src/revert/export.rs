//! Writes the store as the database of one etcd release.

use std::collections::BTreeSet;
use std::io::{BufWriter, Write};
use std::path::Path;

use quorate_format::bbolt::RowWriter;
use quorate_store::{Bucket, MemberRows, Store};
use serde_json::json;

use crate::etcd::database::{CLUSTER_VERSION, STORAGE_VERSION};
use crate::etcd::{Cluster, Release};
use crate::{Error, files};

/// Writes the database durably. Returns `cluster` with the store's removed members added.
pub fn write(
    store: &Store,
    mut cluster: Cluster,
    target: Release,
    path: &Path,
    progress: &mut dyn FnMut(u64),
) -> Result<Cluster, Error> {
    let failed = Error::database(path);
    let mut rows = RowWriter::create(BufWriter::new(files::create(path)?)).map_err(&failed)?;
    let (mut empty, mut bytes) = (BTreeSet::from(Bucket::ALL), 0);
    let mut put = |bucket: Bucket, key: &[u8], value: &[u8]| {
        empty.remove(&bucket);
        bytes += (key.len() + value.len()) as u64;
        progress(bytes);
        rows.put(bucket.name(), key, value).map_err(&failed)
    };
    let version = target.version();
    put(Bucket::Cluster, CLUSTER_VERSION, version.as_bytes())?;
    let exported = store.export(
        |_| member_rows(&cluster),
        |bucket, key, value| match (bucket, key) {
            // Besides the version, it can only have a downgrade in progress, which ends here.
            (Bucket::Cluster, _) => Ok(()),
            (Bucket::Meta, STORAGE_VERSION) if target < Release::V3_6 => Ok(()),
            (Bucket::Meta, STORAGE_VERSION) => put(bucket, key, version.as_bytes()),
            _ => put(bucket, key, value),
        },
    )?;
    empty.iter().try_for_each(|bucket| rows.begin(bucket.name())).map_err(&failed)?;
    let (mut file, _) = rows.finish().map_err(&failed)?;
    file.flush().and_then(|()| file.get_ref().sync_all()).map_err(Error::file(path))?;
    cluster.removed.extend(exported.removed);
    Ok(cluster)
}

fn member_rows(cluster: &Cluster) -> MemberRows {
    let state = cluster.conf_state();
    let conf_state = json!({"voters": state.voters, "learners": state.learners, "auto_leave": false});
    let members = cluster.rows().into_iter().filter(|(bucket, ..)| *bucket == Bucket::Members);
    MemberRows {
        members: members.map(|(_, key, value)| (key, value)).collect(),
        conf_state: Some(conf_state.to_string().into()),
    }
}
