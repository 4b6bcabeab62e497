//! Tests the operator on a real Kubernetes. All tests are in one program, so that three of them can run at any time.
#![allow(clippy::unwrap_used, clippy::panic, reason = "a failed unwrap in a test is its report")]

mod admission;
mod argo_cd;
mod auth;
mod backup;
mod chart;
mod claims;
mod comeback;
mod control_plane;
mod etcdctl;
mod export;
mod extremes;
mod hardship;
mod isolation;
mod life;
mod manifests;
mod manners;
mod migrate;
mod moves;
mod namespace;
mod node;
mod permissions;
mod platforms;
mod plugin;
mod policies;
mod quickstart;
mod refusals;
mod scenarios;
mod spanning;
mod store;
mod tls;
mod updates;
mod upgrade;
mod verdicts;
mod writer;

/// Manifest of a cluster with three members.
const THREE: &str = "
apiVersion: quorate.io/v1alpha1
kind: EtcdCluster
metadata: {name: sample}
spec:
  image: {pullPolicy: Never}
  storage: {size: 1Gi}
";
/// Manifest of a cluster with one member. The test must load the image onto the nodes.
const SINGLE: &str = "
apiVersion: quorate.io/v1alpha1
kind: EtcdCluster
metadata: {name: sample}
spec:
  replicas: 1
  image: {pullPolicy: Never}
  storage: {size: 1Gi}
";
