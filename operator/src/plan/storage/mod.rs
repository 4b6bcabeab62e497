//! Plans changes to PVCs, PVs and the members' databases.
//!
//! - [`volume`]: expands PVCs. [`detach`]: stops members for volumes that expand only when detached.
//! - [`claim`]: PVCs that were deleted while in use. [`disk`]: PV retention.
//! - [`quota`]: raises the backend quota. [`space`]: defragmentation and NOSPACE alarms.

pub mod claim;
pub mod detach;
pub mod disk;
pub mod quota;
pub mod space;
pub mod volume;
