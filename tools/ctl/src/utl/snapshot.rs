//! `etcdutl snapshot`

use quorate_client::failure::Failure;

use super::UtlContext;
use super::restore::Restore;
use super::status::Status;

#[derive(clap::Subcommand, Clone, Debug)]
pub(super) enum Snapshot {
    Status(Status),
    Restore(Restore),
}

impl Snapshot {
    pub(super) fn run(self, session: &UtlContext) -> Result<(), Failure> {
        match self {
            Self::Status(status) => status.run(session),
            Self::Restore(restore) => restore.run(session.create_store),
        }
    }
}
