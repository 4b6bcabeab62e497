//! Pages as pure functions from data to HTML, one subject a file. [`frame`] surrounds each of them with the navigation.

pub(super) mod access;
pub(super) mod action;
mod chart;
pub(super) mod edit;
pub(super) mod frame;
pub(super) mod key;
pub(super) mod keys;
pub(super) mod leases;
pub(super) mod locks;
pub(super) mod overview;
mod parts;
mod problems;
pub(super) mod transfer;
pub(super) mod watch;
