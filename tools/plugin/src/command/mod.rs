//! The commands, one in each file. They use [`stdout`] for output, [`prompt`] for confirmations, and [`follow`] to wait
//! for the operator.

mod approve;
mod backup;
mod certs;
mod console;
mod ctl;
mod follow;
mod hibernate;
mod logs;
mod pause;
mod promote_leader;
mod prompt;
mod report;
mod restart;
mod status;
mod stdout;

use futures::future::LocalBoxFuture;

use crate::Error;
use crate::arguments::{Arguments, Certs, Command};
use crate::kube_client::KubeClient;

/// Runs the command. The future is boxed so that the binary crate doesn't compile it again.
pub fn run(arguments: Arguments) -> LocalBoxFuture<'static, Result<(), Error>> {
    Box::pin(async move {
        let access = KubeClient::open(&arguments.kube).await?;
        match arguments.command {
            Command::Status { name, output, watch } => status::run(&access, &name, output, watch).await,
            Command::PromoteLeader { name, member } => promote_leader::run(&access, &name, &member).await,
            Command::Restart { name, wait_flags } => restart::run(&access, &name, wait_flags).await,
            Command::Hibernate { name, yes, wait_flags } => hibernate::hibernate(&access, &name, yes, wait_flags).await,
            Command::Resume { name, replicas, wait_flags } => {
                hibernate::resume(&access, &name, replicas, wait_flags).await
            }
            Command::Logs { name, selection } => logs::run(&access, &name, &selection).await,
            Command::Console { name, flags } => console::run(&access, &name, flags).await,
            Command::Backup { name, schedule, wait_flags } => {
                backup::take::run(&access, &name, schedule.as_deref(), wait_flags).await
            }
            Command::Backups { name, schedule, timeout } => {
                backup::list::run(&access, &name, schedule.as_deref(), timeout).await
            }
            Command::Restore { name, state, yes, wait_flags } => {
                backup::restore::restore(&access, &name, state, yes, wait_flags).await
            }
            Command::Undo { name, prefix, state, yes, timeout } => {
                backup::restore::undo(&access, &name, &prefix, state, yes, timeout).await
            }
            Command::Ctl { name, arguments } => ctl::run(&access, &name, arguments).await,
            Command::Report { name, file } => report::run(&access, &name, file).await,
            Command::Approve { name } => approve::run(&access, &name).await,
            Command::Pause { name } => pause::run(&access, &name, true).await,
            Command::Unpause { name } => pause::run(&access, &name, false).await,
            Command::Certs(Certs::Rotate { name, .. }) => certs::rotate(&access, &name).await,
        }
    })
}
