//! Asks all members for their part of the status. A failure becomes a line of the output.

use futures::StreamExt;
use futures::future::join_all;
use futures::stream::FuturesUnordered;
use quorate_client::globals::Globals;
use quorate_client::output::{InventoryComparison, TakeoverReport, TakeoverStatus};
use quorate_client::{Client, Endpoint, Error};
use quorate_format::secret;
use quorate_proto::etcdserverpb as pb;
use quorate_proto::takeover::{ClientUrls, ReportRequest, Server};
use quorate_rpc::Call;

use super::compare::{self, Candidate};
use super::inventory::Etcd;

/// `client` is connected to the member whose status the report has.
pub(super) async fn complete(report: &mut TakeoverReport, globals: &Globals, mut client: Client) {
    let status = report.status.clone();
    // If this fails, it does so again below.
    let urls = client.call(ReportRequest {}).await.map(|own| own.client_urls).unwrap_or_default();
    let finder = Finder { globals, client, urls };
    let members = status.0.members.iter().filter(|member| member.server() == Server::Quorate);
    let found = members.clone().map(|member| finder.call(member.id, ReportRequest {}, |response| response.member_id));
    let found = join_all(found).await;
    let mut reached = Vec::new();
    for (member, found) in members.zip(found) {
        let name = status.name(member.id);
        match found {
            Ok((client, response)) => {
                report.add(response);
                reached.push((name, client));
            }
            Err(reason) => {
                report
                    .warnings
                    .insert(format!("{name}'s clients, warnings, users, roles and leases are unknown: {reason}."));
            }
        }
    }
    report.inventory = compare_with_etcd(&finder, &status, reached).await.unwrap_or_else(|reason| {
        let skipped = vec![format!("users, roles and leases: {reason}")];
        InventoryComparison { skipped, ..Default::default() }
    });
}

/// A member publishes its client URLs when it first joins. After a restore, etcd members never do.
pub(super) async fn find_absent_members(report: &mut TakeoverReport, mut client: Client) {
    // A learner doesn't serve the list.
    let Ok(list) = client.call(pb::MemberListRequest::default()).await else { return };
    let absent = list.members.into_iter().filter(|member| member.client_ur_ls.is_empty());
    report.absent = absent.map(|one| if one.name.is_empty() { format!("{:x}", one.id) } else { one.name }).collect();
}

async fn compare_with_etcd(
    finder: &Finder<'_>,
    status: &TakeoverStatus,
    members: Vec<(String, Client)>,
) -> Result<InventoryComparison, String> {
    let voters = status.0.members.iter().filter(|member| member.server() == Server::Etcd && !member.is_learner);
    let voters: Vec<u64> = voters.map(|member| member.id).collect();
    if voters.is_empty() {
        return Err("no connected voter runs etcd".to_owned());
    }
    let candidates = join_all(members.into_iter().map(|(name, client)| Candidate::read(name, client))).await;
    if candidates.iter().all(|candidate| candidate.failure.is_some()) {
        let failure = candidates.into_iter().find_map(|candidate| candidate.failure);
        return Err(failure.unwrap_or_else(|| "no Quorate member reports them".to_owned()));
    }
    let found = voters.iter().map(|&id| async move {
        let sender = |response: &pb::StatusResponse| response.header.as_ref().map_or(0, |header| header.member_id);
        let name = status.name(id);
        match finder.call(id, pb::StatusRequest {}, sender).await {
            Ok((client, response)) => Ok(Etcd { name, client, is_leader: response.leader == id }),
            Err(reason) => Err(format!("{name}: {reason}")),
        }
    });
    let best = join_all(found).await.into_iter().max_by_key(|etcd| etcd.as_ref().ok().map(|etcd| etcd.is_leader));
    compare::run(best.ok_or("no voter responds")??, candidates).await
}

struct Finder<'a> {
    globals: &'a Globals,
    client: Client,
    urls: Vec<ClientUrls>,
}

impl Finder<'_> {
    /// Calls the member `id`. Its own URLs may be unreachable from here, so this also tries `--endpoints`.
    async fn call<C: Call>(
        &self,
        id: u64,
        request: C,
        sender: fn(&C::Response) -> u64,
    ) -> Result<(Client, C::Response), String> {
        let own: Vec<String> =
            self.urls.iter().filter(|one| one.member_id == id).flat_map(|one| one.urls.clone()).collect();
        let mut urls = [own.clone(), self.globals.endpoint_list()].concat();
        urls.sort();
        urls.dedup();
        let mut attempts = FuturesUnordered::new();
        for url in urls {
            let Ok(endpoint) = Endpoint::parse(&url, self.globals) else { continue };
            let (mut client, request) = (self.client.with_endpoint(endpoint), request.clone());
            attempts.push(async move {
                let result = client.call(request).await;
                (url, client, result)
            });
        }
        let mut reason = "its client URL doesn't lead to it, so add it to --endpoints".to_owned();
        while let Some((url, client, result)) = attempts.next().await {
            match result {
                Ok(response) if sender(&response) == id => return Ok((client, response)),
                Err(error) if own.is_empty() || own.contains(&url) => reason = explain(&error),
                Ok(_) | Err(_) => {}
            }
        }
        Err(reason)
    }
}

pub(super) fn explain(error: &Error) -> String {
    match error.message() {
        Some("etcdserver: permission denied") => "that needs the role root".to_owned(),
        _ => secret::urls(&error.explanation()),
    }
}
