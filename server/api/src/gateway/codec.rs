//! gRPC codec for messages whose type is known only at run time.

use bytes::{Buf, Bytes};
use http::HeaderMap;
use http_body_util::BodyExt;
use prost::Message as _;
use prost_reflect::{DynamicMessage, MessageDescriptor};
use tonic::body::Body;
use tonic::codec::EncodeBuf;
use tonic::{Code, Status};

use crate::client::GRPC_HEADER_BYTES;

/// Response message that hasn't been decoded yet.
#[derive(Clone)]
pub struct Encoded {
    pub descriptor: MessageDescriptor,
    message: Bytes,
}

impl Encoded {
    pub fn new(descriptor: MessageDescriptor, message: Bytes) -> Self {
        Self { descriptor, message }
    }

    pub fn bytes(&self) -> usize {
        self.message.len()
    }

    /// Decodes the message. Its `bytes` fields share memory with the encoded form.
    pub fn decode(self) -> Result<DynamicMessage, Status> {
        DynamicMessage::decode(self.descriptor, self.message).map_err(|error| Status::internal(error.to_string()))
    }
}

pub struct Encoder;

impl tonic::codec::Encoder for Encoder {
    type Item = DynamicMessage;
    type Error = Status;

    fn encode(&mut self, message: DynamicMessage, to: &mut EncodeBuf<'_>) -> Result<(), Status> {
        message.encode(to).map_err(|error| Status::internal(error.to_string()))
    }
}

/// Reads the messages of an in-process call. tonic's reader would keep a buffer for the largest one until the stream
/// ends.
pub struct Messages {
    descriptor: MessageDescriptor,
    body: Body,
    /// The rest of the last frame.
    unread: Bytes,
}

impl Messages {
    pub fn new(descriptor: MessageDescriptor, body: Body) -> Self {
        Self { descriptor, body, unread: Bytes::new() }
    }

    /// Returns the next message, or the error in the trailers. Not cancel-safe.
    pub async fn next(&mut self) -> Result<Option<Encoded>, Status> {
        let Some(header) = self.read(GRPC_HEADER_BYTES).await? else { return Ok(None) };
        // The first byte is 0, because the services don't compress.
        let message = self.read((&header[1..]).get_u32() as usize).await?;
        let message = message.ok_or_else(|| Status::internal("the RPC returned a truncated response"))?;
        Ok(Some(Encoded::new(self.descriptor.clone(), message)))
    }

    async fn read(&mut self, bytes: usize) -> Result<Option<Bytes>, Status> {
        if bytes <= self.unread.len() {
            return Ok(Some(self.unread.split_to(bytes)));
        }
        let mut read = Vec::with_capacity(bytes);
        loop {
            read.extend_from_slice(&self.unread.split_to(self.unread.len().min(bytes - read.len())));
            if read.len() == bytes {
                return Ok(Some(read.into()));
            }
            let Some(frame) = self.body.frame().await.transpose()? else { return Ok(None) };
            match frame.into_data() {
                Ok(data) => self.unread = data,
                Err(last) => return last.trailers_ref().map_or(Ok(()), check_status).map(|()| None),
            }
        }
    }
}

/// Returns the error in a response's headers or trailers.
pub fn check_status(headers: &HeaderMap) -> Result<(), Status> {
    Status::from_header_map(headers).filter(|status| status.code() != Code::Ok).map_or(Ok(()), Err)
}
