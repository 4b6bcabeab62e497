//! Measures how clients are affected while disks, machines or networks of a cluster fail, or while its members are far apart.
//!
//! [`rows`] lists the [`faults`] that happen under [`load`]. [`distance`] varies the round trip between members instead.

mod distance;
mod distance_table;
mod faults;
mod load;
mod measure;
mod rows;
mod table;

pub use measure::{Arguments, measure};
