//! Holds messages back until the WAL commands before them are durable.

use std::collections::VecDeque;
use std::io;

use tokio::sync::watch;

use crate::message::Message;

/// Beyond this, each message replaces the one before it. Raft tolerates the loss.
const MAX_WAITING: usize = 64 << 10;

#[derive(Default)]
pub struct SyncQueue {
    /// The numbers of WAL commands so far, and of the durable ones. The WAL completes them in order.
    issued: u64,
    durable: watch::Sender<u64>,
    /// The number of the last command that saves a vote.
    last_vote: u64,
    waiting: VecDeque<(u64, Message)>,
    /// `durable` at the previous tick, and the ticks that the fsync in progress has taken.
    ticked: (u64, u32),
    last_fsync_ticks: u32,
}

impl SyncQueue {
    /// Returns the callback for the next WAL command. It ignores a failure, because that stops the process.
    pub fn callback(&mut self) -> impl FnOnce(io::Result<()>) + Send + use<> {
        self.issued += 1;
        let (number, durable) = (self.issued, self.durable.clone());
        move |result| {
            if result.is_ok() {
                durable.send_replace(number);
            }
        }
    }

    /// Like [`callback`](Self::callback), for a command that saves a vote.
    pub fn vote_callback(&mut self) -> impl FnOnce(io::Result<()>) + Send + use<> {
        self.last_vote = self.issued + 1;
        self.callback()
    }

    /// Returns how many ticks the last completed fsync took.
    pub fn tick(&mut self) -> u32 {
        let durable = *self.durable.borrow();
        if durable != self.ticked.0 {
            (_, self.last_fsync_ticks) = std::mem::replace(&mut self.ticked, (durable, 0));
        }
        self.ticked.1 += u32::from(self.is_syncing());
        self.last_fsync_ticks
    }

    pub fn is_syncing(&self) -> bool {
        *self.durable.borrow() < self.issued
    }

    pub fn is_syncing_vote(&self) -> bool {
        *self.durable.borrow() < self.last_vote
    }

    pub fn push(&mut self, message: Message) {
        if self.waiting.len() == MAX_WAITING {
            self.waiting.pop_back();
        }
        self.waiting.push_back((self.issued, message));
    }

    /// Waits until messages may be sent, and returns them. Cancel safe.
    pub async fn ready(&mut self) -> Vec<Message> {
        let Some(&(first, _)) = self.waiting.front() else { return std::future::pending().await };
        // Can't fail, because `self` keeps the sender.
        let durable =
            self.durable.subscribe().wait_for(|durable| *durable >= first).await.map_or(0, |durable| *durable);
        let count = self.waiting.partition_point(|(number, _)| *number <= durable);
        self.waiting.drain(..count).map(|(_, message)| message).collect()
    }
}
