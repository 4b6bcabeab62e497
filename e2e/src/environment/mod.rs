//! Networks, disks, resource limits and root directories that a test controls.

pub mod cgroup;
pub mod chroot;
pub mod debian;
pub mod disk;
pub mod dns;
pub mod link;
pub mod machines;
pub(crate) mod namespace;
pub mod network;
pub mod volume;
