//! Tests how the members of a new cluster find each other.

pub(crate) mod discovery;
pub(crate) mod discovery_url;
pub(crate) mod dns;
pub(crate) mod statefulset;
