//! The requests whose responses are awaited at this member.
//!
//! A small request can have a huge response. If every member built it, and again in each replay, one request could
//! exhaust the memory of a whole cluster.

use std::collections::HashSet;

use parking_lot::Mutex;

use crate::Store;

/// Request IDs.
#[derive(Default)]
pub(crate) struct Awaited(Mutex<HashSet<u64>>);

impl Awaited {
    pub(super) fn contains(&self, request_id: u64) -> bool {
        self.0.lock().contains(&request_id)
    }
}

/// Marks a request as awaited until it is dropped.
#[must_use]
pub struct AwaitGuard<'a> {
    awaited: &'a Awaited,
    request_id: u64,
}

impl Drop for AwaitGuard<'_> {
    fn drop(&mut self) {
        self.awaited.0.lock().remove(&self.request_id);
    }
}

impl Store {
    /// Makes the writer build the response to a request. Call it before proposing the request. Other requests that
    /// succeed get [`Response::Empty`](super::Response::Empty).
    pub fn await_response(&self, request_id: u64) -> AwaitGuard<'_> {
        let awaited = &self.shared.awaited;
        awaited.0.lock().insert(request_id);
        AwaitGuard { awaited, request_id }
    }
}
