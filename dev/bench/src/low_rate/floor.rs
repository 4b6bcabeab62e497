//! The floor: the least that a replicated, durable put costs on this machine.
//!
//! A leader passes each entry on to two followers. All three write it to a preallocated file and sync it. The leader
//! acknowledges it with one byte, after its own sync and the first follower's. Entries that queue up share a sync.

use std::fs::File;
use std::io::{self, Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::os::unix::fs::FileExt;
use std::process::Command;

use clap::Args;
use quorate_e2e::Error;
use quorate_e2e::port::Port;
use quorate_e2e::process::Process;
use rustix::process::Pid;
use tempfile::TempDir;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::sync::Mutex;

const ENTRY_BYTES: usize = 400;
const MAX_BATCH_ENTRIES: usize = 128;
/// Size of the log, which is a ring buffer.
const LOG_BYTES: usize = 4 << 20;
const PAGE_BYTES: usize = 4096;
const READY: &str = "ready for entries";

/// The three processes. Dropping the floor kills them.
pub struct Floor {
    processes: Vec<Process>,
    leader: SocketAddr,
    _dir: TempDir,
}

impl Floor {
    pub async fn start() -> Result<Floor, Error> {
        let dir = tempfile::tempdir().map_err(Error::io("creating a temporary directory"))?;
        let binary = std::env::current_exe().map_err(Error::io("finding quorate-bench"))?;
        let ports = [Port::reserve()?, Port::reserve()?, Port::reserve()?];
        let [leader, first, second] = ports.each_ref().map(Port::address);
        let mut processes = Vec::new();
        for addresses in [vec![first], vec![second], vec![leader, first, second]] {
            let name = format!("floor{}", processes.len());
            let mut command = Command::new(&binary);
            command.arg("floor-member").args(addresses.iter().map(SocketAddr::to_string));
            let mut process = Process::start(&name, command, &dir.path().join(&name))?;
            process.wait_for_log(READY).await?;
            processes.push(process);
        }
        Ok(Floor { processes, leader, _dir: dir })
    }

    pub fn pids(&self) -> Vec<Pid> {
        self.processes.iter().map(Process::pid).collect()
    }

    /// Connects to the leader, which serves one connection at a time.
    pub async fn connect(&self) -> io::Result<Connection> {
        let stream = tokio::net::TcpStream::connect(self.leader).await?;
        stream.set_nodelay(true)?;
        let (reader, writer) = stream.into_split();
        Ok(Connection { reader: Mutex::new(reader), writer: Mutex::new(writer) })
    }
}

/// A connection that pipelines puts. Tokio's mutex is fair, so puts read their acknowledgements in order.
pub struct Connection {
    reader: Mutex<OwnedReadHalf>,
    writer: Mutex<OwnedWriteHalf>,
}

impl Connection {
    pub async fn put(&self) -> io::Result<()> {
        self.writer.lock().await.write_all(&[1; ENTRY_BYTES]).await?;
        self.reader.lock().await.read_u8().await.map(drop)
    }
}

/// Runs one process of the floor that `low-rate` compares with.
#[derive(Args)]
pub struct Arguments {
    listen: SocketAddr,
    followers: Vec<SocketAddr>,
}

/// Blocks until the process is killed.
pub fn run_member(arguments: &Arguments) -> io::Result<()> {
    let mut member = Member::new(&arguments.followers)?;
    let listener = TcpListener::bind(arguments.listen)?;
    println!("{READY}");
    loop {
        member.serve(listener.accept()?.0)?;
    }
}

struct Member {
    log: File,
    offset: usize,
    followers: Vec<TcpStream>,
}

impl Member {
    fn new(followers: &[SocketAddr]) -> io::Result<Member> {
        let followers = followers.iter().map(TcpStream::connect).collect::<io::Result<Vec<_>>>()?;
        followers.iter().try_for_each(|follower| follower.set_nodelay(true))?;
        let mut log = tempfile::tempfile()?;
        // One large write could create large folios in the page cache, which cost more to sync.
        for _ in 0..LOG_BYTES / PAGE_BYTES {
            log.write_all(&[0; PAGE_BYTES])?;
        }
        log.sync_all()?;
        Ok(Member { log, offset: 0, followers })
    }

    /// Serves a client until it disconnects.
    fn serve(&mut self, mut client: TcpStream) -> io::Result<()> {
        client.set_nodelay(true)?;
        let mut buffer = vec![0; MAX_BATCH_ENTRIES * ENTRY_BYTES];
        let mut acks = [0; MAX_BATCH_ENTRIES];
        while let Some(batch) = read_batch(&mut client, &mut buffer) {
            let acks = &mut acks[..batch.len() / ENTRY_BYTES];
            self.followers.iter_mut().try_for_each(|follower| follower.write_all(batch))?;
            self.append(batch)?;
            self.followers.iter_mut().take(1).try_for_each(|follower| follower.read_exact(acks))?;
            let responded = client.write_all(acks);
            self.followers.iter_mut().skip(1).try_for_each(|follower| follower.read_exact(acks))?;
            if responded.is_err() {
                break;
            }
        }
        Ok(())
    }

    fn append(&mut self, batch: &[u8]) -> io::Result<()> {
        if self.offset + batch.len() > LOG_BYTES {
            self.offset = 0;
        }
        self.log.write_all_at(batch, self.offset as u64)?;
        self.offset += batch.len();
        self.log.sync_data()
    }
}

/// Reads one or more whole entries. Returns `None` if the client has disconnected.
fn read_batch<'a>(client: &mut impl Read, buffer: &'a mut [u8]) -> Option<&'a [u8]> {
    let received = client.read(buffer).ok().filter(|&bytes| bytes > 0)?;
    let end = received.next_multiple_of(ENTRY_BYTES);
    client.read_exact(&mut buffer[received..end]).ok()?;
    Some(&buffer[..end])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn batch_has_only_whole_entries() {
        let mut client = Read::chain(&[1_u8; ENTRY_BYTES + 1][..], &[1_u8; ENTRY_BYTES][..]);
        let mut buffer = [0; 4 * ENTRY_BYTES];
        assert_eq!(read_batch(&mut client, &mut buffer), Some(&[1; 2 * ENTRY_BYTES][..]));
        assert_eq!(read_batch(&mut client, &mut buffer), None);
    }
}
