//! Sends a leader's heartbeats while the driver waits for the disk: for the commit of a membership change, for old
//! entries, or for space in the WAL's queue.

use std::convert::Infallible;
use std::time::Duration;

use quorate_consensus::{Handle, Status};
use tokio::time::{Instant, sleep};

use crate::message::{Kind, Message};
use crate::rafthttp::Transport;

/// Election timeouts after which the heartbeats stop, so that the followers replace a leader whose disk hangs.
const MAX_WAIT_TIMEOUTS: u32 = 3;

pub struct Heartbeats {
    pub handle: Handle,
    pub transport: Transport,
    pub interval: Duration,
    pub election: Duration,
}

impl Heartbeats {
    pub async fn during<T>(&self, work: impl Future<Output = T>) -> T {
        tokio::select! {
            biased;
            output = work => output,
            never = self.send() => match never {},
        }
    }

    /// Without a commit index and a context, these heartbeats commit no entry and confirm no read.
    async fn send(&self) -> Infallible {
        let (from, started) = (self.handle.identity().member_id, Instant::now());
        while started.elapsed() < self.election * MAX_WAIT_TIMEOUTS {
            sleep(self.interval).await;
            let Status { leader, term, members, .. } = self.handle.status();
            if leader != from {
                break;
            }
            for to in members.iter().map(|member| member.id).filter(|id| *id != from) {
                self.transport.send(Message { kind: Kind::Heartbeat.into(), to, from, term, ..Message::default() });
            }
        }
        std::future::pending().await
    }
}
