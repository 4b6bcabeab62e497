//! Writes to the cluster. They never overwrite a change that the user hasn't seen.
//!
//! - [`key`]: writes and deletes single keys. [`prefix`]: deletes many of them. [`restore`]: brings them back.
//! - [`action`]: previews and executes the actions that need a confirmation.
//! - [`transfer`]: exports and imports keys.

pub(crate) mod action;
pub(crate) mod key;
mod prefix;
mod restore;
pub(crate) mod transfer;
