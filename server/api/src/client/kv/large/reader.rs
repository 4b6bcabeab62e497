//! Reads a large response within this process. The response is encoded as it is read, and the parts that were read are
//! freed.

use bytes::{Buf, BufMut, Bytes, BytesMut};
use quorate_machine::background::YieldTimer;

use super::FRAME_BYTES;
use super::sections::Sections;

/// `Buf` over a large response. Use it on a background thread, because encoding is slow.
pub struct Reader {
    frame: Bytes,
    /// Part of the response after `frame`.
    sections: Sections,
    unread: usize,
    slices: YieldTimer,
}

impl Reader {
    pub fn new(sections: Sections) -> Self {
        let unread = sections.bytes();
        let mut reader = Self { frame: Bytes::new(), sections, unread, slices: YieldTimer::start() };
        reader.fill();
        reader
    }

    fn fill(&mut self) {
        if self.frame.is_empty() && self.unread > 0 {
            let mut next = BytesMut::new();
            self.sections.encode(&mut next, FRAME_BYTES);
            self.frame = next.freeze();
            self.slices.maybe_yield();
        }
    }
}

impl Buf for Reader {
    fn remaining(&self) -> usize {
        self.unread
    }

    fn chunk(&self) -> &[u8] {
        &self.frame
    }

    fn advance(&mut self, mut bytes: usize) {
        while bytes > 0 {
            let part = bytes.min(self.frame.len());
            self.frame.advance(part);
            self.unread -= part;
            bytes -= part;
            self.fill();
        }
    }

    /// Zero-copy if the bytes are within the current frame, which always holds for a key-value pair.
    fn copy_to_bytes(&mut self, bytes: usize) -> Bytes {
        if bytes <= self.frame.len() {
            let part = self.frame.split_to(bytes);
            self.unread -= bytes;
            self.fill();
            return part;
        }
        let mut whole = BytesMut::with_capacity(bytes);
        whole.put(self.take(bytes));
        whole.freeze()
    }
}
