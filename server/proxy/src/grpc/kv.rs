//! The proxy's `KV` service. It is used only when requests must be rewritten: to add a namespace, or to make reads
//! linearizable.

use std::pin::Pin;

use bytes::Bytes;
use futures::{Stream, StreamExt};
use quorate_proto::served::etcdserverpb as pb;
use quorate_proto::served::etcdserverpb::kv_server::Kv;
use quorate_proto::served::etcdserverpb::request_op;
use tonic::{Request, Response, Status};

use super::namespace::Namespace;
use super::upstream::Upstream;

#[derive(Clone)]
pub struct Service {
    pub upstream: Upstream,
    pub namespace: Namespace,
    /// Makes all reads linearizable. Serializable reads aren't monotonic, because a client's RPCs go to different
    /// members.
    pub linearizable: bool,
}

impl Service {
    fn rewrite_range(&self, range: &mut pb::RangeRequest) -> Result<(), Status> {
        check_key(&range.key)?;
        range.serializable &= !self.linearizable;
        self.namespace.prefix_range(range);
        Ok(())
    }

    fn prepare_txn(&self, txn: &mut pb::TxnRequest) -> Result<(), Status> {
        for compare in &txn.compare {
            check_key(&compare.key)?;
        }
        for operation in txn.success.iter_mut().chain(&mut txn.failure) {
            match &mut operation.request {
                Some(request_op::Request::RequestRange(range)) => {
                    check_key(&range.key)?;
                    range.serializable &= !self.linearizable;
                }
                Some(request_op::Request::RequestPut(put)) => check_key(&put.key)?,
                Some(request_op::Request::RequestDeleteRange(delete)) => check_key(&delete.key)?,
                Some(request_op::Request::RequestTxn(inner)) => self.prepare_txn(inner)?,
                None => {}
            }
        }
        Ok(())
    }
}

/// Rejects an empty key, as members do. They can't detect it once the namespace prefix is added.
fn check_key(key: &Bytes) -> Result<(), Status> {
    match key.is_empty() {
        true => Err(Status::invalid_argument("etcdserver: key is not provided")),
        false => Ok(()),
    }
}

pub(super) fn decode_error(error: prost::DecodeError) -> Status {
    Status::internal(format!("the member's response can't be decoded: {error}"))
}

#[tonic::async_trait]
impl Kv for Service {
    type RangeStreamStream = Pin<Box<dyn Stream<Item = Result<pb::RangeStreamResponse, Status>> + Send>>;

    async fn range(&self, mut request: Request<pb::RangeRequest>) -> Result<Response<pb::RangeResponse>, Status> {
        self.rewrite_range(request.get_mut())?;
        let mut response = self.upstream.unary("/etcdserverpb.KV/Range", request).await?;
        self.namespace.strip_range(response.get_mut()).map_err(decode_error)?;
        Ok(response)
    }

    async fn range_stream(
        &self,
        mut request: Request<pb::RangeRequest>,
    ) -> Result<Response<Self::RangeStreamStream>, Status> {
        self.rewrite_range(request.get_mut())?;
        let responses = self.upstream.server_streaming("/etcdserverpb.KV/RangeStream", request).await?;
        let namespace = self.namespace.clone();
        let strip_namespace = move |response: Result<pb::RangeStreamResponse, Status>| {
            let mut response = response?;
            if let Some(part) = &mut response.range_response {
                namespace.strip_range(part).map_err(decode_error)?;
            }
            Ok(response)
        };
        Ok(responses.map(|responses| Box::pin(responses.map(strip_namespace)) as Self::RangeStreamStream))
    }

    async fn put(&self, mut request: Request<pb::PutRequest>) -> Result<Response<pb::PutResponse>, Status> {
        check_key(&request.get_ref().key)?;
        self.namespace.prefix_put(request.get_mut());
        let mut response = self.upstream.unary("/etcdserverpb.KV/Put", request).await?;
        self.namespace.strip_put(response.get_mut()).map_err(decode_error)?;
        Ok(response)
    }

    async fn delete_range(
        &self,
        mut request: Request<pb::DeleteRangeRequest>,
    ) -> Result<Response<pb::DeleteRangeResponse>, Status> {
        check_key(&request.get_ref().key)?;
        self.namespace.prefix_delete(request.get_mut());
        let mut response = self.upstream.unary("/etcdserverpb.KV/DeleteRange", request).await?;
        self.namespace.strip_delete(response.get_mut()).map_err(decode_error)?;
        Ok(response)
    }

    async fn txn(&self, mut request: Request<pb::TxnRequest>) -> Result<Response<pb::TxnResponse>, Status> {
        self.prepare_txn(request.get_mut())?;
        self.namespace.prefix_txn(request.get_mut());
        let mut response = self.upstream.unary("/etcdserverpb.KV/Txn", request).await?;
        self.namespace.strip_txn(response.get_mut()).map_err(decode_error)?;
        Ok(response)
    }

    async fn compact(
        &self,
        request: Request<pb::CompactionRequest>,
    ) -> Result<Response<pb::CompactionResponse>, Status> {
        self.upstream.unary("/etcdserverpb.KV/Compact", request).await
    }
}
