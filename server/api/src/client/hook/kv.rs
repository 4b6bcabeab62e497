//! Wraps the KV service in the hook. It serves most requests, so it shares the hook's future and credentials.

use std::sync::Arc;

use quorate_proto::served::etcdserverpb as pb;
use quorate_proto::served::etcdserverpb::kv_server::Kv;
use tonic::{Request, Response, Status};

use super::{Description, Hooked, Messages, PendingCall};
use crate::client::auth::Credentials;
use crate::client::kv::{self, large};
use crate::status;

/// Memory of a key-value pair in the JSON gateway, apart from its base64 text.
const JSON_PAIR_BYTES: usize = 1 << 10;

/// Runs a unary RPC, and evaluates to its response and its permit. An async function would store its arguments twice.
macro_rules! unary {
    ($hooked:ident.$method:ident($request:ident), $rpc:literal $(, $check:expr)?) => {{
        let (credentials, request) = Credentials::split($request);
        let path = concat!("/etcdserverpb.KV/", $rpc);
        let mut call = PendingCall::start(&$hooked.member, credentials, Description::new(path, &request));
        call.admit().await?;
        call.may_be_slow = true;
        let result = $hooked.service.$method(&call.credentials, request).await$(.and_then($check))?;
        call.observe(result.as_ref());
        (result?, call.permit.take().map(Arc::new))
    }};
}

impl Hooked<kv::Service> {
    /// Refuses a read whose JSON wouldn't fit into memory. The gateway buffers all of it for a slow client.
    fn check_memory<R: large::KvResponse>(&self, response: R, is_json: bool) -> Result<R, Status> {
        if is_json {
            let bytes = response.pair_bytes() / 3 * 4 + response.pairs() * JSON_PAIR_BYTES;
            self.member.store().check_read_memory(bytes).map_err(status::store)?;
        }
        Ok(response)
    }
}

#[tonic::async_trait]
impl Kv for Hooked<kv::Service> {
    type RangeStreamStream = Messages<pb::RangeStreamResponse>;

    async fn range(&self, request: Request<pb::RangeRequest>) -> Result<Response<pb::RangeResponse>, Status> {
        let is_json = request.extensions().get::<large::InProcess>().is_some();
        let (response, permit) = unary!(self.range(request), "Range", |response| self.check_memory(response, is_json));
        large::respond(response, permit).await
    }

    async fn put(&self, request: Request<pb::PutRequest>) -> Result<Response<pb::PutResponse>, Status> {
        let (response, permit) = unary!(self.put(request), "Put");
        large::respond(response, permit).await
    }

    async fn delete_range(
        &self,
        request: Request<pb::DeleteRangeRequest>,
    ) -> Result<Response<pb::DeleteRangeResponse>, Status> {
        let (response, permit) = unary!(self.delete_range(request), "DeleteRange");
        large::respond(response, permit).await
    }

    async fn txn(&self, request: Request<pb::TxnRequest>) -> Result<Response<pb::TxnResponse>, Status> {
        // A write has taken effect, so it must not be reported as refused.
        let is_json =
            request.extensions().get::<large::InProcess>().is_some() && kv::check::is_read_only(request.get_ref());
        let (response, permit) = unary!(self.txn(request), "Txn", |response| self.check_memory(response, is_json));
        large::respond(response, permit).await
    }

    async fn compact(
        &self,
        request: Request<pb::CompactionRequest>,
    ) -> Result<Response<pb::CompactionResponse>, Status> {
        let (response, _) = unary!(self.compact(request), "Compact");
        Ok(Response::new(response))
    }

    async fn range_stream(
        &self,
        request: Request<pb::RangeRequest>,
    ) -> Result<Response<Self::RangeStreamStream>, Status> {
        let (credentials, request) = Credentials::split(request);
        let description = Description::new("/etcdserverpb.KV/RangeStream", &request);
        let mut call = PendingCall::start(&self.member, credentials, description);
        call.admit().await?;
        let chunks = self.service.range_stream(&call.credentials, request).await;
        let chunks = chunks.inspect_err(|status| call.fail(status))?;
        Ok(Response::new(call.observe_stream(chunks)))
    }
}
