//! Renders pages, as pure functions from data to HTML. [`layout`] wraps each page in the shared layout.

pub(crate) mod access;
pub(crate) mod action;
mod chart;
mod components;
pub(crate) mod edit;
pub(crate) mod insight;
pub(crate) mod key;
pub(crate) mod keys;
pub(crate) mod layout;
pub(crate) mod leases;
pub(crate) mod locks;
pub(crate) mod overview;
mod problems;
mod takeover;
pub(crate) mod transfer;
pub(crate) mod watch;
