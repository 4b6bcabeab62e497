//! `etcdctl quota`

use std::ffi::OsString;
use std::os::unix::ffi::OsStrExt;

use quorate_client::failure::Failure;
use quorate_client::output::{Json, Object, Table, printable};
use quorate_client::{Client, Error, rules};
use quorate_format::go_size::format_size;
use quorate_policy::Maximum::{self, Bytes, DbBytes, HistoryBytes, Keys};
use quorate_policy::{Kind, deletion};

use super::maximum::{self, NONE, Value};
use super::{Editor, Rule};
use crate::command::Setup;

#[derive(clap::Subcommand, Clone, Debug)]
pub(crate) enum Quota {
    /// Sets maxima for a prefix, and keeps its others; `none` removes one
    Set(Set),
    /// Deletes the quota of a prefix
    Delete { prefix: OsString },
    /// Lists the quotas and their usage
    List,
}

#[derive(clap::Args, Clone, Debug)]
pub(crate) struct Set {
    /// The prefix of the keys; '' covers all
    prefix: OsString,
    /// Number of keys
    #[arg(long, value_name = "N", value_parser = Value::parse_count)]
    max_keys: Option<Value>,
    /// Size of the current keys and values, such as 10MB or 1GiB
    #[arg(long, value_name = "SIZE", value_parser = Value::parse_size)]
    max_bytes: Option<Value>,
    /// Size of the old versions that aren't compacted yet
    #[arg(long, value_name = "SIZE", value_parser = Value::parse_size)]
    max_history_bytes: Option<Value>,
    /// Size of all versions with their overhead, as the database's quota counts it
    #[arg(long, value_name = "SIZE", value_parser = Value::parse_size)]
    max_db_bytes: Option<Value>,
}

impl Quota {
    pub(crate) async fn run(self, setup: Setup) -> Result<(), Failure> {
        match self {
            Self::Set(set) => set.run(setup).await,
            Self::Delete { prefix } => Editor::open(setup).await?.delete::<QuotaRule>(prefix.as_bytes()).await,
            Self::List => Editor::open(setup).await?.list::<QuotaRule>().await,
        }
    }
}

impl Set {
    async fn run(self, setup: Setup) -> Result<(), Failure> {
        let Self { prefix, max_keys, max_bytes, max_history_bytes, max_db_bytes } = self;
        let flags = [(Keys, max_keys), (Bytes, max_bytes), (HistoryBytes, max_history_bytes), (DbBytes, max_db_bytes)];
        let edit = maximum::edit(Kind::Quota, prefix.as_bytes(), &flags)?;
        let mut editor = Editor::open(setup).await?;
        rules::edit(&mut editor.client, edit).await?;
        if let Some(QuotaRule(rule)) = editor.show(prefix.as_bytes()).await?
            && max_history_bytes.is_none()
            && HistoryBytes.value_in(&rule).or(DbBytes.value_in(&rule)).is_none()
        {
            eprintln!(
                "Note: without --max-history-bytes or --max-db-bytes, a client that rewrites these keys can still fill \
                 the database."
            );
        }
        Ok(())
    }
}

struct QuotaRule(quorate_policy::Rule);

impl Rule for QuotaRule {
    const COMMAND: &'static str = "quota";

    async fn all(client: &mut Client) -> Result<Vec<Self>, Error> {
        Ok(rules::list(client).await?.into_iter().filter(|rule| rule.kind() == Kind::Quota).map(Self).collect())
    }

    fn subject(&self) -> &[u8] {
        &self.0.subject
    }

    async fn remove(self, client: &mut Client) -> Result<(), Error> {
        rules::edit(client, deletion(Kind::Quota, self.0.subject)).await
    }

    fn table(rules: &[Self]) -> Table {
        let is_wide = rules.iter().any(|rule| DbBytes.value_in(&rule.0).is_some());
        let header: &[&str] = if is_wide {
            &["keys", "max keys", "bytes", "max bytes", "history", "max history", "db", "max db", "prefix"]
        } else {
            &["keys", "max keys", "bytes", "max bytes", "history", "max history", "prefix"]
        };
        let row = |Self(rule): &Self| {
            let cells = Maximum::all(Kind::Quota).filter(|maximum| is_wide || maximum.is_v1()).flat_map(|maximum| {
                let format = |value: u64| if maximum == Keys { value.to_string() } else { format_size(value) };
                [maximum.usage_in(rule), maximum.value_in(rule)].map(|value| value.map_or(NONE.to_owned(), format))
            });
            cells
                .chain([if rule.subject.is_empty() { "(all keys)".to_owned() } else { printable(&rule.subject) }])
                .collect()
        };
        Table { header, rows: rules.iter().map(row).collect() }
    }

    fn json(&self) -> Object {
        let Self(rule) = self;
        Object::new()
            .always("prefix", printable(&rule.subject))
            .always("prefix_base64", Json::bytes(&rule.subject))
            .always("keys", Keys.usage_in(rule))
            .always("max_keys", Keys.value_in(rule))
            .always("bytes", Bytes.usage_in(rule))
            .always("max_bytes", Bytes.value_in(rule))
            .always("history_bytes", HistoryBytes.usage_in(rule))
            .always("max_history_bytes", HistoryBytes.value_in(rule))
            .always("db_bytes", DbBytes.usage_in(rule))
            .always("max_db_bytes", DbBytes.value_in(rule))
    }
}
