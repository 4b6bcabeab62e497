//! `etcdctl del`

use std::ffi::OsString;
use std::os::unix::ffi::OsStrExt;
use std::time::Duration;

use quorate_client::failure::Failure;
use quorate_client::go;
use quorate_client::key_range::KeyRange;
use quorate_proto::etcdserverpb::DeleteRangeRequest;

use crate::command::Setup;

/// Grace period in which the user can interrupt a range delete that lacks `--range`.
const RANGE_DELETE_DELAY: Duration = Duration::from_secs(2);

/// Removes the specified key or range of keys [key, range_end)
#[derive(clap::Args, Clone, Debug)]
#[command(override_usage = "etcdctl del [OPTIONS] <KEY> [RANGE_END]")]
pub(crate) struct Del {
    /// Delete keys with matching prefix
    #[arg(long)]
    prefix: bool,
    /// Return deleted key-value pairs
    #[arg(long)]
    prev_kv: bool,
    /// Delete keys that are greater than or equal to the given key using byte compare
    #[arg(long)]
    from_key: bool,
    /// Delete a range of keys without the warning and its 2-second delay
    #[arg(long)]
    range: bool,
    #[arg(hide = true)]
    args: Vec<OsString>,
}

impl Del {
    pub(crate) async fn run(self, setup: Setup) -> Result<(), Failure> {
        let request = self.request()?;
        if let ([key, end], false) = (self.args.as_slice(), self.range) {
            eprintln!(
                "Warning: Keys between {} and {} will be deleted. Please interrupt the command within next 2 seconds \
                 to cancel. You can provide `--range` flag to avoid the delay.",
                go::quote(key.as_bytes()),
                go::quote(end.as_bytes()),
            );
            tokio::time::sleep(RANGE_DELETE_DELAY).await;
        }
        let (session, mut client) = setup.open().await?;
        session.output.print(&client.call(request).await?)
    }

    /// Builds the request from the flags and arguments.
    pub(crate) fn request(&self) -> Result<DeleteRangeRequest, Failure> {
        let (key, end) = match self.args.as_slice() {
            [key] => (key, None),
            [key, end] => (key, Some(end.as_os_str())),
            _ => {
                return Err(Failure::bad_args(
                    "del command needs one argument as key and an optional argument as range_end",
                ));
            }
        };
        let KeyRange { key, range_end } = KeyRange::from_args(key, end, self.prefix, self.from_key)?;
        Ok(DeleteRangeRequest { key, range_end, prev_kv: self.prev_kv })
    }
}
