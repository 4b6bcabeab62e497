//! `etcdctl limit`

use quorate_client::failure::Failure;
use quorate_client::output::{Object, printable};
use quorate_proto::etcdserverpb::AuthUserListRequest;
use quorate_proto::policy::change::Change;
use quorate_proto::policy::{GetResponse, UserLimit};

use super::maximum::{NONE, parse_limit};
use super::{Editor, Rule};
use crate::command::Setup;

#[derive(clap::Subcommand, Clone, Debug)]
pub(crate) enum Limit {
    /// Sets limits for a user, and keeps the user's others; `none` removes one
    Set(Set),
    /// Deletes the limits of a user
    Delete {
        #[arg(value_name = "USER")]
        name: String,
    },
    /// Lists the limits
    List,
}

#[derive(clap::Args, Clone, Debug)]
pub(crate) struct Set {
    /// A user, or the CN of a client certificate
    #[arg(value_name = "USER")]
    name: String,
    /// Reads per second, on each member
    #[arg(long, value_name = "N", value_parser = parse_limit)]
    reads_per_second: Option<u32>,
    /// Writes per second, on each member
    #[arg(long, value_name = "N", value_parser = parse_limit)]
    writes_per_second: Option<u32>,
    /// Concurrent requests that read more than 100 keys or 4 MiB, on each member
    #[arg(long, value_name = "N", value_parser = parse_limit)]
    max_expensive_ranges: Option<u32>,
}

impl Limit {
    pub(crate) async fn run(self, setup: Setup) -> Result<(), Failure> {
        match self {
            Self::Set(set) => set.run(setup).await,
            Self::Delete { name } => Editor::open(setup).await?.delete::<UserLimit>(name.as_bytes()).await,
            Self::List => Editor::open(setup).await?.list::<UserLimit>().await,
        }
    }
}

impl Set {
    async fn run(self, setup: Setup) -> Result<(), Failure> {
        let Self { name, reads_per_second, writes_per_second, max_expensive_ranges } = self;
        if reads_per_second.or(writes_per_second).or(max_expensive_ranges).is_none() {
            return Err(Failure::bad_args(
                "limit set needs --reads-per-second, --writes-per-second or --max-expensive-ranges",
            ));
        }
        let mut editor = Editor::open(setup).await?;
        let old = editor.find::<UserLimit>(name.as_bytes()).await?.unwrap_or_default();
        let limit = UserLimit {
            user: name.clone(),
            reads_per_second: reads_per_second.unwrap_or(old.reads_per_second),
            writes_per_second: writes_per_second.unwrap_or(old.writes_per_second),
            max_expensive_ranges: max_expensive_ranges.unwrap_or(old.max_expensive_ranges),
        };
        editor.set::<UserLimit>(name.as_bytes(), Change::SetUserLimit(limit)).await?;
        // The limit is set, so a failed lookup must not fail the command.
        let users = editor.client.without_warnings().call(AuthUserListRequest {}).await;
        if users.is_ok_and(|list| !list.users.contains(&name)) {
            let name = printable(name.as_bytes());
            eprintln!("Note: there is no user {name}. The limit applies to a certificate with this CN, or a new user.");
        }
        Ok(())
    }
}

impl Rule for UserLimit {
    const COMMAND: &'static str = "limit";
    const HEADER: &'static [&'static str] = &["reads per second", "writes per second", "max expensive ranges", "user"];

    fn all(policy: GetResponse) -> Vec<Self> {
        policy.user_limits
    }

    fn subject(&self) -> &[u8] {
        self.user.as_bytes()
    }

    fn removal(self) -> Change {
        Change::RemoveUserLimit(self.user)
    }

    fn row(&self) -> Vec<String> {
        let cell = |limit: u32| if limit == 0 { NONE.to_owned() } else { limit.to_string() };
        vec![
            cell(self.reads_per_second),
            cell(self.writes_per_second),
            cell(self.max_expensive_ranges),
            printable(self.subject()),
        ]
    }

    fn json(&self) -> Object {
        let or_null = |limit: u32| (limit != 0).then_some(limit);
        Object::new()
            .always("user", self.user.as_str())
            .always("reads_per_second", or_null(self.reads_per_second))
            .always("writes_per_second", or_null(self.writes_per_second))
            .always("max_expensive_ranges", or_null(self.max_expensive_ranges))
    }
}
