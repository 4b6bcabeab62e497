//! Tests the operator on a real Kubernetes cluster. Needs root.
#![allow(clippy::unwrap_used, clippy::panic, reason = "a failed unwrap in a test is its report")]

mod alerts;
mod auth;
mod control_plane;
mod controller;
mod data;
mod faults;
mod install;
mod isolation;
mod lifecycle;
mod manifests;
mod namespaced;
mod node;
mod rejections;
mod scenarios;
mod spanning;
mod support;
mod tenants;
mod tls;
mod users;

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
