//! Predicts whether a user can access the server's files, from their owners and modes. It ignores ACLs.

use std::fs::{self, Metadata};
use std::os::unix::fs::MetadataExt;
use std::path::PathBuf;

use quorate_config::Config;
use quorate_takeover::Layout;
use rustix::process;

const READ: u32 = 0o4;
const READ_WRITE: u32 = 0o6;
const SEARCH: u32 = 0o1;
const ALL: u32 = 0o7;

pub struct User {
    pub uid: u32,
    gids: Vec<u32>,
}

impl User {
    pub fn current() -> Self {
        let groups = process::getgroups().unwrap_or_default().into_iter().chain([process::getegid()]);
        Self { uid: process::geteuid().as_raw(), gids: groups.map(|gid| gid.as_raw()).collect() }
    }

    /// Parses `UID` or `UID:GID`.
    pub fn parse(text: &str) -> Option<Self> {
        let (uid, gid) = text.split_once(':').unwrap_or((text, text));
        Some(Self { uid: uid.trim().parse().ok()?, gids: vec![gid.trim().parse().ok()?] })
    }

    /// Returns the existing files that the server needs but this user can't access, each with its metadata.
    pub fn inaccessible(&self, layout: &Layout, config: &Config) -> Vec<(PathBuf, Metadata)> {
        let mut needs =
            vec![(layout.data_dir.clone(), SEARCH), (layout.member(), ALL), (layout.member().join("LOCK"), READ_WRITE)];
        for dir in [layout.snap_dir(), layout.wal_dir.clone()] {
            let files = fs::read_dir(&dir).into_iter().flatten().flatten().map(|entry| entry.path());
            needs.push((dir, ALL));
            needs.extend(files.filter(|path| path.is_file()).map(|path| (path, READ)));
        }
        for tls in [&config.client_tls, &config.peer_tls] {
            let pairs = [&tls.cert_file, &tls.key_file, &tls.client_cert_file, &tls.client_key_file];
            let files = pairs.into_iter().chain([&tls.trusted_ca_file, &tls.crl_file]).flatten();
            needs.extend(files.map(|path| (path.clone(), READ)));
        }
        let denied = |(path, mode): (PathBuf, u32)| {
            path.metadata().ok().filter(|file| self.mode(file) & mode != mode).map(|file| (path, file))
        };
        needs.into_iter().filter_map(denied).collect()
    }

    fn mode(&self, file: &Metadata) -> u32 {
        match self.uid {
            0 => ALL,
            uid if uid == file.uid() => file.mode() >> 6,
            _ if self.gids.contains(&file.gid()) => file.mode() >> 3,
            _ => file.mode(),
        }
    }
}
