//! Commands that manage the cluster's policy: prefix quotas, user limits and leader priorities.

pub mod leader_priority;
pub mod limit;
mod maximum;
pub mod quota;

use quorate_client::failure::{ExitKind, Failure};
use quorate_client::output::{self, Format, Json, Object, Table};
use quorate_client::{Client, Error};

use crate::command::Setup;

/// One kind of rule in the policy.
trait Rule: Sized {
    /// The command that manages these rules.
    const COMMAND: &'static str;

    async fn all(client: &mut Client) -> Result<Vec<Self>, Error>;
    /// Returns the prefix, user or member that the rule is for.
    fn subject(&self) -> &[u8];
    async fn remove(self, client: &mut Client) -> Result<(), Error>;
    /// The subject comes last, because it can be long. Scripts count columns, so the optional ones appear only
    /// if a rule uses them.
    fn table(rules: &[Self]) -> Table;
    fn json(&self) -> Object;

    fn name(subject: &[u8]) -> String {
        output::printable(subject)
    }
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

    async fn find<R: Rule>(&mut self, subject: &[u8]) -> Result<Option<R>, Failure> {
        Ok(R::all(&mut self.client).await?.into_iter().find(|rule| rule.subject() == subject))
    }

    async fn list<R: Rule>(&mut self) -> Result<(), Failure> {
        let rules = R::all(&mut self.client).await?;
        self.print(&rules)
    }

    /// Prints and returns the rule for `subject`.
    async fn show<R: Rule>(&mut self, subject: &[u8]) -> Result<Option<R>, Failure> {
        let rule = self.find::<R>(subject).await?;
        self.print(rule.as_slice())?;
        Ok(rule)
    }

    async fn delete<R: Rule>(&mut self, subject: &[u8]) -> Result<(), Failure> {
        let (command, name) = (R::COMMAND, R::name(subject));
        let missing = || Failure::error(format!("found no {command} for {name}: see `etcdctl {command} list`"));
        let rule = self.find::<R>(subject).await?.ok_or_else(missing)?;
        let json = Json::from(vec![rule.json()]);
        rule.remove(&mut self.client).await?;
        output::write_line(&if self.format == Format::Json {
            json.to_string()
        } else {
            format!("Deleted the {command} for {name}")
        })
    }

    fn print<R: Rule>(&self, rules: &[R]) -> Result<(), Failure> {
        let table = R::table(rules);
        let subject_column = table.header.len() - 1;
        match self.format {
            Format::Json => output::write_line(&Json::from(rules.iter().map(R::json).collect::<Vec<_>>()).to_string()),
            Format::Table => output::write(table.align_left(subject_column).render().as_bytes()),
            _ => output::write(&table.columns().into_bytes()),
        }
    }
}
