//! `etcdctl defrag`

use quorate_client::Client;
use quorate_client::failure::{ExitKind, Failure};
use quorate_client::go::format_duration;
use quorate_client::output::write_line;
use quorate_format::secret;
use quorate_proto::etcdserverpb::DefragmentRequest;
use tokio::time::Instant;

use super::endpoint::endpoint_names;
use crate::command::Setup;

/// Defragments the storage of the etcd members with given endpoints
#[derive(clap::Args, Clone, Debug)]
pub(crate) struct Defrag {
    /// Use all endpoints from the cluster member list
    #[arg(long)]
    cluster: bool,
}

impl Defrag {
    /// Defragments one member at a time, so that the others can serve clients.
    pub(crate) async fn run(self, setup: Setup) -> Result<(), Failure> {
        let session = setup.session().await?;
        let mut failed = false;
        for name in endpoint_names(&session.globals, self.cluster).await? {
            let mut client = Client::open_endpoints(&session.globals, std::slice::from_ref(&name)).await?;
            let start = Instant::now();
            let result = client.call(DefragmentRequest {}).await;
            let took = format_duration(start.elapsed());
            match result {
                Ok(_) => write_line(&format!("Finished defragmenting etcd member[{name}]. took {took}"))?,
                Err(error) => {
                    let name = secret::address(&name);
                    eprintln!("Failed to defragment etcd member[{name}]. took {took}. ({error})");
                    failed = true;
                }
            }
        }
        if failed { Err(Failure::silent(ExitKind::Error)) } else { Ok(()) }
    }
}
