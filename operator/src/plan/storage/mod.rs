//! PVCs, their volumes, and the space in the members' databases.

pub mod claim;
pub mod detach;
pub mod disk;
pub mod quota;
pub mod space;
pub mod volume;
