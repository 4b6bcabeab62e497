//! The Takeover service, which reports and finalizes the takeover of a running etcd cluster.

use quorate_consensus::Handle;
use quorate_proto::takeover::takeover_server::Takeover;
use quorate_proto::takeover::{FinalizeRequest, FinalizeResponse, Server, StatusRequest, StatusResponse};
use quorate_store::auth::Caller;
use tonic::{Request, Response, Status};

use super::auth::Credentials;
use super::member::Member;
use crate::status;

pub struct Service {
    member: Member,
}

impl Service {
    pub fn new(member: Member) -> Self {
        Self { member }
    }
}

#[tonic::async_trait]
impl Takeover for Service {
    async fn status(&self, request: Request<StatusRequest>) -> Result<Response<StatusResponse>, Status> {
        let (credentials, _) = Credentials::split(request);
        self.member.authorize(&credentials, Caller::check_authenticated).await?.confirm(&self.member)?;
        Ok(Response::new(current_status(self.member.raft())))
    }

    async fn finalize(&self, request: Request<FinalizeRequest>) -> Result<Response<FinalizeResponse>, Status> {
        let (credentials, _) = Credentials::split(request);
        self.member.authorize(&credentials, Caller::check_admin).await?.confirm(&self.member)?;
        let obstacles = obstacles(&current_status(self.member.raft())).join("; ");
        if !obstacles.is_empty() {
            return Err(Status::failed_precondition(format!("etcdserver: can't finalize the takeover: {obstacles}")));
        }
        self.member.raft().finalize().await.map_err(status::raft)?;
        Ok(Response::new(FinalizeResponse {}))
    }
}

pub(super) fn current_status(raft: &Handle) -> StatusResponse {
    match raft.mixed() {
        Some(mixed) => mixed.takeover_status(raft),
        None => StatusResponse { member_id: raft.identity().member_id, ..Default::default() },
    }
}

/// Returns the reasons to refuse finalization, each with its fix.
fn obstacles(status: &StatusResponse) -> Vec<String> {
    let name = |id: u64| match status.members.iter().find(|member| member.id == id && !member.name.is_empty()) {
        Some(member) => format!("{} ({id:x})", member.name),
        None => format!("{id:x}"),
    };
    let members = status.members.iter().filter_map(|member| match member.server() {
        Server::Etcd => Some(format!("member {} runs etcd, so switch it to Quorate", name(member.id))),
        Server::Unknown => Some(format!("member {} is disconnected, so start or remove it", name(member.id))),
        Server::Quorate => None,
    });
    let difference = status.comparison.filter(|comparison| comparison.differing_revision != 0).map(|comparison| {
        format!(
            "the data of members {} and {} differs at revision {}, so replace the one that is wrong",
            name(status.member_id),
            name(comparison.differing_member_id),
            comparison.differing_revision
        )
    });
    members.chain(difference).collect()
}

#[cfg(test)]
mod tests {
    use quorate_proto::takeover::{Comparison, Member};

    use super::*;

    fn status(members: &[(&str, Server)], differing_revision: i64) -> StatusResponse {
        let members = (0xa..).zip(members).map(|(id, &(name, server))| Member {
            id,
            name: name.to_owned(),
            server: server.into(),
            ..Default::default()
        });
        let comparison = Some(Comparison { agreed_revision: 6, differing_revision, differing_member_id: 0xb });
        StatusResponse { member_id: 0xa, members: members.collect(), comparison, ..Default::default() }
    }

    #[test]
    fn refusal_names_etcd_members_and_disconnected_members() {
        assert_eq!(
            obstacles(&status(&[("m0", Server::Quorate), ("m1", Server::Etcd), ("", Server::Unknown)], 0)),
            ["member m1 (b) runs etcd, so switch it to Quorate", "member c is disconnected, so start or remove it"]
        );
    }

    #[test]
    fn quorate_members_may_finalize_unless_their_data_differs() {
        let members = [("m0", Server::Quorate), ("m1", Server::Quorate)];
        assert!(obstacles(&status(&members, 0)).is_empty());
        assert!(obstacles(&status(&members, 7)).concat().contains("m0 (a) and m1 (b) differs at revision 7"));
    }
}
