//! Restarts members after a change of the resource or of the operator.

pub mod roll;
pub mod turn;
pub mod update;
pub mod version;
pub mod window;
