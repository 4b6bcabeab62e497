//! `etcdctl watch`

mod arguments;

use std::ffi::{OsStr, OsString};
use std::io;
use std::os::unix::ffi::OsStrExt;

use quorate_client::failure::{ExitKind, Failure};
use quorate_client::go;
use quorate_client::key_range::KeyRange;
use quorate_client::output::{Format, WatchOutput, write_line};
use quorate_client::watch_stream::{WatchStream, WatchUpdate};
use quorate_proto::etcdserverpb::{WatchCreateRequest, WatchResponse};
use tokio::sync::mpsc;

use self::arguments::{Environment, Request, WatchTarget};
use super::{Session, Setup, line};

/// Maximum number of input lines that wait while events are printed.
const INPUT_CAPACITY: usize = 16;

/// Watches events stream on keys or prefixes
///
/// A command after `--` is run for each event, with the variables ETCD_WATCH_REVISION, ETCD_WATCH_EVENT_TYPE,
/// ETCD_WATCH_KEY and ETCD_WATCH_VALUE. Without arguments, ETCDCTL_WATCH_KEY and ETCDCTL_WATCH_RANGE_END are used.
#[derive(clap::Args, Clone, Debug)]
#[command(override_usage = "etcdctl watch [OPTIONS] [KEY] [RANGE_END] [-- COMMAND...]")]
pub(super) struct Watch {
    /// Read `watch …` and `progress` lines from standard input
    #[arg(long, short = 'i')]
    interactive: bool,
    #[command(flatten)]
    options: Options,
    #[arg(hide = true)]
    args: Vec<OsString>,
    #[arg(last = true, hide = true)]
    exec: Vec<OsString>,
}

/// The flags of a watch.
#[derive(clap::Args, Clone, Debug, Default)]
struct Options {
    /// Watch on a prefix if prefix is set
    #[arg(long)]
    prefix: bool,
    /// Revision to start watching
    #[arg(long, default_value = "0", hide_default_value = true, value_name = "REVISION", value_parser = go::parse_flag_int)]
    rev: i64,
    /// Get the previous key-value pair before the event happens
    #[arg(long)]
    prev_kv: bool,
    /// Get periodic watch progress notification from server
    #[arg(long)]
    progress_notify: bool,
}

impl Options {
    fn request(&self, target: WatchTarget) -> Result<WatchCreateRequest, String> {
        let KeyRange { key, range_end } = match target.range_end {
            Some(_) if self.prefix => return Err("`range_end` and `--prefix` are mutually exclusive".to_owned()),
            Some(range_end) => KeyRange { key: target.key, range_end },
            None if self.prefix => KeyRange::with_prefix(target.key),
            None => KeyRange::single(target.key),
        };
        Ok(WatchCreateRequest {
            key,
            range_end,
            start_revision: self.rev,
            progress_notify: self.progress_notify,
            prev_kv: self.prev_kv,
            ..Default::default()
        })
    }
}

impl Watch {
    pub(super) async fn run(self, setup: Setup, ends_in_separator: bool) -> Result<(), Failure> {
        let environment = Environment::read().map_err(Failure::bad_args)?;
        if self.interactive {
            return run_interactive(setup, &environment).await;
        }
        if ends_in_separator {
            return Err(Failure::bad_args(arguments::SEPARATOR_ALONE));
        }
        let target = arguments::target(&self.args, &environment).map_err(Failure::bad_args)?;
        let request = self.options.request(target).map_err(Failure::bad_args)?;
        let (session, client) = setup.open().await?;
        let mut stream = WatchStream::new(client);
        stream.add(request, self.exec);
        loop {
            let update = stream.next().await?;
            show(&session, update).await?;
            if stream.is_empty() {
                return Err(Failure::new(ExitKind::Interrupted, "watch is canceled by the server"));
            }
        }
    }
}

/// Runs interactive mode, which reads `watch` and `progress` commands from stdin.
async fn run_interactive(setup: Setup, environment: &Environment) -> Result<(), Failure> {
    let (session, client) = setup.open().await?;
    let mut stream = WatchStream::new(client);
    let mut lines = input_lines();
    loop {
        tokio::select! {
            // Events are printed before the next line is read.
            biased;
            update = stream.next(), if !stream.is_empty() => show(&session, update?).await?,
            line = lines.recv() => match line {
                Some(Ok(line)) => execute_line(&mut stream, &line, environment)?,
                Some(Err(error)) => return Err(bad_line(&error.to_string())),
                None => return Err(bad_line("EOF")),
            },
        }
    }
}

