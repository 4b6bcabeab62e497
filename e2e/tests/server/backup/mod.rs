//! Tests `quorate-backup`.

pub(crate) mod backups;
pub(crate) mod buckets;
pub(crate) mod clouds;
