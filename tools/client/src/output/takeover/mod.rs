//! Output formats for the status of a takeover. The console shares their wording.

mod report;

use quorate_proto::takeover::{Comparison, Member, Server, Stage, StatusResponse};
pub use report::{InventoryComparison, TakeoverReport};

use super::{Json, Object, Style, Table};

/// One Quorate member's view of a takeover.
#[derive(Clone, Debug, PartialEq)]
pub struct TakeoverStatus(pub StatusResponse);

impl TakeoverStatus {
    /// Ranks the views of several members, highest first: a difference, an unfinished takeover, the newest agreement.
    pub fn relevance(&self) -> impl Ord + use<> {
        (self.differs(), self.0.stage() != Stage::Native, self.0.comparison.map(|result| result.agreed_revision))
    }

    pub fn differs(&self) -> bool {
        self.0.comparison.is_some_and(|comparison| comparison.differing_revision != 0)
    }

    /// Returns the stage's name and meaning.
    pub fn stage(&self) -> (&'static str, &'static str) {
        match self.0.stage() {
            Stage::Shadow => ("shadow", "Only learners run Quorate, so it can't affect the quorum."),
            Stage::Mixed => ("mixed", "Quorate votes, and uses etcd's peer protocol."),
            Stage::Ready => ("ready", "All members run Quorate. Each can still return to etcd."),
            Stage::Native => ("native", "The cluster uses Quorate's peer protocol."),
        }
    }

    pub fn comparison(&self) -> String {
        let own = self.name(self.0.member_id);
        match self.0.comparison {
            None => format!("{own} hasn't compared its data with a peer yet."),
            Some(Comparison { agreed_revision, differing_revision: 0, .. }) => {
                format!("{own} agrees with a peer up to revision {agreed_revision}.")
            }
            Some(Comparison { agreed_revision, differing_revision, differing_member_id }) => {
                let bound = if agreed_revision + 1 == differing_revision { "" } else { " or earlier" };
                let peer = self.name(differing_member_id);
                format!("{own} first differs from {peer} at revision {differing_revision}{bound}.")
            }
        }
    }

    pub fn next_step(&self) -> String {
        let [etcd, disconnected] = [Server::Etcd, Server::Unknown].map(|server| {
            let members = self.0.members.iter().filter(|member| member.server() == server);
            members.map(|member| self.name(member.id)).collect::<Vec<_>>().join(", ")
        });
        match self.0.stage() {
            _ if self.differs() => "Switch no more members. Read that revision on both, or the current one if it is \
                                    compacted, and replace the member that is wrong."
                .to_owned(),
            _ if !disconnected.is_empty() => format!("Start or remove the disconnected members: {disconnected}."),
            Stage::Shadow => format!(
                "Switch the etcd members to Quorate, one at a time: {etcd}. Or end the trial with `etcdctl member \
                 remove {:x}`.",
                self.0.member_id
            ),
            Stage::Mixed => format!("Switch the etcd members to Quorate, one at a time: {etcd}."),
            Stage::Ready => {
                "Run `etcdctl takeover finalize`. Afterwards, a return to etcd needs a stop of all members.".to_owned()
            }
            Stage::Native => "Nothing: no takeover is in progress.".to_owned(),
        }
    }

    pub fn members(&self) -> Table {
        let row = |member: &Member| {
            vec![
                format!("{:x}", member.id),
                member.name.clone(),
                server(member).to_owned(),
                member.version.clone(),
                if member.is_learner { "learner" } else { "voter" }.to_owned(),
            ]
        };
        Table {
            header: &["ID", "Name", "Server", "Peer version", "Role"],
            rows: self.0.members.iter().map(row).collect(),
        }
    }

    /// Returns a member's name, or else its ID.
    pub fn name(&self, id: u64) -> String {
        let member = self.0.members.iter().find(|member| member.id == id && !member.name.is_empty());
        member.map_or_else(|| format!("{id:x}"), |member| member.name.clone())
    }

    fn object(&self, style: Style) -> Object {
        let id = |id: u64| if style.hex { Json::from(format!("{id:x}")) } else { Json::from(id) };
        let member = |member: &Member| {
            Object::new()
                .always("id", id(member.id))
                .always("name", member.name.as_str())
                .always("is_learner", member.is_learner)
                .always("server", server(member))
                .always("version", member.version.as_str())
        };
        let comparison = |comparison: Comparison| {
            Object::new()
                .always("agreed_revision", comparison.agreed_revision)
                .always("differing_revision", comparison.differing_revision)
                .always("differing_member_id", id(comparison.differing_member_id))
        };
        Object::new()
            .always("member_id", id(self.0.member_id))
            .always("stage", self.stage().0)
            .always("etcd_version", self.0.etcd_version.as_str())
            .always("members", self.0.members.iter().map(member).collect::<Vec<_>>())
            .always("comparison", self.0.comparison.map(comparison))
    }
}

fn server(member: &Member) -> &'static str {
    match member.server() {
        Server::Etcd => "etcd",
        Server::Quorate => "quorate",
        Server::Unknown => "disconnected",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn status(stage: Stage, peer: Server, agreed_revision: i64, differing_revision: i64) -> TakeoverStatus {
        let member =
            |id, server: Server| Member { id, name: format!("m{id}"), server: server.into(), ..Default::default() };
        TakeoverStatus(StatusResponse {
            member_id: 1,
            stage: stage.into(),
            members: vec![member(1, Server::Quorate), member(2, peer)],
            comparison: Some(Comparison { agreed_revision, differing_revision, differing_member_id: 2 }),
            ..Default::default()
        })
    }

    #[test]
    fn next_step_depends_on_stage_members_and_data() {
        for (stage, peer, differing, expected) in [
            (Stage::Shadow, Server::Etcd, 0, "`etcdctl member remove 1`"),
            (Stage::Mixed, Server::Etcd, 0, "one at a time: m2."),
            (Stage::Mixed, Server::Unknown, 0, "disconnected members: m2."),
            (Stage::Ready, Server::Quorate, 0, "`etcdctl takeover finalize`"),
            (Stage::Ready, Server::Quorate, 7, "Switch no more members."),
        ] {
            let step = status(stage, peer, 6, differing).next_step();
            assert!(step.contains(expected), "{step}");
        }
    }

    #[test]
    fn difference_is_exact_only_after_agreed_revision() {
        let comparison = |agreed| status(Stage::Mixed, Server::Etcd, agreed, 7).comparison();
        assert_eq!(comparison(6), "m1 first differs from m2 at revision 7.");
        assert_eq!(comparison(0), "m1 first differs from m2 at revision 7 or earlier.");
    }

    #[test]
    fn difference_outranks_newer_agreement() {
        let relevance = |agreed, differing| status(Stage::Mixed, Server::Etcd, agreed, differing).relevance();
        assert!(relevance(6, 7) > relevance(90, 0));
    }
}
