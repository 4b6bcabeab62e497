//! Compares our programs with upstream's, and runs programs for upstream's server on ours.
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
