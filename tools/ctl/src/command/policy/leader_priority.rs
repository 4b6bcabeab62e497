//! `etcdctl leader-priority`

use quorate_client::failure::Failure;
use quorate_client::output::{Object, Table, printable};
use quorate_client::{Client, Error};
use quorate_proto::etcdserverpb::MemberListRequest;
use quorate_proto::policy::change::Change;
use quorate_proto::policy::{self as pb, GetRequest, UpdateRequest};

use super::{Editor, Rule};
use crate::command::Setup;

#[derive(clap::Subcommand, Clone, Debug)]
pub(crate) enum LeaderPriority {
    /// Sets a member's priority; the healthy member with the highest one leads
    Set {
        /// The name in `etcdctl member list`
        member_name: String,
        /// The default is 1, and 0 avoids the leadership
        priority: u32,
    },
    /// Returns a member to the default priority, 1
    Delete { member_name: String },
    /// Lists the priorities that are set
    List,
}

impl LeaderPriority {
    pub(crate) async fn run(self, setup: Setup) -> Result<(), Failure> {
        let mut editor = Editor::open(setup).await?;
        match self {
            Self::Set { member_name, priority } => {
                check_member(&mut editor, &member_name).await?;
                let rule = pb::LeaderPriority { member_name: member_name.clone(), priority };
                update(&mut editor.client, Change::SetLeaderPriority(rule)).await?;
                editor.show::<pb::LeaderPriority>(member_name.as_bytes()).await.map(drop)
            }
            Self::Delete { member_name } => editor.delete::<pb::LeaderPriority>(member_name.as_bytes()).await,
            Self::List => editor.list::<pb::LeaderPriority>().await,
        }
    }
}

async fn update(client: &mut Client, change: Change) -> Result<(), Error> {
    client.call(UpdateRequest { changes: vec![pb::Change { change: Some(change) }] }).await.map(drop)
}

/// Rejects a typo or a member ID. The server accepts any name, because the member may join later.
async fn check_member(editor: &mut Editor, name: &str) -> Result<(), Failure> {
    let members = editor.client.call(MemberListRequest { linearizable: true }).await?.members;
    if members.iter().any(|member| member.name == name) {
        return Ok(());
    }
    let started = members.iter().filter(|member| !member.name.is_empty());
    let names: Vec<String> = started.map(|member| printable(member.name.as_bytes())).collect();
    Err(Failure::error(format!("no member is named {}: use one of {}", printable(name.as_bytes()), names.join(", "))))
}

impl Rule for pb::LeaderPriority {
    const COMMAND: &'static str = "leader-priority";

    async fn all(client: &mut Client) -> Result<Vec<Self>, Error> {
        Ok(client.call(GetRequest {}).await?.leader_priorities)
    }

    fn subject(&self) -> &[u8] {
        self.member_name.as_bytes()
    }

    async fn remove(self, client: &mut Client) -> Result<(), Error> {
        update(client, Change::RemoveLeaderPriority(self.member_name)).await
    }

    fn table(rules: &[Self]) -> Table {
        let rows = rules.iter().map(|rule| vec![rule.priority.to_string(), printable(rule.subject())]).collect();
        Table { header: &["priority", "member"], rows }
    }

    fn json(&self) -> Object {
        Object::new().always("member_name", self.member_name.as_str()).always("priority", self.priority)
    }
}
