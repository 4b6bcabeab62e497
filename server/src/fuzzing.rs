//! Exports for the crate `fuzz`, which tests parsers of untrusted data. Other crates must not use them.

pub use quorate_api::client::auth::jwt::Jwt;
pub use quorate_api::client::kv::check::{is_read_only, txn as check_txn};
pub use quorate_api::gateway::headers::{marked, metadata, timeout};
pub use quorate_api::gateway::json::{Written, read as read_message};
pub use quorate_api::gateway::objects::Objects;
pub use quorate_api::gateway::web_socket::{is_asked_for as is_web_socket, token as web_socket_token};

/// Conversions between messages of peers and raft's own types, in both directions.
pub mod peer {
    pub use quorate_consensus::transport::wire::*;
}
