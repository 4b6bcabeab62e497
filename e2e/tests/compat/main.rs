//! Compatibility tests: compares Quorate's binaries with upstream etcd's, and runs applications written for etcd
//! against Quorate.
#![allow(clippy::unwrap_used, clippy::panic, reason = "a failed unwrap in a test is its report")]

mod alerts;
mod bad_input;
mod clients;
mod coredns;
mod gateway;
mod gateway_requests;
mod kube_apiserver;
mod log_lines;
mod metrics;
mod openapi;
mod operations;
mod rbac;
mod surface;
mod tools;
mod traffic_metrics;
mod watch;
