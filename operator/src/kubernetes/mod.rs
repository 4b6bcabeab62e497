//! Access to the Kubernetes API, for all other modules.

pub mod api_client;
pub mod api_error;
pub mod apply;
pub mod unwatched;
