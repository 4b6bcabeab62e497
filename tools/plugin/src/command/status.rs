//! `status`: shows the state of a cluster.

use std::time::Duration;

use super::stdout;
use crate::Error;
use crate::arguments::Output;
use crate::kube_client::KubeClient;
use crate::observe::objects;
use crate::report::{report, text};

const REFRESH_INTERVAL: Duration = Duration::from_secs(2);
/// Escape sequence that clears the terminal and moves the cursor to the top.
const CLEAR: &str = "\x1b[H\x1b[2J";

pub async fn run(access: &KubeClient, name: &str, output: Output, watch: bool) -> Result<(), Error> {
    loop {
        let report = report(&objects::read(access, name).await?);
        let text = match output {
            Output::Text => text::render(&report),
            Output::Json => format!("{}\n", serde_json::to_string_pretty(&report).map_err(Error::Json)?),
        };
        if !watch {
            return stdout::text(&text);
        }
        stdout::text(&format!("{CLEAR}{text}"))?;
        tokio::time::sleep(REFRESH_INTERVAL).await;
    }
}
