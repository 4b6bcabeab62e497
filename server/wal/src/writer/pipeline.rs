//! Background preallocation of WAL segments.

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, RecvTimeoutError, SyncSender, sync_channel};
use std::time::Duration;
use std::{io, thread};

use quorate_machine::full_disk::DiskFullGate;

use super::segment::TempSegment;
use crate::disk::Disk;
use crate::error::WriteFailure;

/// Interval between preallocation attempts on a full disk.
const RETRY_INTERVAL: Duration = Duration::from_millis(200);
/// Interval at which a waiting writer checks whether preallocation is blocked by a full disk.
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// Preallocates the next segment on a separate thread, like etcd's `filePipeline`, so that writes don't stall on
/// `fallocate`. This also detects a full disk early, while the active segment still has capacity.
pub(crate) struct SegmentPipeline {
    allocator: SegmentAllocator,
    /// Requests the next segment from the preallocation thread. At most one request is pending.
    requests: Option<SyncSender<()>>,
    segments: Option<Receiver<Result<TempSegment, WriteFailure>>>,
}

#[derive(Clone)]
struct SegmentAllocator {
    disk: Arc<dyn Disk>,
    /// Records whether there is space for the next segment.
    gate: DiskFullGate,
    dir: PathBuf,
    segment_bytes: u64,
}

impl SegmentPipeline {
    pub(crate) fn new(disk: Arc<dyn Disk>, gate: DiskFullGate, dir: PathBuf, segment_bytes: u64) -> Self {
        Self { allocator: SegmentAllocator { disk, gate, dir, segment_bytes }, requests: None, segments: None }
    }

    /// Starts the preallocation thread. Before this call, each segment is created when it is needed.
    pub(crate) fn start(&mut self) {
        let (requests, request_rx) = sync_channel(1);
        let (segment_tx, segments) = sync_channel(1);
        let allocator = self.allocator.clone();
        let thread = thread::Builder::new().name("wal-spare".to_owned()).spawn(move || {
            // Alternate between `0.tmp` and `1.tmp`, as etcd does, because the writer may not have renamed the previous
            // preallocated file yet.
            let mut stems = ["0", "1"].into_iter().cycle();
            while let (Ok(()), Some(stem)) = (request_rx.recv(), stems.next()) {
                let Some(temp) = allocator.allocate_ahead(stem, &request_rx) else { return };
                if let Err(unwanted) = segment_tx.send(temp) {
                    allocator.discard(unwanted.0);
                }
            }
        });
        // If the thread can't be started, segments are created when they are needed.
        if thread.is_ok() {
            let _ = requests.try_send(());
            (self.requests, self.segments) = (Some(requests), Some(segments));
        }
    }

    /// Returns the next segment, and requests the one after it.
    pub(crate) fn take(&mut self) -> Result<TempSegment, WriteFailure> {
        let Some(prepared) = self.prepared() else { return self.allocator.allocate("2") };
        let temp = prepared.or_else(|_| self.allocator.allocate("2"));
        if let Some(requests) = &self.requests {
            let _ = requests.try_send(());
        }
        temp
    }

    /// Waits for the preallocation thread to deliver the next segment. Returns `None` if that thread isn't running or
    /// is blocked by a full disk. A segment that it delivers afterwards is returned by a later call.
    fn prepared(&self) -> Option<Result<TempSegment, WriteFailure>> {
        let segments = self.segments.as_ref()?;
        loop {
            match segments.recv_timeout(POLL_INTERVAL) {
                Ok(prepared) => return Some(prepared),
                Err(RecvTimeoutError::Timeout) if !self.allocator.gate.lacks_next_segment() => {}
                Err(_) => return None,
            }
        }
    }

    /// Stops the thread and removes its preallocated segment.
    pub(crate) fn stop(&mut self) {
        self.requests = None;
        if let Some(segments) = self.segments.take() {
            while let Ok(temp) = segments.recv() {
                self.allocator.discard(temp);
            }
        }
    }
}

impl SegmentAllocator {
    fn allocate(&self, stem: &str) -> Result<TempSegment, WriteFailure> {
        TempSegment::preallocate(&*self.disk, &self.dir, stem, self.segment_bytes)
    }

    /// Like [`SegmentAllocator::allocate`], but first waits until the allocation would leave enough free space for the
    /// store. Returns `None` if the WAL is closed meanwhile.
    fn allocate_ahead(&self, stem: &str, request_rx: &Receiver<()>) -> Option<Result<TempSegment, WriteFailure>> {
        loop {
            let result = match self.disk.has_free_space(&self.dir, self.segment_bytes) {
                true => self.allocate(stem),
                false => {
                    Err(WriteFailure::new("prepare a WAL segment in", &self.dir, io::ErrorKind::StorageFull.into()))
                }
            };
            let no_space = result.as_ref().err().filter(|failure| failure.is_out_of_space());
            if let Some(failure) = no_space
                && !self.gate.lacks_next_segment()
            {
                tracing::warn!(error = %failure, "no space for the next WAL segment; the current one isn't full yet");
            }
            self.gate.set_lacks_next_segment(no_space.is_some());
            if no_space.is_none() {
                return Some(result);
            }
            // Sleep before the retry, but stop if the WAL closes the channel. This can't consume a request, because the
            // writer requests another segment only after it has received this one.
            if request_rx.recv_timeout(RETRY_INTERVAL) == Err(RecvTimeoutError::Disconnected) {
                return None;
            }
        }
    }

    fn discard(&self, temp: Result<TempSegment, WriteFailure>) {
        if let Ok(temp) = temp {
            // If this fails, the next startup removes the file.
            let _ = self.disk.remove_file(&temp.path);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;
    use crate::disk::MemoryDisk;

    #[test]
    fn preallocation_resumes_when_space_is_freed() {
        let (disk, gate) = (MemoryDisk::default(), DiskFullGate::default());
        let dir = Path::new("/wal");
        disk.create_dir(dir).unwrap();
        disk.set_full(true);
        let mut pipeline = SegmentPipeline::new(Arc::new(disk.clone()), gate.clone(), dir.to_owned(), 1024);
        pipeline.start();
        let wait_until = |lacks| {
            while gate.lacks_next_segment() != lacks {
                thread::yield_now();
            }
        };
        wait_until(true);
        assert!(pipeline.take().err().unwrap().is_out_of_space(), "the writer must see the full disk");
        disk.set_full(false);
        wait_until(false);
        assert_eq!(pipeline.take().unwrap().path, dir.join("0.tmp"));
        assert_eq!(pipeline.take().unwrap().path, dir.join("1.tmp"));
        pipeline.stop();
    }
}
