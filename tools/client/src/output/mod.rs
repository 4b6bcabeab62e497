//! Prints responses in the five formats of `--write-out`. Each file defines these formats for one kind of response.

mod alarm;
pub mod audit;
mod auth;
mod downgrade;
mod endpoint;
mod format;
mod header;
mod kv;
mod lease;
mod member;
mod takeover;
pub mod top;
mod txn;
mod watch;

use std::io::{self, Write};

pub use auth::{AuthChange, Role, User};
pub use downgrade::DowngradeOutput;
pub use endpoint::{EndpointHashes, EndpointHealth, EndpointStatuses, Health, MoveLeaderOutput};
pub use format::json::{Json, Object};
pub use format::table::Table;
pub use format::text::{OutputLines, counted, grouped, is_invisible, printable};
pub use lease::{KeepAliveOutput, LeaseGrantOutput, LeaseList, LeaseRevokeOutput, TimeToLive};
pub use member::{MemberChange, MemberChangeOutput};
pub use takeover::{InventoryComparison, TakeoverReport, TakeoverStatus};
pub use watch::WatchOutput;

use crate::failure::{ExitKind, Failure};

/// The value of `--write-out`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Format {
    Simple,
    Fields,
    Json,
    Protobuf,
    Table,
}

impl Format {
    pub fn parse(name: &str) -> Result<Self, Failure> {
        match name {
            "simple" => Ok(Self::Simple),
            "fields" => Ok(Self::Fields),
            "json" => Ok(Self::Json),
            "protobuf" => Ok(Self::Protobuf),
            "table" => Ok(Self::Table),
            _ => Err(Failure::new(ExitKind::BadFeature, "unsupported output format")),
        }
    }

    fn name(self) -> &'static str {
        match self {
            Self::Simple => "simple",
            Self::Fields => "fields",
            Self::Json => "json",
            Self::Protobuf => "protobuf",
            Self::Table => "table",
        }
    }
}

/// Options that change details of a format.
#[derive(Clone, Copy, Debug, Default)]
pub struct Style {
    /// `--hex`: prints IDs in hexadecimal, and in the simple format also keys and values.
    pub hex: bool,
    /// `--print-value-only`: omits the keys in the simple format.
    pub value_only: bool,
}

/// A response that can be printed. A method returns `None` if etcdctl doesn't support the format for this response.
pub trait Printable {
    fn simple(&self, style: Style) -> OutputLines;

    fn fields(&self, _style: Style) -> Option<OutputLines> {
        None
    }

    fn json(&self, style: Style) -> Option<Json>;

    fn protobuf(&self) -> Option<Vec<u8>> {
        None
    }

    fn table(&self) -> Option<Table> {
        None
    }
}

/// Prints responses to standard output in the chosen format.
#[derive(Clone, Copy, Debug)]
pub struct Output {
    pub format: Format,
    pub style: Style,
}

impl Output {
    /// Prints a response and flushes stdout.
    pub fn print(&self, response: &impl Printable) -> Result<(), Failure> {
        let bytes = match self.format {
            Format::Simple => Some(response.simple(self.style).into_bytes()),
            Format::Fields => response.fields(self.style).map(OutputLines::into_bytes),
            Format::Json => response.json(self.style).map(|json| format!("{json}\n").into_bytes()),
            Format::Protobuf => response.protobuf(),
            Format::Table => response.table().map(|table| table.render().into_bytes()),
        };
        let Some(bytes) = bytes else {
            return Err(Failure::new(
                ExitKind::BadFeature,
                format!("{} not supported as output format", self.format.name()),
            ));
        };
        write(&bytes)
    }
}

/// Writes to standard output and flushes, so that a pipe receives each response immediately.
pub fn write(bytes: &[u8]) -> Result<(), Failure> {
    /// The exit code that shells report for a process killed by SIGPIPE, as etcd's tools are.
    const SIGPIPE_EXIT_CODE: u8 = 141;

    let mut out = io::stdout().lock();
    match out.write_all(bytes).and_then(|()| out.flush()) {
        Ok(()) => Ok(()),
        // The reader has closed the pipe, as `head` does when it has enough.
        Err(error) if error.kind() == io::ErrorKind::BrokenPipe => Err(Failure::with_exit_code(SIGPIPE_EXIT_CODE, "")),
        Err(error) => Err(Failure::new(ExitKind::Io, format!("could not write to standard output: {error}"))),
    }
}

/// Writes a line to standard output.
pub fn write_line(line: &str) -> Result<(), Failure> {
    write(format!("{line}\n").as_bytes())
}
