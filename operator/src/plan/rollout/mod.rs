//! Rolling updates.
//!
//! - [`rolling_update`]: restarts members after a spec change. [`version`]: which image they may run.
//! - [`update`]: rolls out new operator defaults, within a maintenance [`window`] and after a [`canary`] cluster.

pub mod canary;
pub mod rolling_update;
pub mod update;
pub mod version;
pub mod window;
