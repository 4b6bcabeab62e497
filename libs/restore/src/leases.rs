//! Writes the `lease` bucket: the snapshot's leases, plus the leases of writes replayed for point-in-time recovery.

use std::collections::BTreeMap;

use prost::Message;
use quorate_format::bbolt::Reader;
use quorate_proto::leasepb::Lease;

use crate::Error;
use crate::database::Rows;

/// Maximum number of leases in the replayed changes, at about 40 bytes of memory each. Applications that take a lock
/// per task can grant a million a day.
const LEASES_MAX: usize = 5_000_000;

const BUCKET: &str = "lease";

/// Leases that the replayed changes refer to, keyed by big-endian lease ID as in the bucket.
///
/// Expiry and revocation aren't recorded. An expired or revoked lease is restored without keys, and then expires.
#[derive(Default)]
pub(crate) struct Leases(BTreeMap<[u8; 8], Ttl>);

#[derive(Clone, Copy, PartialEq, Eq)]
enum Ttl {
    Granted(i64),
    /// Used only if neither the snapshot nor the changes have the granted TTL.
    Assumed(i64),
}

impl Leases {
    pub(crate) fn add(&mut self, id: i64, ttl_s: i64) -> Result<(), Error> {
        if self.0.len() >= LEASES_MAX {
            return Err(Error::TooManyLeases(LEASES_MAX));
        }
        self.0.insert(id.to_be_bytes(), Ttl::Granted(ttl_s));
        Ok(())
    }

    pub(crate) fn add_lost(&mut self, id: i64, ttl_s: i64) -> Result<(), Error> {
        if self.0.len() >= LEASES_MAX {
            return Err(Error::TooManyLeases(LEASES_MAX));
        }
        self.0.entry(id.to_be_bytes()).or_insert(Ttl::Assumed(ttl_s));
        Ok(())
    }

    /// Writes the bucket. `remaining_ttl_s`, if given, becomes the remaining TTL of every lease with a shorter TTL.
    ///
    /// The snapshot's checkpoints are dropped. By default, etcd would renew such a lease only by its remaining TTL.
    pub(crate) fn write(
        mut self,
        snapshot: &Reader,
        to: &mut dyn Rows,
        remaining_ttl_s: Option<i64>,
    ) -> Result<(), Error> {
        let from = snapshot.bucket(BUCKET.as_bytes())?;
        if from.is_none() && self.0.is_empty() {
            return Ok(());
        }
        to.start_bucket(BUCKET)?;
        let mut put = |id: &[u8], mut lease: Lease| {
            lease.remaining_ttl = remaining_ttl_s.filter(|remaining_s| *remaining_s > lease.ttl).unwrap_or_default();
            to.put(BUCKET, id, &lease.encode_to_vec())
        };
        let mut rows = from.as_ref().map(|bucket| bucket.rows());
        while let Some(row) = rows.as_mut().map_or(Ok(None), |rows| rows.next())? {
            let id = <[u8; 8]>::try_from(row.key.as_ref()).map_err(|_| Error::Lease(0))?;
            let lease = Lease::decode(row.value).map_err(|_| Error::Lease(i64::from_be_bytes(id)))?;
            while let Some(added) = self.0.first_entry().filter(|added| *added.key() < id) {
                let (id, ttl) = added.remove_entry();
                put(&id, granted(id, ttl))?;
            }
            // If the replayed writes have a different TTL for this lease than the snapshot, use theirs: the lease ID
            // was granted again after the snapshot.
            let lease = match self.0.remove(&id) {
                Some(Ttl::Granted(ttl_s)) if ttl_s != lease.ttl => granted(id, Ttl::Granted(ttl_s)),
                _ => lease,
            };
            put(&id, lease)?;
        }
        for (id, ttl) in self.0 {
            put(&id, granted(id, ttl))?;
        }
        Ok(())
    }
}

fn granted(id: [u8; 8], ttl: Ttl) -> Lease {
    let (Ttl::Granted(ttl) | Ttl::Assumed(ttl)) = ttl;
    Lease { id: i64::from_be_bytes(id), ttl, remaining_ttl: 0 }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lease_limit_allows_600_000_leases() {
        let mut leases = Leases::default();
        for id in 0..600_000 {
            leases.add(id, 60).unwrap();
        }
    }
}
