//! Creates the output of `status`; pure. [`contents`] builds a report from the observed objects. [`text`] prints it for people, and serde
//! writes JSON for programs. [`certificate`] reads Secrets, [`backups`] sums up the backups, and [`amount`] formats
//! durations and sizes.

pub mod amount;
pub mod backups;
pub mod certificate;
pub mod contents;
pub mod text;

pub use contents::{Report, report};

#[cfg(test)]
mod report_test;
