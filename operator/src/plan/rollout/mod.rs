//! Rolling updates.
//!
//! - [`rolling_update`]: restarts members after a spec change. [`version`]: which image they may run.
//! - [`update`]: rolls out new operator defaults, within a maintenance [`window`] and after a [`canary`] cluster.
//! - [`takeover`]: moves a cluster from etcd's image to Quorate's and back.
//! - [`resize`]: changes of CPU and memory without a restart.

pub mod canary;
pub mod resize;
pub mod rolling_update;
pub mod takeover;
pub mod update;
pub mod version;
pub mod window;
