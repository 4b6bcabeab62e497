//! Builds the programs and images of others that the e2e tests need, and keeps them in the cache.

pub(crate) mod azurite;
pub(crate) mod clients;
pub(crate) mod debian;
pub(crate) mod earlier;
pub(crate) mod images;
pub(crate) mod mixin;
pub(crate) mod schemathesis;
pub(crate) mod tools;
