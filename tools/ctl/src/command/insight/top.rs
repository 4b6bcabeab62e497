//! `etcdctl top`

use std::ffi::OsString;
use std::io;
use std::os::unix::ffi::OsStringExt;
use std::time::Duration;

use clap::value_parser;
use quorate_client::failure::{ExitKind, Failure};
use quorate_client::go;
use quorate_client::output::{self, Format, top};
use quorate_proto::insight::{Order, TopRequest};

use crate::command::Setup;

/// Shows the cluster's load by user, address, method, prefix and key
#[derive(clap::Args, Clone, Debug)]
pub(crate) struct Top {
    /// Duration of each measurement, from 100ms to 1m
    #[arg(long, default_value = "2s", value_parser = parse_interval)]
    interval: Duration,
    /// Number of measurements, or 0 for no end [default: 0 on a terminal, otherwise 1]
    #[arg(long, short = 'n')]
    count: Option<u64>,
    /// Figure by which rows are ranked
    #[arg(long, value_enum, default_value = "requests")]
    sort: Sort,
    /// Counts only requests that touch this prefix
    #[arg(long)]
    prefix: Option<OsString>,
    /// Counts only requests of this user, or of this certificate CN if they have no user
    #[arg(long, value_name = "NAME")]
    by_user: Option<String>,
    /// Levels of a prefix, below --prefix
    #[arg(long, default_value = "2", value_parser = value_parser!(u32).range(1..))]
    depth: u32,
    /// Maximum number of rows per table
    #[arg(long, default_value = "10", value_parser = value_parser!(u32).range(1..))]
    limit: u32,
    #[arg(hide = true)]
    args: Vec<OsString>,
}

#[derive(clap::ValueEnum, Clone, Copy, Debug)]
enum Sort {
    Requests,
    Bytes,
    Latency,
    Watchers,
    Renewals,
}

impl Top {
    pub(crate) async fn run(self, setup: Setup) -> Result<(), Failure> {
        if !self.args.is_empty() {
            return Err(Failure::bad_args("top command takes no arguments; use --prefix to select keys"));
        }
        let (session, client) = setup.open().await?;
        // Fail before the measurement, not after.
        if session.output.format == Format::Fields {
            return Err(Failure::new(ExitKind::BadFeature, "fields not supported as output format"));
        }
        let (mut client, request) = (client.without_warnings(), self.request());
        let is_live = session.output.format == Format::Simple && self.count != Some(1) && terminal_size().is_some();
        let count = self.count.unwrap_or(if is_live { 0 } else { 1 });
        if is_live {
            output::write_line(&format!("Measuring for {}. Ctrl-C quits.", go::format_duration(self.interval)))?;
        }
        for _ in 0..if count == 0 { u64::MAX } else { count } {
            let response = client.call_until(request.clone(), client.deadline() + self.interval).await;
            let response = response.map_err(|error| Failure::error(error.explanation()))?;
            if is_live && let Some((width, height)) = terminal_size() {
                output::write(top::screen(&response, request.order(), width, height).as_bytes())?;
            } else {
                session.output.print(&response)?;
                for warning in top::warnings(&response) {
                    eprintln!("{warning}");
                }
            }
        }
        Ok(())
    }

    fn request(&self) -> TopRequest {
        let order = match self.sort {
            Sort::Requests => Order::Requests,
            Sort::Bytes => Order::Bytes,
            Sort::Latency => Order::Latency,
            Sort::Watchers => Order::Watchers,
            Sort::Renewals => Order::LeaseRenewals,
        };
        TopRequest {
            duration_ms: self.interval.as_millis() as u32,
            limit: self.limit,
            depth: self.depth,
            prefix: self.prefix.clone().unwrap_or_default().into_vec().into(),
            user: self.by_user.clone().unwrap_or_default(),
            order: order.into(),
        }
    }
}

fn parse_interval(text: &str) -> Result<Duration, &'static str> {
    let interval = go::parse_duration(text).ok().filter(|interval| (100..=60_000).contains(&interval.as_millis()));
    interval.ok_or("expected a duration from 100ms to 1m, such as 5s")
}

/// Returns the width and height of standard output, if it is a terminal that can be redrawn.
fn terminal_size() -> Option<(usize, usize)> {
    if std::env::var_os("TERM").is_some_and(|name| name == "dumb") {
        return None;
    }
    let size = rustix::termios::tcgetwinsize(io::stdout()).ok()?;
    // Serial consoles and some container runtimes report no size.
    Some(if size.ws_row == 0 { (80, 24) } else { (size.ws_col.into(), size.ws_row.into()) })
}
