//! Background preallocation of WAL segments.

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, RecvTimeoutError, SyncSender, sync_channel};
use std::time::Duration;
use std::{io, thread};

use quorate_machine::full_disk::DiskFullGate;

use super::segment::Blank;
use crate::disk::Disk;
use crate::error::Failure;

/// Interval between preallocation attempts on a full disk.
const AGAIN: Duration = Duration::from_millis(200);
/// Interval at which a waiting writer checks whether preallocation is blocked by a full disk.
const BRIEF: Duration = Duration::from_millis(10);

/// Preallocates the next segment on a separate thread, like etcd's `filePipeline`, so that writes don't stall on
/// `fallocate`. This also detects a full disk early, while the active segment still has capacity.
pub(crate) struct Spare {
    maker: Maker,
    /// Holds at most one request.
    requests: Option<SyncSender<()>>,
    blanks: Option<Receiver<Result<Blank, Failure>>>,
}

#[derive(Clone)]
struct Maker {
    disk: Arc<dyn Disk>,
    /// Records whether there is space for the next segment.
    patience: DiskFullGate,
    dir: PathBuf,
    segment_bytes: u64,
}

impl Spare {
    pub(crate) fn new(disk: Arc<dyn Disk>, patience: DiskFullGate, dir: PathBuf, segment_bytes: u64) -> Self {
        Self { maker: Maker { disk, patience, dir, segment_bytes }, requests: None, blanks: None }
    }

    /// Starts the preallocation thread. Before this call, each segment is created when it is needed.
    pub(crate) fn start(&mut self) {
        let (requests, asked) = sync_channel(1);
        let (made, blanks) = sync_channel(1);
        let maker = self.maker.clone();
        let thread = thread::Builder::new().name("wal-spare".to_owned()).spawn(move || {
            // Alternates between two names, as etcd does, because the previous segment may still have its temporary one.
            let mut stems = ["0", "1"].into_iter().cycle();
            while let (Ok(()), Some(stem)) = (asked.recv(), stems.next()) {
                let Some(blank) = maker.make_ahead(stem, &asked) else { return };
                if let Err(unwanted) = made.send(blank) {
                    maker.discard(unwanted.0);
                }
            }
        });
        // If the thread can't be started, segments are created when they are needed.
        if thread.is_ok() {
            let _ = requests.try_send(());
            (self.requests, self.blanks) = (Some(requests), Some(blanks));
        }
    }

    /// Returns the next segment, and requests the one after it.
    pub(crate) fn take(&mut self) -> Result<Blank, Failure> {
        let Some(prepared) = self.prepared() else { return self.maker.make("2") };
        let blank = prepared.or_else(|_| self.maker.make("2"));
        if let Some(requests) = &self.requests {
            let _ = requests.try_send(());
        }
        blank
    }

    /// Waits for the preallocated segment. Returns `None` if there is no thread, or if it is waiting for free space; a
    /// later call then gets its segment.
    fn prepared(&self) -> Option<Result<Blank, Failure>> {
        let blanks = self.blanks.as_ref()?;
        loop {
            match blanks.recv_timeout(BRIEF) {
                Ok(prepared) => return Some(prepared),
                Err(RecvTimeoutError::Timeout) if !self.maker.patience.lacks_next_segment() => {}
                Err(_) => return None,
            }
        }
    }

    /// Stops the thread and removes its preallocated segment.
    pub(crate) fn stop(&mut self) {
        self.requests = None;
        if let Some(blanks) = self.blanks.take() {
            while let Ok(blank) = blanks.recv() {
                self.maker.discard(blank);
            }
        }
    }
}

impl Maker {
    fn make(&self, stem: &str) -> Result<Blank, Failure> {
        Blank::prepare(&*self.disk, &self.dir, stem, self.segment_bytes)
    }

    /// Like [`Maker::make`], but waits until the segment would leave enough space for the store, because it isn't
    /// needed yet. Returns `None` if the WAL is closed first.
    fn make_ahead(&self, stem: &str, asked: &Receiver<()>) -> Option<Result<Blank, Failure>> {
        loop {
            let made = match self.disk.has_free_space(&self.dir, self.segment_bytes) {
                true => self.make(stem),
                false => Err(Failure::new("prepare a WAL segment in", &self.dir, io::ErrorKind::StorageFull.into())),
            };
            let lack = made.as_ref().err().filter(|failure| failure.is_out_of_space());
            if let Some(failure) = lack
                && !self.patience.lacks_next_segment()
            {
                tracing::warn!(error = %failure, "no space for the next WAL segment; the current one isn't full yet");
            }
            self.patience.set_lacks_next_segment(lack.is_some());
            if lack.is_none() {
                return Some(made);
            }
            // No request can arrive while this one is pending, so this only sleeps or detects shutdown.
            if asked.recv_timeout(AGAIN) == Err(RecvTimeoutError::Disconnected) {
                return None;
            }
        }
    }

    fn discard(&self, blank: Result<Blank, Failure>) {
        if let Ok(blank) = blank {
            // If this fails, the next startup removes the file.
            let _ = self.disk.remove_file(&blank.path);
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
        let (disk, patience) = (MemoryDisk::default(), DiskFullGate::default());
        let dir = Path::new("/wal");
        disk.create_dir(dir).unwrap();
        disk.set_full(true);
        let mut spare = Spare::new(Arc::new(disk.clone()), patience.clone(), dir.to_owned(), 1024);
        spare.start();
        let wait_until = |lacks| {
            while patience.lacks_next_segment() != lacks {
                thread::yield_now();
            }
        };
        wait_until(true);
        assert!(spare.take().err().unwrap().is_out_of_space(), "the writer must see the full disk");
        disk.set_full(false);
        wait_until(false);
        assert_eq!(spare.take().unwrap().path, dir.join("0.tmp"));
        assert_eq!(spare.take().unwrap().path, dir.join("1.tmp"));
        spare.stop();
    }
}
