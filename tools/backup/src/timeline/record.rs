//! Reads a cluster's record of its own timeline from a snapshot.

use prost::Message;
use quorate_format::bbolt::Reader;
use quorate_proto::timeline::Timeline;
use quorate_restore::database::all_rows;

/// The bucket of a snapshot that has the record.
pub const BUCKET: &str = "cluster";

pub fn from_snapshot(snapshot: &Reader) -> Result<Option<Timeline>, quorate_restore::Error> {
    Ok(all_rows(snapshot, BUCKET)?.get(Timeline::KEY).and_then(|row| Timeline::decode(&row[..]).ok()))
}

/// Like [`from_snapshot`], for a member that reports no timeline. Its recorder knows only the cluster ID, so a nonce
/// that was left by an earlier Quorate member must not count.
pub fn from_etcd_snapshot(snapshot: &Reader) -> Result<Option<Timeline>, quorate_restore::Error> {
    Ok(from_snapshot(snapshot)?.filter(|record| record.nonce == 0))
}
