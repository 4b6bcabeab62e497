//! gRPC codec for messages whose type is known only at run time.

use bytes::{Buf, Bytes};
use prost::Message as _;
use prost_reflect::{DynamicMessage, MessageDescriptor};
use tonic::Status;
use tonic::codec::{DecodeBuf, EncodeBuf};

use crate::client::LargeMessage;

/// Response message that hasn't been decoded yet.
#[derive(Clone)]
pub struct Encoded {
    descriptor: MessageDescriptor,
    message: Message,
}

#[derive(Clone)]
enum Message {
    Buffered(Bytes),
    Large(LargeMessage),
}

impl Encoded {
    #[cfg(test)]
    pub fn new(descriptor: MessageDescriptor, message: Bytes) -> Self {
        Self { descriptor, message: Message::Buffered(message) }
    }

    /// Replaces the message with `large`, if present. In-process services return a large message in the response
    /// extensions, with an empty placeholder as the body.
    pub fn with_large(self, large: Option<LargeMessage>) -> Self {
        Self { message: large.map_or(self.message, Message::Large), ..self }
    }

    pub fn bytes(&self) -> usize {
        match &self.message {
            Message::Buffered(message) => message.len(),
            Message::Large(message) => message.bytes(),
        }
    }

    /// Decodes the message. Its `bytes` fields share memory with the encoded form.
    pub fn decode(self) -> Result<DynamicMessage, Status> {
        let decoded = match self.message {
            Message::Buffered(message) => DynamicMessage::decode(self.descriptor, message),
            Message::Large(message) => DynamicMessage::decode(self.descriptor, message.into_reader()),
        };
        decoded.map_err(|error| Status::internal(error.to_string()))
    }
}

/// Client-side codec for a method that returns messages of this type.
pub struct Codec(pub MessageDescriptor);

pub struct Encoder;

pub struct Decoder(MessageDescriptor);

impl tonic::codec::Codec for Codec {
    type Encode = DynamicMessage;
    type Decode = Encoded;
    type Encoder = Encoder;
    type Decoder = Decoder;

    fn encoder(&mut self) -> Encoder {
        Encoder
    }

    fn decoder(&mut self) -> Decoder {
        Decoder(self.0.clone())
    }
}

impl tonic::codec::Encoder for Encoder {
    type Item = DynamicMessage;
    type Error = Status;

    fn encode(&mut self, message: DynamicMessage, to: &mut EncodeBuf<'_>) -> Result<(), Status> {
        message.encode(to).map_err(|error| Status::internal(error.to_string()))
    }
}

impl tonic::codec::Decoder for Decoder {
    type Item = Encoded;
    type Error = Status;

    fn decode(&mut self, from: &mut DecodeBuf<'_>) -> Result<Option<Encoded>, Status> {
        let message = Message::Buffered(from.copy_to_bytes(from.remaining()));
        Ok(Some(Encoded { descriptor: self.0.clone(), message }))
    }
}
