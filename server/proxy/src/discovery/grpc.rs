//! The v3 discovery protocol, which current releases of etcd use: members read and write the registrations as keys.
//! This service gives access to no other keys.

use std::pin::Pin;

use futures::{Stream, StreamExt};
use quorate_proto::served::etcdserverpb as pb;
use quorate_proto::served::etcdserverpb::kv_server::Kv;
use quorate_proto::served::etcdserverpb::watch_request::RequestUnion;
use quorate_proto::served::etcdserverpb::watch_server::Watch;
use tonic::{Request, Response, Status, Streaming};

use super::registry::{Error, PREFIX, Registry};

#[derive(Clone)]
pub struct Service(pub Registry);

/// Checks that a key or range belongs to a single token. A wider range would reveal tokens to clients that don't know
/// them.
fn check_range(key: &[u8], range_end: &[u8]) -> Result<(), Status> {
    let prefix = PREFIX.as_bytes();
    let token = key.strip_prefix(prefix).and_then(|rest| rest.split(|byte| *byte == b'/').next()).unwrap_or_default();
    let token_prefix = [prefix, token, b"/"].concat();
    let is_inside = !token.is_empty()
        && key.starts_with(&token_prefix)
        && (range_end.is_empty() || range_end.starts_with(&token_prefix));
    match is_inside {
        true => Ok(()),
        false => Err(Status::permission_denied(format!("this service serves only the keys below {PREFIX}TOKEN/"))),
    }
}

/// Splits the key of a registration into the token and the member's id. The key ends with `TOKEN/members/ID`.
fn parse_member_key(key: &[u8]) -> Option<(&str, &str)> {
    let (token, id) = std::str::from_utf8(key).ok()?.strip_prefix(PREFIX)?.split_once("/members/")?;
    Some((token, id))
}

fn to_status(error: Error) -> Status {
    match error {
        Error::NotFound { key, .. } => {
            Status::not_found(format!("{key} not found: the token is unknown or has expired"))
        }
        Error::Exists { key, .. } => Status::already_exists(format!("another member has registered at {key}")),
        Error::TooManyMembers | Error::TooManyTokens(_) => Status::resource_exhausted(error.to_string()),
        Error::Unavailable(status) => *status,
        _ => Status::invalid_argument(error.to_string()),
    }
}

#[tonic::async_trait]
impl Kv for Service {
    type RangeStreamStream = Pin<Box<dyn Stream<Item = Result<pb::RangeStreamResponse, Status>> + Send>>;

    async fn range(&self, request: Request<pb::RangeRequest>) -> Result<Response<pb::RangeResponse>, Status> {
        check_range(&request.get_ref().key, &request.get_ref().range_end)?;
        self.0.upstream().unary("/etcdserverpb.KV/Range", request).await
    }

    /// Registers a member. The registration expires with its token.
    async fn put(&self, request: Request<pb::PutRequest>) -> Result<Response<pb::PutResponse>, Status> {
        let put = request.into_inner();
        let value =
            std::str::from_utf8(&put.value).map_err(|_| Status::invalid_argument("the value must be valid UTF-8"))?;
        let Some((token, id)) = parse_member_key(&put.key) else {
            return Err(Status::permission_denied(format!("only {PREFIX}TOKEN/members/ID can be written here")));
        };
        let registered = match self.0.register(token, id, value).await {
            // Registering again with the same value is idempotent.
            Err(Error::Exists { key, revision }) => match self.0.member(token, id).await.map_err(to_status)? {
                (pair, _) if pair.value == value => Ok(revision),
                _ => Err(Error::Exists { key, revision }),
            },
            registered => registered,
        };
        let revision = registered.map_err(to_status)?;
        let header = pb::ResponseHeader { revision, ..Default::default() };
        Ok(Response::new(pb::PutResponse { header: Some(header), prev_kv: None }))
    }

    async fn range_stream(&self, _: Request<pb::RangeRequest>) -> Result<Response<Self::RangeStreamStream>, Status> {
        Err(unsupported_rpc())
    }

    async fn delete_range(
        &self,
        _: Request<pb::DeleteRangeRequest>,
    ) -> Result<Response<pb::DeleteRangeResponse>, Status> {
        Err(unsupported_rpc())
    }

    async fn txn(&self, _: Request<pb::TxnRequest>) -> Result<Response<pb::TxnResponse>, Status> {
        Err(unsupported_rpc())
    }

    async fn compact(&self, _: Request<pb::CompactionRequest>) -> Result<Response<pb::CompactionResponse>, Status> {
        Err(unsupported_rpc())
    }
}

fn unsupported_rpc() -> Status {
    Status::unimplemented("this service only supports Range, Put and Watch")
}

type ResponseStream = Pin<Box<dyn Stream<Item = Result<pb::WatchResponse, Status>> + Send>>;

#[tonic::async_trait]
impl Watch for Service {
    type WatchStream = ResponseStream;

    async fn watch(&self, request: Request<Streaming<pb::WatchRequest>>) -> Result<Response<ResponseStream>, Status> {
        let (metadata, extensions, mut requests) = request.into_parts();
        // Check the first request before contacting a member. A later forbidden request closes the request stream.
        let Some(first) = requests.message().await? else {
            return Err(Status::invalid_argument("the watch call has no request"));
        };
        check_watch(&first)?;
        let rest = requests.take_while(|request| {
            std::future::ready(request.as_ref().is_ok_and(|request| check_watch(request).is_ok()))
        });
        let requests = futures::stream::iter([first]).chain(rest.filter_map(async |request| request.ok()));
        let request = Request::from_parts(metadata, extensions, requests);
        let responses = self.0.upstream().stream::<_, pb::WatchResponse>("/etcdserverpb.Watch/Watch", request).await?;
        Ok(Response::new(Box::pin(responses)))
    }
}

fn check_watch(request: &pb::WatchRequest) -> Result<(), Status> {
    match &request.request_union {
        Some(RequestUnion::CreateRequest(create)) => check_range(&create.key, &create.range_end),
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_outside_single_token_are_denied() {
        assert!(check_range(b"/_etcd/registry/t/_config/size", b"").is_ok());
        assert!(check_range(b"/_etcd/registry/t/members/", b"/_etcd/registry/t/members0").is_ok());
        for (key, end) in [
            (&b"/_etcd/registry/"[..], &b"/_etcd/registry0"[..]),
            (b"/_etcd/registry/t/", b"/_etcd/registry/u/"),
            (b"/_etcd/registry/t/", b"\0"),
            (b"/_etcd/registry//", b""),
            (b"/_etcd/registry/t", b""),
            (b"/_etcd", b""),
            (b"a", b"z"),
            (b"", b""),
        ] {
            assert!(check_range(key, end).is_err(), "{key:?}");
        }
        assert_eq!(parse_member_key(b"/_etcd/registry/t/members/8e9e"), Some(("t", "8e9e")));
        assert_eq!((parse_member_key(b"/_etcd/registry/t/_config/size"), parse_member_key(b"/other")), (None, None));
    }
}
