//! `etcdctl console`

use quorate_client::failure::Failure;
use quorate_console::{self as console, Options};

use super::Setup;

/// Shows the cluster in a browser on this machine
///
/// The pages are served on 127.0.0.1 with the endpoints, certificates and user of this command, until Ctrl-C.
#[derive(clap::Args, Clone, Debug)]
pub(super) struct Console {
    /// Port to serve on; any free one by default
    #[arg(long, default_value = "0", hide_default_value = true, value_name = "PORT",
          value_parser = clap::value_parser!(u16))]
    port: u16,
    /// Reject all changes to the cluster
    #[arg(long)]
    read_only: bool,
    /// Print the URL without opening a browser
    #[arg(long)]
    no_browser: bool,
}

impl Console {
    pub(super) async fn run(self, setup: Setup) -> Result<(), Failure> {
        let session = setup.session().await?;
        let Self { port, read_only, no_browser } = self;
        let options = Options { name: String::new(), port, is_read_only: read_only, opens_browser: !no_browser };
        console::run(session.globals, options).await
    }
}
