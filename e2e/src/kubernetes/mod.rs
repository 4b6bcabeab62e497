//! Kubernetes for tests, made of its real components.
//!
//! - [`api_server`]: a single kube-apiserver, whose storage is a cluster under test.
//! - [`whole`]: a complete Kubernetes that runs pods. Its modules, in the order in which they are used:
//!   - [`sandbox`]: Linux namespaces, and commands that run in them. [`network`]: addresses of IPv4 and IPv6, and names.
//!   - [`datastore`]: the etcd for its objects. [`access`]: certificates, tokens and kubeconfigs.
//!   - [`control_plane`]: API server, controllers and scheduler. [`api`]: plain HTTP calls to the API server.
//!   - [`node`]: containerd, kubelet and kube-proxy, configured by [`settings`]. [`image`]: images for pods.
//!     [`image_cache`]: images that containerd has imported.
//!   - [`inside`]: code of a test that runs in the control plane's network.
//!   - [`dns`]: the name server. [`volumes`]: a provisioner of volumes.
//! - [`openshift`]: rules of another platform for the pods of a complete Kubernetes.
//! - [`operated`]: a complete Kubernetes with the operator.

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
