//! The two streams from each peer, and their encodings.
//!
//! The message stream is a sequence of [frames](frame). In the append stream (etcd's `msgappv2`), each record starts
//! with a tag byte.

use bytes::{Buf, BufMut, BytesMut};
use prost::Message as _;
use quorate_format::position::Position;
use quorate_proto::raftpb;

use super::{Error, frame};
use crate::message::{Kind, Message};

/// Nothing follows.
const LINK_HEARTBEAT_TAG: u8 = 0;
/// An append that continues the previous one in its term: the number of entries, a frame for each, the commit index.
const CONTINUATION_TAG: u8 = 1;
/// A frame with a message of any kind.
const MESSAGE_TAG: u8 = 2;
/// etcd limits an append of several entries to 1 MiB.
const ENTRIES_MAX: u64 = 1 << 20;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Stream {
    Message,
    /// For the messages that can be large, so that they delay no heartbeat or vote.
    Append,
}

impl Stream {
    pub fn path(self) -> &'static str {
        match self {
            Self::Message => "/raft/stream/message",
            Self::Append => "/raft/stream/msgapp",
        }
    }

    /// Writes no continuations, which would save only a few bytes.
    pub fn encode(self, message: &Message, buffer: &mut BytesMut) {
        match self {
            Self::Message => frame::encode(message, buffer),
            Self::Append if frame::is_link_heartbeat(message) => buffer.put_u8(LINK_HEARTBEAT_TAG),
            Self::Append => {
                buffer.put_u8(MESSAGE_TAG);
                frame::encode(message, buffer);
            }
        }
    }
}

pub struct AppendReader {
    frames: frame::Reader,
    from: u64,
    to: u64,
    /// The term of the previous message, and the index at which it ended.
    previous: Position,
}

impl AppendReader {
    pub fn new(frames: frame::Reader, from: u64, to: u64) -> Self {
        Self { frames, from, to, previous: Position::default() }
    }

    /// Skips link heartbeats.
    pub async fn message(&mut self) -> Result<Message, Error> {
        let message = loop {
            match self.frames.exactly(1).await?.get_u8() {
                LINK_HEARTBEAT_TAG => {}
                CONTINUATION_TAG => break self.continuation().await?,
                MESSAGE_TAG => break self.frames.message().await?,
                _ => return Err(Error::Invalid("the append stream has an unknown tag")),
            }
        };
        self.previous = Position::new(message.term, message.entries.last().map_or(message.index, raftpb::Entry::index));
        Ok(message)
    }

    async fn continuation(&mut self) -> Result<Message, Error> {
        let count = self.frames.number().await?;
        if count > ENTRIES_MAX {
            return Err(Error::Invalid("an append has too many entries"));
        }
        let (mut entries, mut free_bytes) = (Vec::new(), frame::MESSAGE_BYTES_MAX);
        for _ in 0..count {
            let entry = self.frames.frame(free_bytes).await?;
            free_bytes -= entry.len();
            entries.push(raftpb::Entry::decode(entry)?);
        }
        let commit = self.frames.number().await?;
        let Self { from, to, previous: Position { term, index }, .. } = *self;
        Ok(Message {
            kind: Kind::App.into(),
            from,
            to,
            term,
            log_term: term,
            index,
            entries,
            commit,
            ..Message::default()
        })
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::time::Duration;

    use quorate_telemetry::traffic::Totals;

    use super::*;

    fn reader(content: Vec<u8>) -> AppendReader {
        AppendReader::new(frame::Reader::new(content.into(), Duration::MAX, Arc::new(Totals::default())), 1, 2)
    }

    #[tokio::test]
    async fn continuation_starts_where_previous_append_ended() {
        let entry = |index| raftpb::Entry { index: Some(index), ..Default::default() };
        let append = Message { kind: Kind::App.into(), from: 1, to: 2, term: 5, log_term: 5, ..Message::default() };
        let first = Message { log_term: 4, index: 6, entries: vec![entry(7)], ..append.clone() };
        let mut content = BytesMut::new();
        Stream::Append.encode(&first, &mut content);
        Stream::Append.encode(&frame::link_heartbeat(), &mut content);
        let number = u64::to_be_bytes;
        content.extend([&[1][..], &number(1), &number(2), &[0x18, 8], &number(7)].concat());
        content.extend([&[1][..], &number(0), &number(8)].concat());

        let mut reader = reader(content.to_vec());
        let second = Message { index: 7, entries: vec![entry(8)], commit: 7, ..append.clone() };
        for expected in [first, second, Message { index: 8, commit: 8, ..append }] {
            assert_eq!(reader.message().await.unwrap(), expected);
        }
        assert!(matches!(reader.message().await, Err(Error::Ended)));
    }

    #[tokio::test]
    async fn unknown_tag_or_oversized_record_is_an_error() {
        for start in [&[3][..], &[2], &[1], &[1, 0, 0, 0, 0, 0, 0, 0, 1]] {
            assert!(matches!(reader([start, &[0xff; 8]].concat()).message().await, Err(Error::Invalid(_))));
        }
    }
}
