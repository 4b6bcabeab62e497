//! The codec of the generated servers in [`served`](crate::served), with buffers that fit their messages.
//!
//! tonic's default allocates 8 KiB for every request, and again for its response. Most messages are far smaller, and
//! under load such blocks keep the allocator on its slow path.

use std::marker::PhantomData;

use prost::Message;
use tonic::Status;
use tonic::codec::{BufferSettings, Codec, EncodeBuf, Encoder};
use tonic_prost::ProstDecoder;

/// Initial size of a buffer.
const BUFFER_BYTES: usize = 512;
/// tonic's default. It matters only to streams.
const YIELD_BYTES: usize = 32 << 10;

pub(crate) struct SmallBuffers<Out, In>(PhantomData<(Out, In)>);

impl<Out, In> Default for SmallBuffers<Out, In> {
    fn default() -> Self {
        Self(PhantomData)
    }
}

impl<Out: Message + Send + 'static, In: Message + Default + Send + 'static> Codec for SmallBuffers<Out, In> {
    type Encode = Out;
    type Decode = In;
    type Encoder = Self;
    type Decoder = ProstDecoder<In>;

    fn encoder(&mut self) -> Self {
        Self::default()
    }

    fn decoder(&mut self) -> Self::Decoder {
        ProstDecoder::new(self.buffer_settings())
    }
}

impl<Out: Message, In> Encoder for SmallBuffers<Out, In> {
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

#[cfg(test)]
mod tests {
    use tonic::codec::EncodeBody;
    use tonic::codegen::tokio_stream;
    use tonic::{Code, Streaming};

    use super::*;

    const LIMIT_BYTES: usize = 100_000;

    /// Encodes `bytes`, and decodes them as a string.
    async fn transfer(bytes: Vec<u8>) -> Result<Option<String>, Status> {
        let mut codec = SmallBuffers::<Vec<u8>, String>::default();
        let body = EncodeBody::new_client(codec.encoder(), tokio_stream::once(Ok(bytes)), None, None);
        Streaming::new_request(codec.decoder(), body, None, Some(LIMIT_BYTES)).message().await
    }

    #[tokio::test]
    async fn messages_may_exceed_initial_buffer() {
        for bytes in [0, 1, BUFFER_BYTES, 2 * YIELD_BYTES] {
            assert_eq!(transfer(vec![b'x'; bytes]).await.unwrap(), Some("x".repeat(bytes)));
        }
    }

    #[tokio::test]
    async fn oversized_and_malformed_messages_are_rejected() {
        for (bytes, code) in [(LIMIT_BYTES, Code::OutOfRange), (1, Code::Internal)] {
            assert_eq!(transfer(vec![0xff; bytes]).await.unwrap_err().code(), code);
        }
    }
}
