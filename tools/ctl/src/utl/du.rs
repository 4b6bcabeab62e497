//! `etcdutl du`

use std::path::{Path, PathBuf};

use quorate_client::failure::Failure;
use quorate_format::bbolt::Reader;
use quorate_format::data_dir::MEMBER;
use quorate_member::data_dir::database_to_import;
use quorate_proto::insight::UsageResponse;
use quorate_usage::TreeBuilder;

use super::{UtlContext, failed, source};
use crate::command::insight::du::{TreeArgs, print};

/// Shows which prefixes fill a snapshot or a data directory, with their keys, live bytes and history
#[derive(clap::Args, Clone, Debug)]
pub(super) struct Du {
    /// Snapshot file, or data directory of a stopped member; of etcd or Quorate
    #[arg(value_name = "PATH")]
    path: String,

    #[command(flatten)]
    tree: TreeArgs,
}

pub enum UsageSource {
    /// A snapshot, or etcd's database.
    Database(Box<Reader>),
    /// The directory of Quorate's store.
    Store(PathBuf),
}

/// Reads all keys into a tree. The binary supplies this function, because it needs the store.
pub type ReadUsage = fn(UsageSource, TreeBuilder) -> Result<UsageResponse, String>;

impl Du {
    pub(super) fn run(self, session: &UtlContext, read_usage: ReadUsage) -> Result<(), Failure> {
        let (output, tree) = (session.output()?, self.tree.builder()?);
        let path = Path::new(&self.path);
        let _locks = source::lock_member(path, None, session.lock_timeout)
            .map_err(|error| failed(format!("{error}. For a running member, use `etcdctl du`")))?;
        print(output, &read_usage(open(path, session)?, tree).map_err(failed)?.into())
    }
}

fn open(path: &Path, session: &UtlContext) -> Result<UsageSource, Failure> {
    let open_database = |path: &Path| {
        source::open_database(&path.to_string_lossy(), session.lock_timeout).map(Box::new).map(UsageSource::Database)
    };
    if !path.is_dir() {
        return open_database(path);
    }
    source::check_format(path).map_err(failed)?;
    let store = path.join(MEMBER).join("store");
    if let Some(database) = database_to_import(path) {
        open_database(&database)
    } else if store.is_dir() {
        Ok(UsageSource::Store(store))
    } else {
        Err(failed(format!(
            "{} has no readable member/store or member/snap/db: give a member's --data-dir, or a snapshot file",
            path.display()
        )))
    }
}
