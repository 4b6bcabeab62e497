//! Rolling updates.
//!
//! - [`roll`]: restarts members after a spec change. [`version`]: which image they may run.
//! - [`update`]: rolls out new operator defaults, within a maintenance [`window`] and after a [`turn`] cluster.

pub mod roll;
pub mod turn;
pub mod update;
pub mod version;
pub mod window;
