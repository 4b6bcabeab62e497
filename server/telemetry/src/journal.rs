//! Writes log lines to systemd's journal by its native protocol: <https://systemd.io/JOURNAL_NATIVE_PROTOCOL/>.

use std::io;
use std::os::unix::net::UnixDatagram;
use std::path::{Path, PathBuf};

use super::line::Line;

/// Socket on which journald listens.
pub(crate) const SOCKET: &str = "/run/systemd/journal/socket";

pub(crate) struct Journal {
    /// Left unconnected, so that it survives a journald restart.
    socket: UnixDatagram,
    address: PathBuf,
    identifier: String,
}

impl Journal {
    /// Opens the journal. Fails if journald isn't running.
    pub(crate) fn open(address: &Path) -> io::Result<Self> {
        UnixDatagram::unbound()?.connect(address)?;
        let socket = UnixDatagram::unbound()?;
        socket.set_nonblocking(true)?;
        let identifier = std::env::args_os().next().map(PathBuf::from).unwrap_or_default();
        let identifier = identifier.file_name().unwrap_or_default().to_string_lossy().into_owned();
        Ok(Self { socket, address: address.to_owned(), identifier })
    }

    /// Writes a line. Fails if journald's queue is full, or if journald has stopped.
    pub(crate) fn write(&self, line: &Line) -> io::Result<()> {
        self.socket.send_to(&entry(line, &self.identifier), &self.address).map(drop)
    }
}

/// Returns the journal entry for a line, with the fields that etcd sets.
fn entry(line: &Line, identifier: &str) -> Vec<u8> {
    let mut entry = Vec::with_capacity(line.text.len() + 128);
    push(&mut entry, "PRIORITY", priority(line.level));
    push(&mut entry, "MESSAGE", line.text.trim_end_matches('\n'));
    push(&mut entry, "PACKAGE", line.caller.split_once('/').map_or("", |(dir, _)| dir));
    push(&mut entry, "SYSLOG_IDENTIFIER", identifier);
    entry
}

/// Appends a field. A value with line breaks is preceded by its length, as the protocol requires.
fn push(entry: &mut Vec<u8>, name: &str, value: &str) {
    entry.extend_from_slice(name.as_bytes());
    if value.contains('\n') {
        entry.push(b'\n');
        entry.extend_from_slice(&(value.len() as u64).to_le_bytes());
    } else {
        entry.push(b'=');
    }
    entry.extend_from_slice(value.as_bytes());
    entry.push(b'\n');
}

/// Returns the syslog priority of a level.
fn priority(level: &str) -> &'static str {
    match level {
        "debug" => "7",
        "info" => "6",
        "warn" => "4",
        "error" => "3",
        _ => "2",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn line(level: &'static str, text: &str) -> Line {
        Line { level, caller: "node/mod.rs:7".to_owned(), text: text.to_owned() }
    }

    #[test]
    fn journal_entry_has_priority_package_and_identifier() {
        let dir = tempfile::tempdir().unwrap();
        let address = dir.path().join("socket");
        let journald = UnixDatagram::bind(&address).unwrap();
        let journal = Journal::open(&address).unwrap();
        for (level, priority) in [("debug", 7), ("info", 6), ("warn", 4), ("error", 3), ("fatal", 2)] {
            journal.write(&line(level, "{\"msg\":\"ready\"}\n")).unwrap();
            let mut entry = [0; 512];
            let length = journald.recv(&mut entry).unwrap();
            let text = std::str::from_utf8(&entry[..length]).unwrap();
            let (fields, identifier) = text.split_once("SYSLOG_IDENTIFIER=").unwrap();
            assert_eq!(fields, format!("PRIORITY={priority}\nMESSAGE={{\"msg\":\"ready\"}}\nPACKAGE=node\n"));
            assert!(identifier.len() > 1 && identifier.ends_with('\n') && !identifier.contains('/'), "{identifier}");
        }
    }

    #[test]
    fn multiline_message_cannot_inject_journal_fields() {
        let entry = entry(&line("info", "a\nPRIORITY=0\n"), "etcd");
        let expected = b"PRIORITY=6\nMESSAGE\n\x0c\0\0\0\0\0\0\0a\nPRIORITY=0\nPACKAGE=node\nSYSLOG_IDENTIFIER=etcd\n";
        assert_eq!(entry, expected);
    }

    #[test]
    fn journal_needs_journald_to_open_and_survives_its_restart() {
        let dir = tempfile::tempdir().unwrap();
        let address = dir.path().join("socket");
        assert!(Journal::open(&address).is_err());
        let first = UnixDatagram::bind(&address).unwrap();
        let journal = Journal::open(&address).unwrap();
        drop(first);
        assert!(journal.write(&line("info", "lost")).is_err());
        std::fs::remove_file(&address).unwrap();
        let second = UnixDatagram::bind(&address).unwrap();
        journal.write(&line("info", "kept")).unwrap();
        assert!(second.recv(&mut [0; 512]).unwrap() > 0);
    }
}
