//! Serves a unary RPC with buffers that fit its messages.
//!
//! tonic's generated services allocate 8 KiB for every request, and again for its response. Most messages are far
//! smaller, and under load such blocks keep the allocator on its slow path.

use std::marker::PhantomData;

use prost::Message;
use tonic::codec::{BufferSettings, Codec, CompressionEncoding, DecodeBuf, Decoder, EncodeBuf, Encoder};
use tonic::server::Grpc;
use tonic::{Request, Response, Status};

use super::kv::large::MAX_MESSAGE_BYTES;
use super::services::ResponseFuture;

/// Initial size of a buffer.
const BUFFER_BYTES: usize = 512;
/// tonic's default. It matters only to streams.
const YIELD_BYTES: usize = 32 << 10;

/// Decodes a request of at most `limit_bytes`, passes it to `handler`, and encodes the response.
pub fn serve<B, H, F, In, Out>(request: http::Request<B>, limit_bytes: usize, handler: H) -> ResponseFuture
where
    B: http_body::Body + Send + 'static,
    B::Error: Into<tower::BoxError> + Send,
    H: FnMut(Request<In>) -> F + Send + 'static,
    F: Future<Output = Result<Response<Out>, Status>> + Send + 'static,
    In: Message + Default + Send + 'static,
    Out: Message + Send + 'static,
{
    let mut grpc = Grpc::new(SmallBuffers::<In, Out>(PhantomData))
        .accept_compressed(CompressionEncoding::Gzip)
        .max_decoding_message_size(limit_bytes)
        .max_encoding_message_size(MAX_MESSAGE_BYTES);
    Box::pin(async move { Ok(grpc.unary(tower::service_fn(handler), request).await) })
}

struct SmallBuffers<In, Out>(PhantomData<(In, Out)>);

impl<In: Message + Default + Send + 'static, Out: Message + Send + 'static> Codec for SmallBuffers<In, Out> {
    type Encode = Out;
    type Decode = In;
    type Encoder = Self;
    type Decoder = Self;

    fn encoder(&mut self) -> Self {
        Self(PhantomData)
    }

    fn decoder(&mut self) -> Self {
        Self(PhantomData)
    }
}

impl<In, Out: Message> Encoder for SmallBuffers<In, Out> {
    type Item = Out;
    type Error = Status;

    fn encode(&mut self, message: Out, to: &mut EncodeBuf<'_>) -> Result<(), Status> {
        // Otherwise, the buffer would be copied each time it doubles.
        to.reserve(message.encoded_len());
        message.encode(to).map_err(|error| Status::internal(error.to_string()))
    }

    fn buffer_settings(&self) -> BufferSettings {
        BufferSettings::new(BUFFER_BYTES, YIELD_BYTES)
    }
}

impl<In: Message + Default, Out> Decoder for SmallBuffers<In, Out> {
    type Item = In;
    type Error = Status;

    fn decode(&mut self, from: &mut DecodeBuf<'_>) -> Result<Option<In>, Status> {
        In::decode(from).map(Some).map_err(|error| Status::internal(error.to_string()))
    }

    fn buffer_settings(&self) -> BufferSettings {
        BufferSettings::new(BUFFER_BYTES, YIELD_BYTES)
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use http_body_util::{BodyExt, Full};
    use tonic::Code;

    use super::*;

    const LIMIT_BYTES: usize = 100_000;

    fn frame(message: &[u8]) -> Bytes {
        let mut frame = vec![0_u8];
        frame.extend((message.len() as u32).to_be_bytes());
        frame.extend_from_slice(message);
        frame.into()
    }

    async fn echo(frame: Bytes) -> http::Response<tonic::body::Body> {
        let handler = |request: Request<String>| async move { Ok(Response::new(request.into_inner())) };
        serve(http::Request::new(Full::new(frame)), LIMIT_BYTES, handler).await.unwrap()
    }

    #[tokio::test]
    async fn messages_may_exceed_initial_buffer() {
        for bytes in [0, 1, BUFFER_BYTES, 2 * YIELD_BYTES] {
            let sent = frame(&"x".repeat(bytes).encode_to_vec());
            let body = echo(sent.clone()).await.into_body().collect().await.unwrap();
            assert_eq!(body.trailers().unwrap()["grpc-status"], "0");
            assert_eq!(body.to_bytes(), sent);
        }
    }

    #[tokio::test]
    async fn oversized_and_malformed_requests_are_rejected() {
        for (bytes, code) in [(LIMIT_BYTES + 1, Code::OutOfRange), (1, Code::Internal)] {
            let response = echo(frame(&vec![0xff; bytes])).await;
            assert_eq!(Status::from_header_map(response.headers()).unwrap().code(), code);
        }
    }
}
