//! Measures how clients are affected while disks, machines or networks of a cluster fail, or while its members are far
//! apart.
//!
//! [`scenarios`] lists the [`faults`] that happen under [`load`]. [`distance`] varies the round trip between members
//! instead.

mod distance;
mod faults;
mod load;
mod measure;
mod scenarios;

pub use measure::{Arguments, measure};
