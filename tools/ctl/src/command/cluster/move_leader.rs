//! `etcdctl move-leader`: leadership transfer (leader transfer).

use quorate_client::failure::Failure;
use quorate_client::output::MoveLeaderOutput;
use quorate_client::{Client, Error, go};
use quorate_format::secret;
use quorate_proto::etcdserverpb::{MoveLeaderRequest, StatusRequest};

use crate::command::Setup;

/// Transfers leadership to another etcd cluster member
#[derive(clap::Args, Clone, Debug)]
pub(crate) struct MoveLeader {
    #[arg(value_name = "MEMBER_ID")]
    args: Vec<String>,
}

impl MoveLeader {
    /// Requests a leadership transfer. The leader must be among the endpoints, because only it serves `MoveLeader`.
    pub(crate) async fn run(self, setup: Setup) -> Result<(), Failure> {
        let [target] = self.args.as_slice() else {
            return Err(Failure::bad_args("move-leader command needs 1 argument"));
        };
        let to = go::parse_uint(target, 16).map_err(Failure::bad_args)?;
        let session = setup.session().await?;
        let endpoints = session.globals.endpoint_list();
        if endpoints.is_empty() {
            return Err(Error::NoEndpoint.into());
        }
        for endpoint in &endpoints {
            let mut client = Client::open_endpoints(&session.globals, std::slice::from_ref(endpoint)).await?;
            let status = client.call(StatusRequest {}).await?;
            if status.header.is_some_and(|header| header.member_id == status.leader) {
                let response = client.call(MoveLeaderRequest { target_id: to }).await?;
                return session.output.print(&MoveLeaderOutput { from: status.leader, to, response });
            }
        }
        Err(Failure::bad_args(format!("no leader endpoint given at [{}]", secret::address(&endpoints.join(" ")))))
    }
}
