//! `etcdctl put`

use std::ffi::OsString;
use std::io::{self, Read};

use bytes::Bytes;
use quorate_client::failure::Failure;
use quorate_client::go;
use quorate_client::key_range::to_bytes;
use quorate_proto::etcdserverpb::PutRequest;

use crate::command::Setup;

/// Puts the given key into the store
///
/// The value is read from standard input if it is not given. Put `--` before a key or value that starts with a dash.
#[derive(clap::Args, Clone, Debug)]
#[command(override_usage = "etcdctl put [OPTIONS] <KEY> [VALUE]")]
pub(crate) struct Put {
    /// Lease ID (in hexadecimal) to attach to the key
    #[arg(long, default_value = "0", hide_default_value = true, value_name = "ID")]
    lease: String,
    /// Return the previous key-value pair before modification
    #[arg(long)]
    prev_kv: bool,
    /// Update the key using its current value
    #[arg(long)]
    ignore_value: bool,
    /// Update the key using its current lease
    #[arg(long)]
    ignore_lease: bool,
    #[arg(hide = true)]
    args: Vec<OsString>,
}

impl Put {
    pub(crate) async fn run(self, setup: Setup) -> Result<(), Failure> {
        let request = self.request(|| {
            let mut value = Vec::new();
            io::stdin().lock().read_to_end(&mut value).ok().filter(|length| *length > 0).map(|_| value)
        })?;
        let (session, mut client) = setup.open().await?;
        session.output.print(&client.call(request).await?)
    }

    /// Builds the request from the flags and arguments. Calls `read_value` if the arguments have no value.
    pub(crate) fn request(&self, read_value: impl FnOnce() -> Option<Vec<u8>>) -> Result<PutRequest, Failure> {
        let incomplete = || Failure::bad_args("put command needs 1 argument and input from stdin or 2 arguments");
        let key = self.args.first().ok_or_else(incomplete)?;
        if self.args.len() > 2 {
            return Err(Failure::bad_args("put command takes only a key and a value: quote a value that has spaces"));
        }
        let value = match self.args.get(1) {
            Some(_) if self.ignore_value => {
                return Err(Failure::bad_args("put command needs only 1 argument when 'ignore-value' is set"));
            }
            Some(value) => to_bytes(value),
            None if self.ignore_value => Bytes::new(),
            None => Bytes::from(read_value().ok_or_else(incomplete)?),
        };
        let lease = go::parse_int(&self.lease, 16)
            .map_err(|error| Failure::bad_args(format!("bad lease ID ({error}), expecting ID in Hex")))?;
        Ok(PutRequest {
            key: to_bytes(key),
            value,
            lease,
            prev_kv: self.prev_kv,
            ignore_value: self.ignore_value,
            ignore_lease: self.ignore_lease,
        })
    }
}
