//! `etcdctl leader-priority`

use quorate_client::failure::Failure;
use quorate_client::output::{Object, printable};
use quorate_proto::etcdserverpb::MemberListRequest;
use quorate_proto::policy::change::Change;
use quorate_proto::policy::{self as pb, GetResponse};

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
                editor.set::<pb::LeaderPriority>(member_name.as_bytes(), Change::SetLeaderPriority(rule)).await
            }
            Self::Delete { member_name } => editor.delete::<pb::LeaderPriority>(member_name.as_bytes()).await,
            Self::List => editor.list::<pb::LeaderPriority>().await,
        }
    }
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
    const HEADER: &'static [&'static str] = &["priority", "member"];

    fn all(policy: GetResponse) -> Vec<Self> {
        policy.leader_priorities
    }

    fn subject(&self) -> &[u8] {
        self.member_name.as_bytes()
    }

    fn removal(self) -> Change {
        Change::RemoveLeaderPriority(self.member_name)
    }

    fn row(&self) -> Vec<String> {
        vec![self.priority.to_string(), printable(self.subject())]
    }

    fn json(&self) -> Object {
        Object::new().always("member_name", self.member_name.as_str()).always("priority", self.priority)
    }
}
