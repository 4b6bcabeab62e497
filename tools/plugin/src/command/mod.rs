//! The commands, one in each file. They use [`say`] for output, [`ask`] for confirmations, and [`follow`] to wait for the operator.

mod approve;
mod ask;
mod backup;
mod certs;
mod console;
mod ctl;
mod follow;
mod hibernate;
mod logs;
mod pause;
mod promote_leader;
mod report;
mod restart;
mod say;
mod status;

use futures::future::LocalBoxFuture;

use crate::Error;
use crate::access::Access;
use crate::arguments::{Arguments, Certs, Command};

/// Runs the command. The future is boxed so that the binary crate doesn't compile it again.
pub fn run(arguments: Arguments) -> LocalBoxFuture<'static, Result<(), Error>> {
    Box::pin(async move {
        let access = Access::open(&arguments.site).await?;
        match arguments.command {
            Command::Status { name, output, watch } => status::run(&access, &name, output, watch).await,
            Command::PromoteLeader { name, member } => promote_leader::run(&access, &name, &member).await,
            Command::Restart { name, patience } => restart::run(&access, &name, patience).await,
            Command::Hibernate { name, yes, patience } => hibernate::hibernate(&access, &name, yes, patience).await,
            Command::Resume { name, replicas, patience } => hibernate::resume(&access, &name, replicas, patience).await,
            Command::Logs { name, selection } => logs::run(&access, &name, &selection).await,
            Command::Console { name, viewing } => console::run(&access, &name, viewing).await,
            Command::Backup { name, schedule, patience } => {
                backup::run(&access, &name, schedule.as_deref(), patience).await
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
