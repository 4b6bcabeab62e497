//! Builds the tools and images that tests and checks need, and keeps them in the cache.

pub(crate) mod azurite;
pub(crate) mod cargo_tool;
pub(crate) mod clients;
mod conda;
pub(crate) mod debian;
pub(crate) mod images;
pub(crate) mod mixin;
pub(crate) mod previous;
pub(crate) mod python;
pub(crate) mod tools;
