//! PVCs, their volumes, and the space in the members' databases.
//!
//! - [`volume`]: expands PVCs. [`detach`]: stops members for volumes that expand only offline.
//! - [`claim`]: PVCs that were deleted while their pods run. [`disk`]: PersistentVolumes that are retained without their PVCs.
//! - [`quota`]: raises the database's quota. [`space`]: databases that are full, or have much free space.

pub mod claim;
pub mod detach;
pub mod disk;
pub mod quota;
pub mod space;
pub mod volume;
