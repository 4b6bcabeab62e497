//! Compatibility tests: compares Quorate's binaries with upstream etcd's, and runs applications written for etcd
//! against Quorate.
#![allow(clippy::unwrap_used, clippy::panic, reason = "a failed unwrap in a test is its report")]

mod auth_table;
mod bad_input;
mod clients;
mod coredns;
mod gateway;
mod gateway_tables;
mod kube_apiserver;
mod log_lines;
mod metrics;
mod openapi;
mod rules;
mod surface;
mod tools;
