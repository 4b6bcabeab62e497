//! Kubernetes for tests, made of its real components.
//!
//! - [`api_server`]: a single kube-apiserver, whose storage is a cluster under test.
//! - [`whole`]: a cluster that runs pods. It has a [`datastore`], a [`control_plane`], and each [`node`] in a [`sandbox`].
//! - [`access`], [`api`]: its credentials, and HTTP calls to it.
//! - [`operated`], [`bucket`], [`openshift`]: add the operator, an S3 store, or OpenShift's rules for pods.

pub mod access;
pub mod api;
pub mod api_server;
pub mod bucket;
pub mod control_plane;
pub mod datastore;
mod dns;
mod inside;
mod network;
pub mod node;
pub mod openshift;
pub mod operated;
pub mod sandbox;
pub mod whole;

pub use api_server::{ApiServer, Watch};
pub use datastore::Datastore;
pub use inside::Inside;
pub use network::Stack;
pub use node::image::Image;
pub use operated::Operated;
pub use whole::Kubernetes;
