//! Restarts members.
//!
//! - [`roll`]: after a change of the resource. [`version`]: the image that members may run.
//! - [`update`]: after a change of the operator, in a maintenance [`window`], and when it is the cluster's [`turn`].

pub mod roll;
pub mod turn;
pub mod update;
pub mod version;
pub mod window;
