//! Changes of the cluster. They never overwrite a change that the user hasn't seen.
//!
//! - [`key`]: writes and deletes single keys. [`prefix`]: deletes many of them.
//! - [`action`]: plans and takes the actions that need a confirmation.
//! - [`transfer`]: exports and imports keys.

pub(crate) mod action;
pub(crate) mod key;
mod prefix;
pub(crate) mod transfer;
