//! Membership operations shared by the gRPC Cluster service and `/v2/members`.

use std::time::SystemTime;

use quorate_config::Url;
use quorate_config::url::to_strings;
use quorate_consensus::{self as consensus, Change};
use quorate_member::identity;
use quorate_proto::served::etcdserverpb as pb;
use tonic::Status;

use crate::client::member::Member;
use crate::status;

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("the peer URLs are invalid")]
    BadUrls,
    #[error(transparent)]
    Raft(#[from] consensus::Error),
}

impl From<Error> for Status {
    fn from(error: Error) -> Self {
        match error {
            Error::BadUrls => status::bad_member_urls(),
            Error::Raft(error) => status::raft(error),
        }
    }
}

/// Returns all members sorted by ID, with the names and client URLs that they published at startup.
pub fn list(member: &Member) -> Vec<pb::Member> {
    let attributes = member.store().member_attributes();
    let mut members: Vec<pb::Member> = member
        .raft()
        .applied_members()
        .into_iter()
        .map(|peer| {
            let attrs = attributes.iter().find(|(id, _)| *id == peer.id).map(|(_, attrs)| attrs.clone());
            let attrs = attrs.unwrap_or_default();
            pb::Member {
                id: peer.id,
                name: attrs.name,
                peer_ur_ls: peer.peer_urls,
                client_ur_ls: attrs.client_urls,
                is_learner: peer.is_learner,
            }
        })
        .collect();
    members.sort_by_key(|member| member.id);
    members
}

/// Adds a member. Returns the new member, and all members after the change.
pub async fn add(
    member: &Member,
    peer_urls: &[String],
    is_learner: bool,
) -> Result<(pb::Member, Vec<pb::Member>), Error> {
    let urls = parse(member, peer_urls)?;
    let id = new_id(member, &urls).await?;
    let peer_urls = to_strings(&urls);
    let all = change(member, Change::Add { id, peer_urls: peer_urls.clone(), learner: is_learner }).await?;
    Ok((pb::Member { id, peer_ur_ls: peer_urls, is_learner, ..Default::default() }, all))
}

/// Returns an id for a new member. As in etcd, it depends on the current second. Ids of removed members must not be
/// reused, so if the id is taken, the next second is tried.
async fn new_id(member: &Member, urls: &[Url]) -> Result<u64, Error> {
    member.raft().read_barrier().await?;
    let now = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
    let is_used =
        |id| member.store().is_removed_member(id) || member.raft().status().members.iter().any(|peer| peer.id == id);
    let mut seconds = now.as_secs() as i64;
    loop {
        let id = identity::member_id(urls, "", Some(seconds));
        if !is_used(id) {
            return Ok(id);
        }
        seconds += 1;
    }
}

/// Changes the peer URLs of a member. Returns all members after the change.
pub async fn update(member: &Member, id: u64, peer_urls: &[String]) -> Result<Vec<pb::Member>, Error> {
    let peer_urls = to_strings(&parse(member, peer_urls)?);
    change(member, Change::Update { id, peer_urls }).await
}

/// Changes the membership. Returns all members after the change.
pub async fn change(member: &Member, change: Change) -> Result<Vec<pb::Member>, Error> {
    change_with_token(member, change, None).await
}

/// Like [`change`]. An etcd leader needs the client's auth token for a promotion.
pub async fn change_with_token(
    member: &Member,
    change: Change,
    token: Option<String>,
) -> Result<Vec<pb::Member>, Error> {
    tracing::info!(?change, "changing the members");
    let removed = match change {
        Change::Remove(id) => Some(id),
        _ => None,
    };
    let raft = member.raft();
    raft.change_members_with_token(change.clone(), token).await?;
    // A member that has removed itself doesn't receive the change, so it can't wait for it.
    if removed != Some(raft.identity().member_id) {
        // The new membership may have no quorum, which the barrier needs.
        tokio::select! {
            biased;
            () = wait_until_listed(member, &change) => {}
            confirmed = raft.read_barrier() => {
                confirmed?;
            }
        }
    }
    let mut members = list(member);
    members.retain(|member| Some(member.id) != removed);
    Ok(members)
}

/// Waits until [`list`] shows an addition or a removal. Never returns for other changes.
async fn wait_until_listed(member: &Member, change: &Change) {
    let is_listed = || match *change {
        Change::Add { id, learner, .. } => {
            list(member).iter().any(|listed| (listed.id, listed.is_learner) == (id, learner))
        }
        Change::Remove(id) => list(member).iter().all(|listed| listed.id != id),
        _ => false,
    };
    let mut status = member.raft().watch_status();
    while !is_listed() {
        if status.changed().await.is_err() {
            return std::future::pending().await;
        }
    }
}

/// Parses the URLs and sorts them, as etcd does.
fn parse(member: &Member, raw_urls: &[String]) -> Result<Vec<Url>, Error> {
    let mut urls = raw_urls.iter().map(|url| Url::parse(url)).collect::<Result<Vec<_>, _>>();
    if let Ok(urls) = &mut urls {
        urls.sort();
    }
    let is_usable = |url: &Url| member.raft().engine().accepts_peer_url(url.as_str());
    urls.ok().filter(|urls| !urls.is_empty() && urls.iter().all(is_usable)).ok_or(Error::BadUrls)
}
