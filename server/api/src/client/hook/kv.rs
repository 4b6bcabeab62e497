//! Wraps the KV service in the hook. It serves most requests, so it shares the hook's future and credentials.

use futures::stream;
use quorate_proto::served::etcdserverpb as pb;
use quorate_proto::served::etcdserverpb::kv_server::Kv;
use tonic::{Request, Response, Status};

use super::response::Summarize;
use super::{Description, Hooked, PendingCall};
use crate::client::auth::Credentials;
use crate::client::kv;
use crate::client::kv::large::{self, Recipient, Reply};

/// Binds the admitted call, and rebinds the request to its message. An async function would store its arguments twice.
macro_rules! admit {
    ($hooked:ident, $request:ident, $rpc:literal => $call:ident) => {
        let (credentials, $request) = Credentials::split($request);
        let path = concat!("/etcdserverpb.KV/", $rpc);
        let mut $call = PendingCall::start(&$hooked.member, credentials, Description::new(path, &$request));
        $call.admit().await?;
    };
}

/// Runs a unary RPC whose response may be large.
macro_rules! unary {
    ($hooked:ident.$method:ident($request:ident), $rpc:literal) => {{
        admit!($hooked, $request, $rpc => call);
        call.may_be_slow = true;
        let result = $hooked.service.$method(&call.credentials, $request).await;
        call.observe_reply(&result);
        call.finish().await?;
        let reply = result?;
        if reply.is_large() {
            Box::pin(large::respond(reply, call.recipient())).await
        } else {
            Ok(reply.into_small_response())
        }
    }};
}

impl PendingCall {
    fn observe_reply(&mut self, result: &Result<Reply<impl Summarize>, Status>) {
        self.observe(result.as_ref().map(|reply| &reply.message));
        if let Ok(reply) = result {
            let outcome = &mut self.request.call.outcome;
            outcome.count += reply.stored_counts().sum::<usize>() as i64;
            outcome.response_bytes += reply.stored_bytes();
        }
    }

    fn recipient(&mut self) -> Recipient {
        Recipient {
            client: self.member.client(&self.credentials),
            memory: self.member.memory().clone(),
            account: self.credentials.remote.account.clone(),
            page_reads: self.member.page_reads().clone(),
            _permit: self.permit.take(),
        }
    }
}

#[tonic::async_trait]
impl Kv for Hooked<kv::Service> {
    type RangeStreamStream = stream::Empty<Result<pb::RangeStreamResponse, Status>>;

    async fn range(&self, request: Request<pb::RangeRequest>) -> Result<Response<pb::RangeResponse>, Status> {
        unary!(self.range(request), "Range")
    }

    async fn put(&self, request: Request<pb::PutRequest>) -> Result<Response<pb::PutResponse>, Status> {
        unary!(self.put(request), "Put")
    }

    async fn delete_range(
        &self,
        request: Request<pb::DeleteRangeRequest>,
    ) -> Result<Response<pb::DeleteRangeResponse>, Status> {
        unary!(self.delete_range(request), "DeleteRange")
    }

    async fn txn(&self, request: Request<pb::TxnRequest>) -> Result<Response<pb::TxnResponse>, Status> {
        unary!(self.txn(request), "Txn")
    }

    async fn compact(
        &self,
        request: Request<pb::CompactionRequest>,
    ) -> Result<Response<pb::CompactionResponse>, Status> {
        admit!(self, request, "Compact" => call);
        call.may_be_slow = true;
        let result = self.service.compact(&call.credentials, request).await;
        call.observe(result.as_ref());
        call.finish().await.and(result).map(Response::new)
    }

    async fn range_stream(
        &self,
        request: Request<pb::RangeRequest>,
    ) -> Result<Response<Self::RangeStreamStream>, Status> {
        admit!(self, request, "RangeStream" => call);
        let chunks = self.service.range_stream(&call.credentials, request).await;
        let (chunks, recipient) = (chunks.inspect_err(|status| call.fail(status))?, call.recipient());
        Ok(large::respond_with_stream(call.observe_stream(chunks, PendingCall::observe_reply), recipient))
    }
}
