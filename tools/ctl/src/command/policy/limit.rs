//! `etcdctl limit`

use quorate_client::failure::Failure;
use quorate_client::output::{self, Format, Json, Object, Table, printable};
use quorate_client::{Client, Error, rules};
use quorate_policy::{DEFAULT_USER, Kind, Maximum, deletion};
use quorate_proto::etcdserverpb::AuthUserListRequest;
use quorate_proto::tenants::{DisconnectRequest, DisconnectResponse};

use super::maximum::{self, NONE, Value};
use super::{Editor, Rule};
use crate::command::Setup;

#[derive(clap::Subcommand, Clone, Debug)]
pub(crate) enum Limit {
    /// Sets limits for a user, and keeps the user's others; `none` removes one
    Set(Set),
    /// Deletes the limits of a user
    Delete(Subject),
    /// Lists the limits
    List,
    /// Closes a user's connections to all members, which ends its watches and keepalive streams
    Disconnect {
        #[arg(value_name = "USER")]
        name: String,
    },
}

#[derive(clap::Args, Clone, Debug)]
#[group(required = true, multiple = false)]
pub(crate) struct Subject {
    /// A user, or the CN of a client certificate
    #[arg(value_name = "USER")]
    name: Option<String>,
    /// The default limit, which applies to each user without the role root
    #[arg(long)]
    default: bool,
}

#[derive(clap::Args, Clone, Debug)]
pub(crate) struct Set {
    #[command(flatten)]
    subject: Subject,
    /// Reads per second, on each member
    #[arg(long, value_name = "N", value_parser = Value::parse_limit)]
    reads_per_second: Option<Value>,
    /// Writes per second, on each member
    #[arg(long, value_name = "N", value_parser = Value::parse_limit)]
    writes_per_second: Option<Value>,
    /// Concurrent requests that read more than 100 keys or 4 MiB, on each member
    #[arg(long, value_name = "N", value_parser = Value::parse_limit)]
    max_expensive_ranges: Option<Value>,
    /// Watchers, on each member
    #[arg(long, value_name = "N", value_parser = Value::parse_limit)]
    max_watchers: Option<Value>,
    /// Leases granted from now on, in the whole cluster
    #[arg(long, value_name = "N", value_parser = Value::parse_limit)]
    max_leases: Option<Value>,
    /// Connections, on each member
    #[arg(long, value_name = "N", value_parser = Value::parse_limit)]
    max_connections: Option<Value>,
}

impl Limit {
    pub(crate) async fn run(self, setup: Setup) -> Result<(), Failure> {
        match self {
            Self::Set(set) => set.run(setup).await,
            Self::Delete(subject) => Editor::open(setup).await?.delete::<LimitRule>(subject.bytes()?).await,
            Self::List => Editor::open(setup).await?.list::<LimitRule>().await,
            Self::Disconnect { name } => disconnect(Editor::open(setup).await?, name).await,
        }
    }
}

impl Subject {
    fn bytes(&self) -> Result<&[u8], Failure> {
        match self.name.as_deref() {
            _ if self.default => Ok(DEFAULT_USER),
            // An unset shell variable must not limit everybody.
            None | Some("") => Err(Failure::error("a limit needs the name of a user, or --default")),
            Some(name) => Ok(name.as_bytes()),
        }
    }
}

impl Set {
    async fn run(self, setup: Setup) -> Result<(), Failure> {
        let flags = [
            (Maximum::Reads, self.reads_per_second),
            (Maximum::Writes, self.writes_per_second),
            (Maximum::ExpensiveRanges, self.max_expensive_ranges),
            (Maximum::Watchers, self.max_watchers),
            (Maximum::Leases, self.max_leases),
            (Maximum::Connections, self.max_connections),
        ];
        let subject = self.subject.bytes()?;
        let edit = maximum::edit(Kind::Limit, subject, &flags)?;
        let mut editor = Editor::open(setup).await?;
        rules::edit(&mut editor.client, edit).await?;
        editor.show::<LimitRule>(subject).await?;
        let Some(name) = self.subject.name else { return Ok(()) };
        // The limit is set, so a failed lookup must not fail the command.
        let users = editor.client.without_warnings().call(AuthUserListRequest {}).await;
        if users.is_ok_and(|list| !list.users.contains(&name)) {
            let name = printable(name.as_bytes());
            eprintln!("Note: there is no user {name}. The limit applies to a certificate with this CN, or a new user.");
        }
        Ok(())
    }
}

async fn disconnect(mut editor: Editor, user: String) -> Result<(), Failure> {
    let DisconnectResponse { connections, missing } = editor.client.call(DisconnectRequest { user }).await?;
    output::write_line(&match editor.format {
        Format::Json => Json::from(Object::new().always("connections", connections)).to_string(),
        _ => format!("Closed connections: {connections}"),
    })?;
    if missing.is_empty() {
        return Ok(());
    }
    let missing: Vec<_> = missing.iter().map(|member| format!("{} ({})", member.name, member.reason)).collect();
    Err(Failure::error(format!("the user may still be connected to {}", printable(missing.join(", ").as_bytes()))))
}

struct LimitRule(quorate_policy::Rule);

impl Rule for LimitRule {
    const COMMAND: &'static str = "limit";

    async fn all(client: &mut Client) -> Result<Vec<Self>, Error> {
        Ok(rules::list(client).await?.into_iter().filter(|rule| rule.kind() == Kind::Limit).map(Self).collect())
    }

    fn subject(&self) -> &[u8] {
        &self.0.subject
    }

    async fn remove(self, client: &mut Client) -> Result<(), Error> {
        rules::edit(client, deletion(Kind::Limit, self.0.subject)).await
    }

    fn table(rules: &[Self]) -> Table {
        let is_used = |maximum: Maximum| rules.iter().any(|rule| maximum.value_in(&rule.0).is_some());
        let is_wide = Maximum::all(Kind::Limit).any(|maximum| !maximum.is_v1() && is_used(maximum));
        let header: &[&str] = if is_wide {
            &[
                "reads per second",
                "writes per second",
                "max expensive ranges",
                "max watchers",
                "max leases",
                "max connections",
                "user",
            ]
        } else {
            &["reads per second", "writes per second", "max expensive ranges", "user"]
        };
        let row = |Self(rule): &Self| {
            let maxima = Maximum::all(Kind::Limit).filter(|maximum| is_wide || maximum.is_v1());
            let cells = maxima.map(|maximum| maximum.value_in(rule).map_or(NONE.to_owned(), |value| value.to_string()));
            cells.chain([Self::name(&rule.subject)]).collect()
        };
        Table { header, rows: rules.iter().map(row).collect() }
    }

    fn json(&self) -> Object {
        let Self(rule) = self;
        Object::new()
            .always("user", &*String::from_utf8_lossy(&rule.subject))
            .always("reads_per_second", Maximum::Reads.value_in(rule))
            .always("writes_per_second", Maximum::Writes.value_in(rule))
            .always("max_expensive_ranges", Maximum::ExpensiveRanges.value_in(rule))
            .always("max_watchers", Maximum::Watchers.value_in(rule))
            .always("max_leases", Maximum::Leases.value_in(rule))
            .always("max_connections", Maximum::Connections.value_in(rule))
    }

    fn name(subject: &[u8]) -> String {
        if subject == DEFAULT_USER { "(default)".to_owned() } else { printable(subject) }
    }
}
