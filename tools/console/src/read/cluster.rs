//! The cluster client that all pages share.

use std::cell::RefCell;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use quorate_client::key_range::KeyRange;
use quorate_client::{Call, Client, Error};
use quorate_proto::etcdserverpb::{RangeRequest, RangeResponse};
use quorate_proto::mvccpb::KeyValue;
use tokio::time::Instant;

use super::Listing;

/// Time after which listing stops and returns a partial page.
const LIST_TIME_BUDGET: Duration = Duration::from_millis(1500);

/// A client that several pages can use at the same time.
#[derive(Clone)]
pub(crate) struct Cluster {
    /// Each RPC uses a clone, which shares the connection and auth token of the previous RPC.
    client: Rc<RefCell<Client>>,
}

impl Cluster {
    pub(crate) fn new(client: Client) -> Self {
        Self { client: Rc::new(RefCell::new(client)) }
    }

    /// Returns a client for a stream, or for other endpoints.
    pub(crate) fn client(&self) -> Client {
        self.client.borrow().clone()
    }

    /// Sends an RPC with the deadline from `--command-timeout`.
    pub(crate) async fn call<C: Call>(&self, request: C) -> Result<C::Response, Error> {
        let deadline = self.client.borrow().deadline();
        self.call_until(request, deadline).await
    }

    /// Sends an RPC. If it times out, later RPCs fail over to the next endpoint.
    pub(super) async fn call_until<C: Call>(&self, request: C, deadline: Instant) -> Result<C::Response, Error> {
        let mut client = self.client();
        let response = client.call_until(request, deadline).await;
        match &response {
            Ok(_) => {}
            Err(Error::Deadline(_)) => client.next_endpoint(),
            Err(_) => return response,
        }
        *self.client.borrow_mut() = client;
        response
    }

    /// Reads a page of the keys with a prefix, from the key `start` on.
    pub(crate) async fn list(&self, prefix: Bytes, start: Bytes) -> Result<Listing, Error> {
        let started = Instant::now();
        let mut listing = Listing::new(prefix, start);
        while let Some(request) = listing.next_request() {
            if started.elapsed() > LIST_TIME_BUDGET && listing.children.len() > 1 {
                listing.finish();
                break;
            }
            listing.on_response(self.call(request).await?);
        }
        Ok(listing)
    }

    /// Reads a key at a revision, or the current one if that is 0. Also returns the current revision.
    pub(crate) async fn get(&self, key: &Bytes, revision: i64) -> Result<(Option<KeyValue>, i64), Error> {
        let response = self.call(RangeRequest { key: key.clone(), revision, ..Default::default() }).await?;
        let revision = response.header.map(|header| header.revision).unwrap_or_default();
        Ok((response.kvs.into_iter().next(), revision))
    }

    /// Counts the keys with a prefix, and returns the first of them without their values.
    pub(crate) async fn first_keys(&self, prefix: &Bytes, limit: i64) -> Result<RangeResponse, Error> {
        let KeyRange { key, range_end } = KeyRange::with_prefix(prefix.clone());
        self.call(RangeRequest { key, range_end, limit, keys_only: true, ..Default::default() }).await
    }
}
