//! Renders pages, as pure functions from data to HTML. [`frame`] wraps each page in the shared layout.

pub(crate) mod access;
pub(crate) mod action;
mod chart;
pub(crate) mod edit;
pub(crate) mod frame;
pub(crate) mod key;
pub(crate) mod keys;
pub(crate) mod leases;
pub(crate) mod locks;
pub(crate) mod overview;
mod parts;
mod problems;
pub(crate) mod transfer;
pub(crate) mod watch;
