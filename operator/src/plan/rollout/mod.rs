//! Rolling updates.
//!
//! - [`rolling_update`]: restarts members after a spec change. [`version`]: which image they may run.
//! - [`update`]: rolls out new operator defaults, within a maintenance [`window`] and after a [`canary`] cluster.
//! - [`takeover`]: moves a cluster from etcd's image to Quorate's and back.

pub mod canary;
pub mod rolling_update;
pub mod takeover;
pub mod update;
pub mod version;
pub mod window;
