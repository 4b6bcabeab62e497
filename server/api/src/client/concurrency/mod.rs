//! Locks and elections, compatible with etcd's client package `concurrency`. Each contender for a name has a key under
//! this name, with a lease. The contender with the oldest key has won.
//!
//! - [`lock`] and [`election`] are the gRPC services.
//! - [`contender`] puts a key into the queue, and waits until it has won.
//! - [`observe`] streams the leaders of an election.
//! - [`request`] builds the requests to the store, and [`local_client`] sends them with the credentials of the original
//!   caller.

mod contender;
mod election;
mod local_client;
mod lock;
mod observe;
mod request;

pub use election::Service as ElectionService;
pub use local_client::CoreServices;
pub use lock::Service as LockService;
