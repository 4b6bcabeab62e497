//! Runs the benchmarks of docs/reference/benchmarks.md, and generates its figures.
//!
//! [`mod@run`] measures each of the [`entries`] that the [`store`] lacks for this [`identity`]. Then [`pages`] fills
//! the generated [`regions`] of the manual.

mod entries;
mod identity;
mod pages;
mod regions;
mod run;
mod store;

pub use run::{Arguments, run};
