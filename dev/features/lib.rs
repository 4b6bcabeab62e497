//! An empty crate that depends on the workspace's third-party crates. It is internal to the tests.
//!
//! Cargo enables only the features that the selected packages need, so each `cargo test -p CRATE` would compile most
//! dependencies again. With this crate as a dev-dependency, it uses those of `cargo build` and `make test`.
//! `make verify` checks that.
