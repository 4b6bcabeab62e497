//! `etcdctl takeover`
//!
//! Only Quorate members serve these RPCs, and only voters serve logins and the member list. So each step tries all
//! endpoints.

mod compare;
mod gather;
mod inventory;

use std::time::Duration;

use futures::future::{join_all, select_ok};
use quorate_client::failure::{ExitKind, Failure};
use quorate_client::globals::Globals;
use quorate_client::output::{self, Format, TakeoverReport, TakeoverStatus};
use quorate_client::{Client, Endpoint, Error};
use quorate_format::secret;
use quorate_proto::etcdserverpb::MemberListRequest;
use quorate_proto::takeover::{FinalizeRequest, Stage, StatusRequest, StatusResponse};
use tokio::time::Instant;

use crate::command::Setup;

/// Replaces the default of `--command-timeout`, because each member first hashes its database.
const FINALIZE_TIMEOUT: Duration = Duration::from_secs(120);

#[derive(clap::Subcommand, Clone, Debug)]
pub(crate) enum Takeover {
    /// Shows each member's server, the stage, whether the data agrees, and the next step
    Status,
    /// Switches to Quorate's peer protocol; afterwards, a return to etcd needs a stop of all members
    Finalize {
        #[arg(hide = true)]
        args: Vec<String>,
    },
}

impl Takeover {
    pub(crate) async fn run(self, setup: Setup) -> Result<(), Failure> {
        // Other commands ignore extra arguments, but this one can't be undone.
        if matches!(&self, Self::Finalize { args } if !args.is_empty()) {
            return Err(Failure::bad_args("takeover finalize command takes no arguments; it affects all members"));
        }
        let session = setup.session().await?;
        // Fail before finalizing, not after.
        if session.output.format == Format::Fields {
            return Err(Failure::new(ExitKind::BadFeature, "fields not supported as output format"));
        }
        let (mut client, mut status) = find_quorate(&session.globals).await?;
        if matches!(self, Self::Finalize { .. }) {
            let is_given = session.globals.command_timeout_given;
            let deadline = if is_given { client.deadline() } else { Instant::now() + FINALIZE_TIMEOUT };
            client.call_until(FinalizeRequest {}, deadline).await.map_err(finalize_failure)?;
            status = TakeoverStatus(StatusResponse { member_id: status.0.member_id, ..Default::default() });
        }
        let mut report = TakeoverReport::new(status);
        match report.status.0.stage() {
            Stage::Native => gather::find_absent_members(&mut report, client).await,
            _ => gather::complete(&mut report, &session.globals, client).await,
        }
        if session.output.format != Format::Table {
            return session.output.print(&report);
        }
        if !report.status.0.members.is_empty() {
            session.output.print(&report)?;
        }
        output::write(&report.summary().into_bytes())
    }
}

/// Returns the Quorate member with the most relevant status. If no endpoint runs Quorate, tries the other members.
async fn find_quorate(globals: &Globals) -> Result<(Client, TakeoverStatus), Failure> {
    let client = log_in(globals).await?;
    let mut found = fetch_statuses(globals, &client, globals.endpoint_list()).await?;
    if found.is_empty() {
        let list = |mut client: Client| Box::pin(async move { client.call(MemberListRequest::default()).await });
        let members = select_ok(client.per_endpoint().map(list)).await.map_err(voter_failure)?.0.members;
        let urls = members.iter().flat_map(|member| member.client_ur_ls.clone()).collect();
        found = fetch_statuses(globals, &client, urls).await?;
        // From here, a URL such as `localhost` may lead to another cluster.
        found.retain(|(_, status)| members.iter().any(|member| member.id == status.0.member_id));
    }
    found.into_iter().max_by_key(|(_, status)| status.relevance()).ok_or_else(|| {
        Failure::error(
            "no reachable member reports a takeover: add a Quorate member to --endpoints, or start one after `etcdctl \
             member add --learner`",
        )
    })
}

async fn log_in(globals: &Globals) -> Result<Client, Failure> {
    let client = Client::lazy(globals)?.without_warnings();
    let log_in =
        |mut client: Client| Box::pin(async move { client.log_in_until(client.deadline()).await.map(|()| client) });
    Ok(select_ok(client.per_endpoint().map(log_in)).await.map_err(voter_failure)?.0)
}

/// Returns the endpoints that run Quorate. Prints the errors of the others, and fails if all endpoints do.
async fn fetch_statuses(
    globals: &Globals,
    client: &Client,
    endpoints: Vec<String>,
) -> Result<Vec<(Client, TakeoverStatus)>, Failure> {
    let fetch = async |endpoint: &String| {
        let mut client = client.with_endpoint(Endpoint::parse(endpoint, globals)?);
        client.call(StatusRequest {}).await.map(|status| (client, TakeoverStatus(status)))
    };
    let (mut found, mut has_etcd) = (Vec::new(), false);
    for (endpoint, result) in endpoints.iter().zip(join_all(endpoints.iter().map(fetch)).await) {
        match result {
            Ok(member) => found.push(member),
            Err(Error::Unsupported) => has_etcd = true,
            Err(error) if error.message() == Some("etcdserver: user name is empty") => {
                return Err(Failure::error(format!("{error}: add --user")));
            }
            Err(error) => {
                let (endpoint, reason) = (secret::address(endpoint), secret::urls(&error.explanation()));
                eprintln!("Failed to get the takeover status of endpoint {endpoint} ({reason})");
            }
        }
    }
    if found.is_empty() && !has_etcd { Err(Failure::error("no endpoint reported its status")) } else { Ok(found) }
}

fn voter_failure(error: Error) -> Failure {
    if error.is_from_learner() {
        Failure::error(format!("{error}: add a voter to --endpoints"))
    } else {
        Failure::error(error.explanation())
    }
}

fn finalize_failure(error: Error) -> Failure {
    // Even a failure to connect may follow an attempt that took effect.
    let is_refused = matches!(error, Error::Status(_)) && !error.is_uncertain();
    let advice = if !is_refused { "; it may still finalize, so check `etcdctl takeover status`" } else { "" };
    Failure::error(format!("{}{advice}", error.explanation()))
}
