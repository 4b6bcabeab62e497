//! `etcdctl downgrade`

use quorate_client::failure::Failure;
use quorate_client::output::DowngradeOutput;
use quorate_proto::etcdserverpb::DowngradeRequest;
use quorate_proto::etcdserverpb::downgrade_request::DowngradeAction;

use crate::command::Setup;

#[derive(clap::Subcommand, Clone, Debug)]
pub(crate) enum Downgrade {
    /// Validate downgrade capability before starting downgrade
    Validate {
        #[arg(value_name = "TARGET_VERSION")]
        args: Vec<String>,
    },
    /// Start a downgrade action to cluster
    Enable {
        #[arg(value_name = "TARGET_VERSION")]
        args: Vec<String>,
    },
    /// Cancel the ongoing downgrade action to cluster
    Cancel,
}

impl Downgrade {
    pub(crate) async fn run(self, setup: Setup) -> Result<(), Failure> {
        let (action, kind, version) = match self {
            Downgrade::Validate { args } => ("validate", DowngradeAction::Validate, target(args)?),
            Downgrade::Enable { args } => ("enable", DowngradeAction::Enable, target(args)?),
            Downgrade::Cancel => ("cancel", DowngradeAction::Cancel, String::new()),
        };
        let (session, mut client) = setup.open().await?;
        let response = client.call(DowngradeRequest { action: kind.into(), version }).await?;
        session.output.print(&DowngradeOutput { action, response })
    }
}

fn target(args: Vec<String>) -> Result<String, Failure> {
    let reason = match <[String; 1]>::try_from(args) {
        Ok([version]) if version.is_empty() => "target version not provided",
        Ok([version]) => return Ok(version),
        Err(args) if args.is_empty() => "TARGET_VERSION not provided",
        Err(_) => "too many arguments",
    };
    Err(Failure::bad_args(reason))
}