fn bad_line(reason: &str) -> Failure {
    Failure::new(ExitKind::InvalidInput, format!("error reading watch request line: {reason}"))
}

/// Returns the lines of standard input. A thread reads them, because reading standard input blocks.
fn input_lines() -> mpsc::Receiver<io::Result<String>> {
    let (sender, receiver) = mpsc::channel(INPUT_CAPACITY);
    std::thread::spawn(move || {
        for line in io::stdin().lines() {
            let is_last = line.is_err();
            if sender.blocking_send(line).is_err() || is_last {
                return;
            }
        }
    });
    receiver
}

/// Executes a line of standard input.
fn execute_line(stream: &mut WatchStream, line: &str, environment: &Environment) -> Result<(), Failure> {
    let words = line::split_words(line)?;
    match words.first().and_then(|word| word.to_str()) {
        None => eprintln!("Invalid command: {line} (watch and progress supported)"),
        Some("progress") => stream.request_progress(),
        Some("watch") if words.len() < 2 && environment.key.is_none() => {
            eprintln!("Invalid command {line} (command type or key is not provided)");
        }
        Some("watch") => {
            let Request { options, args, exec } = arguments::parse_line(words).map_err(Failure::bad_args)?;
            let request = match arguments::target(&args, environment) {
                Ok(target) => options.request(target),
                // In etcd's etcdctl, a line with an exec command but no key is not fatal: it reports the error and
                // reads the next line.
                Err(reason) if args.is_empty() && !exec.is_empty() => Err(reason.to_owned()),
                Err(reason) => return Err(Failure::bad_args(reason)),
            };
            match request {
                Ok(request) => stream.add(request, exec),
                Err(error) => eprintln!("Invalid command {line} ({error})"),
            }
        }
        Some(_) => eprintln!("Invalid command {line} (only support watch)"),
    }
    Ok(())
}

async fn show(session: &Session, update: WatchUpdate) -> Result<(), Failure> {
    let WatchUpdate { response, cancel_reason, exec } = update;
    if let Some(reason) = cancel_reason {
        eprintln!("watch was canceled ({reason})");
    }
    if is_progress(&response) {
        write_line(&format!("progress notify: {}", revision(&response)))?;
        // In the simple format, this line is the whole output.
        if session.output.format == Format::Simple {
            return Ok(());
        }
    }
    let watched = WatchOutput(response);
    session.output.print(&watched)?;
    exec_per_event(&exec, &watched.0).await
}

fn revision(response: &WatchResponse) -> i64 {
    response.header.map(|header| header.revision).unwrap_or_default()
}

fn is_progress(response: &WatchResponse) -> bool {
    response.events.is_empty() && !response.canceled && response.compact_revision == 0 && revision(response) != 0
}

/// Runs the command once for each event, one after another.
async fn exec_per_event(exec: &[OsString], response: &WatchResponse) -> Result<(), Failure> {
    let Some((executable, args)) = exec.split_first() else {
        return Ok(());
    };
    for event in &response.events {
        let pair = event.kv.clone().unwrap_or_default();
        let status = tokio::process::Command::new(executable)
            .args(args)
            .env("ETCD_WATCH_REVISION", revision(response).to_string())
            .env("ETCD_WATCH_EVENT_TYPE", go::quote(event.r#type().as_str_name().as_bytes()))
            .env("ETCD_WATCH_KEY", go::quote(&pair.key))
            .env("ETCD_WATCH_VALUE", go::quote(&pair.value))
            .status()
            .await;
        let reason = match status {
            Ok(status) if status.success() => continue,
            Ok(status) => status.code().map_or_else(|| status.to_string(), |code| format!("exit status {code}")),
            Err(error) => error.to_string(),
        };
        let command: Vec<String> = exec.iter().map(|word: &OsString| quoted(word)).collect();
        eprintln!("command [{}] error ({reason})", command.join(" "));
        return Err(Failure::silent(ExitKind::Error));
    }
    Ok(())
}

fn quoted(word: &OsStr) -> String {
    go::quote(word.as_bytes())
}
