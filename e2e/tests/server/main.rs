//! Runs our programs with real disks, networks and failures. All tests are in one program, so that three of them can
//! run at any time.
#![allow(clippy::unwrap_used, clippy::panic, reason = "a failed unwrap in a test is its report")]

mod backups;
mod buckets;
mod clouds;
mod cluster;
mod console;
mod copies;
mod corruption;
mod crashes;
mod damage;
mod debugging;
mod discovery;
mod discovery_url;
mod distance;
mod dns;
mod downgrade;
mod earlier;
mod format;
mod full_disk;
mod gateway;
mod grpc_proxy;
mod hardship;
mod kv;
mod lease;
mod lock;
mod losses;
mod members;
mod memory;
mod passwords;
mod proxy_rights;
mod recovery;
mod refusals;
mod removal;
mod repairs;
mod sockets;
mod systemd;
mod takeover;
mod tls;
mod traces;
mod upgrade;
mod v2_members;
