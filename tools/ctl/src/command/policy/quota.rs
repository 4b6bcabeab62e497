//! `etcdctl quota`

use std::ffi::OsString;
use std::os::unix::ffi::OsStrExt;

use bytes::Bytes;
use quorate_client::failure::Failure;
use quorate_client::output::{Json, Object, printable};
use quorate_format::go_size::format_size;
use quorate_proto::policy::change::Change;
use quorate_proto::policy::{self as pb, GetResponse, QuotaStatus};

use super::maximum::{Maximum, NONE};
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
    #[arg(long, value_name = "N", value_parser = Maximum::parse_count)]
    max_keys: Option<Maximum>,
    /// Size of the current keys and values, such as 10MB or 1GiB
    #[arg(long, value_name = "SIZE", value_parser = Maximum::parse_size)]
    max_bytes: Option<Maximum>,
    /// Size of the old versions that aren't compacted yet; only this stops a client that rewrites its keys
    #[arg(long, value_name = "SIZE", value_parser = Maximum::parse_size)]
    max_history_bytes: Option<Maximum>,
}

impl Quota {
    pub(crate) async fn run(self, setup: Setup) -> Result<(), Failure> {
        match self {
            Self::Set(set) => set.run(setup).await,
            Self::Delete { prefix } => Editor::open(setup).await?.delete::<QuotaStatus>(prefix.as_bytes()).await,
            Self::List => Editor::open(setup).await?.list::<QuotaStatus>().await,
        }
    }
}

impl Set {
    async fn run(self, setup: Setup) -> Result<(), Failure> {
        let Self { prefix, max_keys, max_bytes, max_history_bytes } = self;
        if max_keys.or(max_bytes).or(max_history_bytes).is_none() {
            return Err(Failure::bad_args("quota set needs --max-keys, --max-bytes or --max-history-bytes"));
        }
        let (mut editor, prefix) = (Editor::open(setup).await?, prefix.as_bytes());
        let old = editor.find::<QuotaStatus>(prefix).await?.and_then(|status| status.quota).unwrap_or_default();
        let quota = pb::Quota {
            prefix: Bytes::copy_from_slice(prefix),
            max_keys: max_keys.map_or(old.max_keys, |new| new.0),
            max_bytes: max_bytes.map_or(old.max_bytes, |new| new.0),
            max_history_bytes: max_history_bytes.map_or(old.max_history_bytes, |new| new.0),
        };
        editor.set::<QuotaStatus>(prefix, Change::SetQuota(quota)).await?;
        if max_history_bytes.is_none() && old.max_history_bytes.is_none() {
            eprintln!(
                "Note: without --max-history-bytes, a client that rewrites these keys can still fill the database."
            );
        }
        Ok(())
    }
}

impl Rule for QuotaStatus {
    const COMMAND: &'static str = "quota";
    const HEADER: &'static [&'static str] =
        &["keys", "max keys", "bytes", "max bytes", "history", "max history", "prefix"];

    fn all(policy: GetResponse) -> Vec<Self> {
        policy.quotas
    }

    fn subject(&self) -> &[u8] {
        self.quota.as_ref().map(|quota| &quota.prefix[..]).unwrap_or_default()
    }

    fn removal(self) -> Change {
        Change::RemoveQuota(self.quota.unwrap_or_default().prefix)
    }

    fn row(&self) -> Vec<String> {
        let pb::Quota { prefix, max_keys, max_bytes, max_history_bytes } = self.quota.clone().unwrap_or_default();
        vec![
            self.keys.to_string(),
            max_keys.map_or(NONE.to_owned(), |keys| keys.to_string()),
            format_size(self.bytes),
            max_bytes.map_or(NONE.to_owned(), format_size),
            format_size(self.history_bytes),
            max_history_bytes.map_or(NONE.to_owned(), format_size),
            if prefix.is_empty() { "(all keys)".to_owned() } else { printable(&prefix) },
        ]
    }

    fn json(&self) -> Object {
        let pb::Quota { prefix, max_keys, max_bytes, max_history_bytes } = self.quota.clone().unwrap_or_default();
        Object::new()
            .always("prefix", printable(&prefix))
            .always("prefix_base64", Json::bytes(&prefix))
            .always("keys", self.keys)
            .always("max_keys", max_keys)
            .always("bytes", self.bytes)
            .always("max_bytes", max_bytes)
            .always("history_bytes", self.history_bytes)
            .always("max_history_bytes", max_history_bytes)
    }
}
