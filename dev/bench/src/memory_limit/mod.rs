//! Runs loads against [`pods`] with a memory limit: [`lists`] or [`rewrites`], with [`small_clients`] beside them.
//!
//! A load that fails or gets a member killed is an [`outcome`], not an error.

mod lists;
mod outcome;
mod pods;
mod rewrites;
mod small_clients;
mod watchers;

use std::cell::RefCell;
use std::time::{Duration, Instant};

use clap::{Args, ValueEnum};
use quorate_e2e::Error;
use quorate_e2e::binaries::Flavour;
use tokio::time::{sleep, timeout};

use self::outcome::Outcome;
use self::pods::Pods;
use crate::driver::fill::fill;
use crate::report::table::{Table, column};

/// Ends the run of a server that thrashes without being killed.
const RUN_TIMEOUT: Duration = Duration::from_secs(20 * 60);
/// Time for the kubelet to report an exit that clients have already noticed.
const EXIT_REPORT_DELAY: Duration = Duration::from_secs(6);

/// Runs Quorate and etcd in pods with a memory limit, and prints how they cope with large lists and with rewrites.
#[derive(Args)]
pub struct Arguments {
    /// Runs only this load.
    #[arg(long)]
    only: Option<Load>,
    /// Number of concurrent lists.
    #[arg(long, default_value_t = 200, value_parser = crate::amount::count::<usize>)]
    lists: usize,
    /// MiB of values in the store for the lists. A list reads 100 MB, or all values if that is less.
    #[arg(long, default_value_t = 1024, value_parser = crate::amount::count::<usize>)]
    mib: usize,
}

#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Load {
    Lists,
    Rewrites,
}

pub async fn measure(arguments: &Arguments) -> Result<Vec<Table>, Error> {
    let mut tables = Vec::new();
    for load in Load::value_variants().iter().copied() {
        if arguments.only.is_some_and(|only| only != load) {
            continue;
        }
        let (members, limit_mib, work) = match load {
            Load::Lists => (3, 512, format!("{} lists on {} MiB of data", arguments.lists, arguments.mib)),
            Load::Rewrites => (1, 96, format!("{} writes", rewrites::WRITES)),
        };
        let group = if load == Load::Lists { "lists" } else { "rewrites" };
        let mut table = Table::new(format!("{work}, with {members} × {limit_mib} MiB of memory."));
        for flavour in [Flavour::Quorate, Flavour::Upstream] {
            eprintln!("{flavour}: {}", table.caption);
            let pods = Pods::start(flavour, members, limit_mib).await?;
            table.record(group, column(flavour), observe(&pods, load, arguments).await.figures());
        }
        tables.push(table);
    }
    Ok(tables)
}

/// Runs the load until it ends or a member exits.
async fn observe(pods: &Pods, load: Load, arguments: &Arguments) -> Outcome {
    let outcome = RefCell::new(Outcome::default());
    let work = async {
        match timeout(RUN_TIMEOUT, Box::pin(run(pods, load, arguments, &outcome))).await {
            Ok(Ok(())) => outcome.borrow_mut().is_finished = true,
            Ok(Err(error)) => eprintln!("the load failed: {}", error.with_causes()),
            Err(_) => eprintln!("the load is unfinished after {RUN_TIMEOUT:?}"),
        }
        outcome.borrow_mut().stop_clock();
        sleep(EXIT_REPORT_DELAY).await;
    };
    tokio::select! {
        () = work => {}
        () = pods.wait_for_exit(&outcome) => {}
        () = pods.sample(&outcome) => {}
    }
    outcome.borrow_mut().stop_clock();
    outcome.into_inner()
}

async fn run(pods: &Pods, load: Load, arguments: &Arguments, outcome: &RefCell<Outcome>) -> Result<(), Error> {
    if load == Load::Lists {
        let started = Instant::now();
        let clients = pods.connect().await?;
        fill(&clients[0], arguments.mib).await?;
        outcome.borrow_mut().is_filled = true;
        eprintln!("filled in {:.0?}", started.elapsed());
    }
    let work = async {
        match load {
            Load::Lists => lists::run(pods, arguments, outcome).await,
            Load::Rewrites => rewrites::run(pods, outcome).await,
        }
    };
    small_clients::beside(Box::pin(work), pods, outcome).await
}
