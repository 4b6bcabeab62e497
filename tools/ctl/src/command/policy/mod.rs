//! Commands that manage the cluster's policy: prefix quotas, user limits and leader priorities.

pub mod leader_priority;
pub mod limit;
mod maximum;
pub mod quota;

use quorate_client::Client;
use quorate_client::failure::{ExitKind, Failure};
use quorate_client::output::{self, Format, Json, Object, Table};
use quorate_proto::policy::change::Change;
use quorate_proto::policy::{self as pb, GetRequest, GetResponse, UpdateRequest};

use crate::command::Setup;

/// One kind of rule in the policy.
trait Rule: Sized {
    /// The command that manages these rules.
    const COMMAND: &'static str;
    /// The subject comes last, because it can be long.
    const HEADER: &'static [&'static str];

    fn all(policy: GetResponse) -> Vec<Self>;
    /// Returns the prefix, user or member that the rule is for.
    fn subject(&self) -> &[u8];
    fn removal(self) -> Change;
    fn row(&self) -> Vec<String>;
    fn json(&self) -> Object;
}

/// Reads, changes and prints rules.
struct Editor {
    client: Client,
    format: Format,
}

impl Editor {
    async fn open(setup: Setup) -> Result<Self, Failure> {
        let (session, client) = setup.open().await?;
        match session.output.format {
            Format::Fields | Format::Protobuf => {
                Err(Failure::new(ExitKind::BadFeature, "unsupported output format: use simple, table or json"))
            }
            format => Ok(Self { client, format }),
        }
    }

    async fn all<R: Rule>(&mut self) -> Result<Vec<R>, Failure> {
        Ok(R::all(self.client.call(GetRequest {}).await?))
    }

    async fn find<R: Rule>(&mut self, subject: &[u8]) -> Result<Option<R>, Failure> {
        Ok(self.all::<R>().await?.into_iter().find(|rule| rule.subject() == subject))
    }

    async fn list<R: Rule>(&mut self) -> Result<(), Failure> {
        let rules = self.all::<R>().await?;
        self.print(&rules)
    }

    /// Applies `change`, and prints the resulting rule for `subject`.
    async fn set<R: Rule>(&mut self, subject: &[u8], change: Change) -> Result<(), Failure> {
        self.update(change).await?;
        let rule = self.find::<R>(subject).await?;
        self.print(rule.as_slice())
    }

    async fn delete<R: Rule>(&mut self, subject: &[u8]) -> Result<(), Failure> {
        let (command, name) = (R::COMMAND, output::printable(subject));
        let missing = || Failure::error(format!("found no {command} for {name}: see `etcdctl {command} list`"));
        let rule = self.find::<R>(subject).await?.ok_or_else(missing)?;
        let json = Json::from(vec![rule.json()]);
        self.update(rule.removal()).await?;
        output::write_line(&if self.format == Format::Json {
            json.to_string()
        } else {
            format!("Deleted the {command} for {name}")
        })
    }

    async fn update(&mut self, change: Change) -> Result<(), Failure> {
        self.client.call(UpdateRequest { changes: vec![pb::Change { change: Some(change) }] }).await?;
        Ok(())
    }

    fn print<R: Rule>(&self, rules: &[R]) -> Result<(), Failure> {
        let table = Table { header: R::HEADER, rows: rules.iter().map(R::row).collect() };
        match self.format {
            Format::Json => output::write_line(&Json::from(rules.iter().map(R::json).collect::<Vec<_>>()).to_string()),
            Format::Table => output::write(table.align_left(R::HEADER.len() - 1).render().as_bytes()),
            _ => output::write(&table.columns().into_bytes()),
        }
    }
}
