//! Measures how clients are affected while disks, machines or networks of a cluster fail, or while its members are far apart.
//!
//! - [`rows`]: list of the faults.
//! - [`faults`]: code that causes each fault.
//! - [`load`]: clients, and figures about their writes.
//! - [`table`]: comparison of both servers.
//! - [`distance`], [`distance_table`]: the same for round trips between members.
//! - [`mod@measure`]: runs a fault on a new cluster for each row, round and server.

mod distance;
mod distance_table;
mod faults;
mod load;
mod measure;
mod rows;
mod table;

pub use measure::{Arguments, measure};
