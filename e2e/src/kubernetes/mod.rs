//! Kubernetes for tests, made of its real components.
//!
//! - [`api_server`]: a single kube-apiserver, whose storage is a cluster under test.
//! - [`full_cluster`]: a cluster that runs pods. It has a [`datastore`], a [`control_plane`], and each [`node`] in a [`sandbox`].
//! - [`credentials`], [`api`]: its credentials, and HTTP calls to it.
//! - [`operator_env`], [`bucket`], [`openshift`]: add the operator, an S3 store, or OpenShift's rules for pods.
//! - [`kubeadm`]: a control plane that kubeadm installs on a node.

pub mod api;
pub mod api_server;
pub mod bucket;
pub mod control_plane;
pub mod credentials;
pub mod datastore;
mod dns;
pub mod full_cluster;
pub mod kubeadm;
mod netns;
mod network;
pub mod node;
pub mod openshift;
pub mod operator_env;
pub mod sandbox;
pub mod stateful_set;

pub use api_server::{ApiServer, Watch};
pub use datastore::Datastore;
pub use full_cluster::Kubernetes;
pub use netns::NetnsRuntime;
pub use network::IpStack;
pub use node::image::Image;
pub use operator_env::OperatorEnv;
