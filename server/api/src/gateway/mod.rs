//! The JSON gateway: serves the client API as `POST /v3/…`, for clients that support only HTTP and JSON.
//!
//! - [`service`] receives a request, and finds its method in [`route`], a table built from the protobuf descriptors.
//! - [`objects`] splits the body into JSON objects. [`strict`] checks them, and [`json`] converts them to messages.
//! - [`call`] passes the messages to the gRPC services in this process, so that limits, checks and metrics are the
//!   same. [`codec`] encodes them.
//! - [`json_body`], [`responses`] and [`headers`] build the response.
//! - [`web_socket`] serves the same calls over a WebSocket, which can stream in both directions.
//! - [`openapi`] and [`schema`] describe the gateway as OpenAPI.
//!
//! Paths, bodies and status codes are those of etcd, whose gateway is grpc-gateway 2.

mod call;
mod codec;
pub mod headers;
pub mod json;
mod json_body;
pub mod objects;
mod openapi;
mod responses;
mod route;
mod schema;
mod service;
mod strict;
pub mod web_socket;

pub use json::Error as JsonError;
pub(crate) use responses::{ErrorFormat, divert_patroni, error_response};
pub use route::{Error, Routes};
pub use service::Gateway;
