//! A channel of parts between a blocking thread, which compresses or decompresses, and a task, which uploads or
//! downloads.

use std::io::{self, Read, Write};

use bytes::{Buf, Bytes, BytesMut};
use tokio::sync::mpsc;

/// Size of every part but the last.
pub const PART_BYTES: usize = 8 << 20;
/// Number of parts that the channel holds.
const CHANNEL_CAPACITY: usize = 1;

/// Creates the channel for an upload: the thread writes bytes, and the task receives parts.
pub fn parts() -> (PartWriter, mpsc::Receiver<Bytes>) {
    let (sender, receiver) = mpsc::channel(CHANNEL_CAPACITY);
    (PartWriter { sender, part: BytesMut::new() }, receiver)
}

/// Splits the written bytes into parts. Blocks while the channel is full.
pub struct PartWriter {
    sender: mpsc::Sender<Bytes>,
    part: BytesMut,
}

impl PartWriter {
    /// Sends the last part.
    pub fn finish(mut self) -> io::Result<()> {
        if self.part.is_empty() { Ok(()) } else { self.send() }
    }

    fn send(&mut self) -> io::Result<()> {
        let part = self.part.split().freeze();
        self.sender.blocking_send(part).map_err(|_| io::ErrorKind::BrokenPipe.into())
    }
}

impl Write for PartWriter {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.part.capacity() == 0 {
            self.part.reserve(PART_BYTES);
        }
        let len = bytes.len().min(PART_BYTES - self.part.len());
        self.part.extend_from_slice(&bytes[..len]);
        if self.part.len() == PART_BYTES {
            self.send()?;
        }
        Ok(len)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Reads the parts of a download: the task sends parts, and the thread reads bytes. Reading ends when the sender is
/// dropped.
pub struct PartReader {
    receiver: mpsc::Receiver<Bytes>,
    part: Bytes,
}

impl PartReader {
    pub fn new() -> (mpsc::Sender<Bytes>, Self) {
        let (sender, receiver) = mpsc::channel(CHANNEL_CAPACITY);
        (sender, Self { receiver, part: Bytes::new() })
    }
}

impl Read for PartReader {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.part.is_empty() {
            match self.receiver.blocking_recv() {
                Some(part) => self.part = part,
                None => return Ok(0),
            }
        }
        let read = buffer.len().min(self.part.len());
        self.part.copy_to_slice(&mut buffer[..read]);
        Ok(read)
    }
}
