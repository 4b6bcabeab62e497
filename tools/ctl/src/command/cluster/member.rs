//! `etcdctl member`

use prost::Message;
use quorate_client::failure::Failure;
use quorate_client::go;
use quorate_client::output::{Format, MemberChange, MemberChangeOutput, write_line};
use quorate_proto::etcdserverpb::{
    MemberAddRequest, MemberListRequest, MemberPromoteRequest, MemberRemoveRequest, MemberUpdateRequest,
};
use quorate_restore::peer_url;

use crate::command::Setup;
use crate::command::kv::get::is_serializable;

#[derive(clap::Subcommand, Clone, Debug)]
pub(crate) enum Member {
    /// Lists all members in the cluster
    List {
        /// Linearizable(l) or Serializable(s)
        #[arg(long, default_value = "l", value_name = "l|s")]
        consistency: String,
    },
    /// Adds a member into the cluster
    Add {
        /// Peer URLs of the new member, separated by commas
        #[arg(long, default_value = "", hide_default_value = true, value_name = "LIST")]
        peer_urls: String,
        /// Add the member as a learner, which doesn't vote yet
        #[arg(long)]
        learner: bool,
        #[arg(value_name = "NAME")]
        args: Vec<String>,
    },
    /// Removes a member from the cluster
    Remove {
        #[arg(value_name = "MEMBER_ID")]
        args: Vec<String>,
    },
    /// Updates a member in the cluster
    Update {
        /// New peer URLs of the member, separated by commas
        #[arg(long, default_value = "", hide_default_value = true, value_name = "LIST")]
        peer_urls: String,
        #[arg(value_name = "MEMBER_ID")]
        args: Vec<String>,
    },
    /// Promotes a non-voting member in the cluster
    Promote {
        #[arg(value_name = "MEMBER_ID")]
        args: Vec<String>,
    },
}

impl Member {
    pub(crate) async fn run(self, setup: Setup) -> Result<(), Failure> {
        match self {
            Member::List { consistency } => {
                let linearizable = !is_serializable(&consistency)?;
                let (session, mut client) = setup.open().await?;
                session.output.print(&client.call(MemberListRequest { linearizable }).await?)
            }
            Member::Add { peer_urls, learner, args } => add(setup, &args, &peer_urls, learner).await,
            Member::Remove { args } => {
                let id = member_id(&args)?;
                let (session, mut client) = setup.open().await?;
                let response = client.call(MemberRemoveRequest { id }).await?;
                let encoded = response.encode_to_vec();
                let (header, members) = (response.header, response.members);
                session.output.print(&MemberChangeOutput {
                    id,
                    change: MemberChange::Removed,
                    header,
                    members,
                    encoded,
                })
            }
            Member::Update { peer_urls, args } => {
                let id = member_id(&args)?;
                let peer_ur_ls = url_list(&peer_urls)?;
                let (session, mut client) = setup.open().await?;
                check_urls(&peer_ur_ls)?;
                let response = client.call(MemberUpdateRequest { id, peer_ur_ls }).await?;
                let encoded = response.encode_to_vec();
                let (header, members) = (response.header, response.members);
                session.output.print(&MemberChangeOutput {
                    id,
                    change: MemberChange::Updated,
                    header,
                    members,
                    encoded,
                })
            }
            Member::Promote { args } => {
                let id = member_id(&args)?;
                let (session, mut client) = setup.open().await?;
                let response = client.call(MemberPromoteRequest { id }).await?;
                let encoded = response.encode_to_vec();
                let (header, members) = (response.header, response.members);
                session.output.print(&MemberChangeOutput {
                    id,
                    change: MemberChange::Promoted,
                    header,
                    members,
                    encoded,
                })
            }
        }
    }
}

/// Adds a member and prints the settings to start it with.
async fn add(setup: Setup, args: &[String], peer_urls: &str, is_learner: bool) -> Result<(), Failure> {
    let name = match args {
        [] => return Err(Failure::bad_args("member name not provided")),
        [name] => name,
        _ => {
            let mut text = "too many arguments".to_owned();
            for url in args.iter().filter(|arg| arg.to_lowercase().starts_with("http")) {
                text.push_str(&format!(", did you mean --peer-urls={url}"));
            }
            return Err(Failure::bad_args(text));
        }
    };
    let peer_ur_ls = url_list(peer_urls)?;
    let (session, mut client) = setup.open().await?;
    check_urls(&peer_ur_ls)?;
    let response = client.call(MemberAddRequest { peer_ur_ls, is_learner }).await?;
    let encoded = response.encode_to_vec();
    let added = response.member.unwrap_or_default();
    let id = added.id;
    let initial_cluster: Vec<String> = response
        .members
        .iter()
        .flat_map(|member| {
            let name = if member.id == id { name } else { &member.name };
            member.peer_ur_ls.iter().map(move |url| format!("{name}={url}"))
        })
        .collect();
    let change = MemberChange::Added(added);
    session.output.print(&MemberChangeOutput {
        id,
        change,
        header: response.header,
        members: response.members,
        encoded,
    })?;
    if session.output.format == Format::Simple {
        write_line("")?;
        write_line(&format!("ETCD_NAME={}", go::quote(name.as_bytes())))?;
        write_line(&format!("ETCD_INITIAL_CLUSTER={}", go::quote(initial_cluster.join(",").as_bytes())))?;
        write_line(&format!("ETCD_INITIAL_ADVERTISE_PEER_URLS={}", go::quote(peer_urls.as_bytes())))?;
        write_line("ETCD_INITIAL_CLUSTER_STATE=\"existing\"")?;
    }
    Ok(())
}

fn url_list(urls: &str) -> Result<Vec<String>, Failure> {
    if urls.is_empty() {
        return Err(Failure::bad_args("member peer urls not provided"));
    }
    Ok(urls.split(',').map(|url| url.trim().to_owned()).collect())
}

/// Validates the URLs locally, because the server's error doesn't name the invalid one.
fn check_urls(urls: &[String]) -> Result<(), Failure> {
    peer_url::parse_list(urls.iter().map(String::as_str)).map(drop).map_err(Failure::error)
}

fn member_id(args: &[String]) -> Result<u64, Failure> {
    let [id] = args else {
        return Err(Failure::bad_args("member ID is not provided"));
    };
    go::parse_uint(id, 16)
        .map_err(|error| Failure::bad_args(format!("bad member ID arg ({error}), expecting ID in Hex")))
}
