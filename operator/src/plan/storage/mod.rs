//! Plans changes to PVCs, PVs and the members' databases.
//!
//! - [`volume`]: expands PVCs. [`offline_expansion`]: stops members for volumes that expand only when detached.
//! - [`replacement`]: moves members to another StorageClass or to smaller volumes.
//! - [`deleted_pvc`]: PVCs that were deleted while in use. [`pv`]: PV retention.
//! - [`quota`]: raises the backend quota. [`defrag`]: defragmentation and NOSPACE alarms.
//! - [`history`]: compaction, which comes before growth and defragmentation.

pub mod defrag;
pub mod deleted_pvc;
pub mod history;
pub mod offline_expansion;
pub mod pv;
pub mod quota;
pub mod replacement;
pub mod volume;
