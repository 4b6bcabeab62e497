//! `etcdctl compaction`

use quorate_client::failure::Failure;
use quorate_client::go;
use quorate_client::output::write_line;
use quorate_proto::etcdserverpb::CompactionRequest;

use crate::command::Setup;

/// Compacts the event history in etcd
#[derive(clap::Args, Clone, Debug)]
pub(crate) struct Compaction {
    /// Wait for compaction to physically remove all old revisions
    #[arg(long)]
    physical: bool,
    #[arg(value_name = "REVISION")]
    args: Vec<String>,
}

impl Compaction {
    pub(crate) async fn run(self, setup: Setup) -> Result<(), Failure> {
        let [revision] = self.args.as_slice() else {
            return Err(Failure::bad_args("compaction command needs 1 argument"));
        };
        let revision = go::parse_int(revision, 10).map_err(Failure::error)?;
        let (_, mut client) = setup.open().await?;
        client.call(CompactionRequest { revision, physical: self.physical }).await?;
        write_line(&format!("compacted revision {revision}"))
    }
}
