//! Computes SHA-256 on its own thread. Without SHA instructions, hashing a snapshot takes longer than encoding it.

use std::io;
use std::sync::mpsc::{self, SyncSender};
use std::thread::{self, JoinHandle};

use aws_lc_rs::digest::{Context, Digest, SHA256};
use bytes::Bytes;
use quorate_machine::background::YieldTimer;

/// Number of chunks per wake-up of the thread.
const BATCH_CHUNKS: usize = 32;

pub struct Hasher {
    batch: Vec<Bytes>,
    batches: SyncSender<Vec<Bytes>>,
    thread: JoinHandle<Digest>,
}

impl Hasher {
    /// The thread inherits the caller's niceness, and ends when the hasher is dropped.
    pub fn start() -> io::Result<Self> {
        let (batches, received) = mpsc::sync_channel::<Vec<Bytes>>(1);
        let thread = thread::Builder::new().name("sha256".to_owned()).spawn(move || {
            let (mut hash, mut slices) = (Context::new(&SHA256), YieldTimer::start());
            for chunk in received.into_iter().flatten() {
                hash.update(&chunk);
                slices.maybe_yield();
            }
            hash.finish()
        })?;
        Ok(Self { batch: Vec::new(), batches, thread })
    }

    pub fn update(&mut self, chunk: Bytes) {
        self.batch.push(chunk);
        if self.batch.len() == BATCH_CHUNKS {
            self.send_batch();
        }
    }

    pub fn finish(mut self) -> io::Result<Digest> {
        self.send_batch();
        drop(self.batches);
        self.thread.join().map_err(|_| io::Error::other("the thread sha256 has panicked"))
    }

    fn send_batch(&mut self) {
        // Fails only after a panic, which `finish` reports.
        let _ = self.batches.send(std::mem::take(&mut self.batch));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hash_covers_full_and_partial_batches_in_order() {
        for chunks in [0, 1, BATCH_CHUNKS, 3 * BATCH_CHUNKS + 1] {
            let data: Vec<u8> = (0..).take(chunks).collect();
            let mut hasher = Hasher::start().unwrap();
            data.iter().for_each(|byte| hasher.update(vec![*byte].into()));
            assert_eq!(hasher.finish().unwrap().as_ref(), aws_lc_rs::digest::digest(&SHA256, &data).as_ref());
        }
    }
}
