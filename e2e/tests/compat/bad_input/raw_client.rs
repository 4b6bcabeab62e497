//! A gRPC client that sends raw bytes, because generated clients can't send malformed requests.

use std::time::Duration;

use http_body_util::{BodyExt, Full};
use hyper::body::Bytes;
use hyper::{Request, StatusCode};
use hyper_util::client::legacy::{self, connect::HttpConnector};
use hyper_util::rt::TokioExecutor;
use prost::Message;
use prost::encoding::{WireType, encode_key, encode_varint};
use tonic::{Code, Status};

const RPC_TIMEOUT: Duration = Duration::from_secs(20);

/// A request header whose value may be arbitrary bytes.
pub type Header<'a> = (&'static str, &'a [u8]);

/// Sends raw gRPC requests to one member.
pub struct RawClient {
    client: legacy::Client<HttpConnector, Full<Bytes>>,
    endpoint: String,
}

impl RawClient {
    pub fn new(endpoint: &str) -> Self {
        let mut connector = HttpConnector::new();
        // A request takes two writes. Nagle's algorithm would delay the second until the first is acknowledged.
        connector.set_nodelay(true);
        let client = legacy::Client::builder(TokioExecutor::new()).http2_only(true).build(connector);
        Self { client, endpoint: endpoint.to_owned() }
    }

    /// Sends an RPC. Returns the framed messages of the response, or the error. `method` is a name such as
    /// `etcdserverpb.KV/Range`.
    pub async fn call(&self, method: &str, headers: &[Header<'_>], body: Vec<u8>) -> Result<Bytes, Status> {
        let mut request = Request::post(format!("http://{}/{method}", self.endpoint))
            .header("content-type", "application/grpc")
            .header("te", "trailers");
        for (name, value) in headers {
            request = request.header(*name, *value);
        }
        let request = request.body(Full::new(Bytes::from(body))).unwrap();
        let response = async {
            let broken = |error: &dyn std::error::Error| Status::aborted(format!("the connection broke: {error}"));
            let (head, body) = self.client.request(request).await.map_err(|error| broken(&error))?.into_parts();
            if let Some(status) = Status::from_header_map(&head.headers) {
                return if status.code() == Code::Ok { Ok(Bytes::new()) } else { Err(status) };
            }
            assert_eq!(head.status, StatusCode::OK, "no gRPC status");
            let body = body.collect().await.map_err(|error| broken(&error))?;
            let status = body.trailers().and_then(Status::from_header_map).unwrap();
            if status.code() == Code::Ok { Ok(body.to_bytes()) } else { Err(status) }
        };
        tokio::time::timeout(RPC_TIMEOUT, response).await.unwrap_or_else(|_| Err(Status::aborted("no response")))
    }

    /// Sends a unary RPC that must succeed, and decodes its response.
    pub async fn unary<T: Message + Default>(&self, method: &str, headers: &[Header<'_>], message: &impl Message) -> T {
        let response = self.call(method, headers, framed(message)).await.unwrap();
        T::decode(response.slice(5..)).unwrap()
    }
}

pub fn framed(message: &impl Message) -> Vec<u8> {
    frame(0, &message.encode_to_vec())
}

/// Prepends the gRPC frame header: the compressed flag and the length.
pub fn frame(flag: u8, message: &[u8]) -> Vec<u8> {
    [&[flag], &(message.len() as u32).to_be_bytes()[..], message].concat()
}

/// Encodes a protobuf varint field.
pub fn varint_field(field: u32, value: u64) -> Vec<u8> {
    let mut bytes = Vec::new();
    encode_key(field, WireType::Varint, &mut bytes);
    encode_varint(value, &mut bytes);
    bytes
}

/// Encodes a length-delimited protobuf field: a string, bytes or a nested message.
pub fn bytes_field(field: u32, value: &[u8]) -> Vec<u8> {
    let mut bytes = Vec::new();
    encode_key(field, WireType::LengthDelimited, &mut bytes);
    encode_varint(value.len() as u64, &mut bytes);
    [&bytes, value].concat()
}
