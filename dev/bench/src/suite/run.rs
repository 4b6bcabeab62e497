//! Runs the unfinished benchmarks in turn.
//!
//! Each gets its own process, because some enter a network namespace or raise limits, and any may crash.

use std::path::{Path, PathBuf};
use std::time::Instant;

use clap::Args;
use quorate_e2e::Error;
use quorate_e2e::binaries::repository;
use rustix::process::{Pid, Signal, kill_process, set_parent_process_death_signal};
use tokio::process::Command;

use super::entries::{self, Entry, Size};
use super::identity::Identity;
use super::pages::{PAGE, Results};
use super::store::Store;
use crate::driver::interrupts::Interrupts;
use crate::report::markdown;
use crate::report::publish::{read, write};
use crate::report::table::Table;

/// Runs the benchmarks of docs/reference/benchmarks.md that have no result for this build and machine yet. When all
/// have one, rewrites the figures of that page and of the README.
#[derive(Args)]
pub struct Arguments {
    /// Runs only these benchmarks of the page.
    #[arg(long, value_delimiter = ',', value_name = "NAMES")]
    only: Vec<String>,
    /// Also runs the extras, which take long or need pods or a browser.
    #[arg(long, conflicts_with = "only")]
    extras: bool,
    /// Also runs the selected benchmarks that have a result, and replaces it.
    #[arg(long)]
    again: bool,
    /// Uses tiny sizes, to try the tooling. Never changes the docs.
    #[arg(long)]
    quick: bool,
    /// Lists the benchmarks and which of them have a result, and runs none.
    #[arg(long)]
    list: bool,
    /// Directory for the results, instead of bin/bench.
    #[arg(long, value_name = "DIR")]
    results: Option<PathBuf>,
}

/// Runs each benchmark for at most `minutes`. Also writes the page to `output`, even if it is incomplete.
pub async fn run(arguments: &Arguments, minutes: u32, output: Option<&Path>) -> Result<(), Error> {
    let selected = entries::select(&arguments.only, arguments.extras || arguments.list)?;
    let root = arguments.results.clone().unwrap_or_else(|| repository().join("bin/bench"));
    let store = Store::new(&root, Identity::detect().await?, if arguments.quick { Size::Quick } else { Size::Full });
    eprintln!("The results of this build and machine are in {}.", store.dir.display());
    if arguments.list {
        selected.iter().for_each(|entry| println!("{}", describe(entry, &store)));
        return Ok(());
    }
    // A broken marker must show before the measurements, not after them.
    Results { identity: &store.identity, records: &[] }.files(&repository())?;

    let mut interrupts = Interrupts::listen()?;
    let pending: Vec<Entry> =
        selected.into_iter().filter(|entry| arguments.again || store.get(entry).is_none()).collect();
    let mut failed = Vec::new();
    for (number, entry) in (1..).zip(&pending) {
        eprintln!("\n{} ({number} of {}): {}", entry.name, pending.len(), entry.command(store.size));
        let started = Instant::now();
        let measured = measure(entry, &store, minutes, &mut interrupts).await?;
        if Identity::detect().await? != store.identity {
            return Err(stopped(entry, "the binaries have changed meanwhile"));
        }
        match measured {
            Some(tables) => {
                println!("{}", markdown::tables(&tables));
                store.put(entry, started.elapsed().as_secs(), tables)?;
            }
            None => failed.push(entry.name),
        }
    }
    generate(&store, &repository(), output)?;
    if failed.is_empty() {
        return Ok(());
    }
    Err(Error::Unexpected {
        what: "these benchmarks failed, and a rerun repeats them".into(),
        detail: failed.join(", "),
    })
}

fn describe(entry: &Entry, store: &Store) -> String {
    let state = match store.get(entry) {
        Some(record) => format!("finished in {} s", record.seconds),
        None if store.size == Size::Quick => "no result".to_owned(),
        None => format!("needs about {} min", entry.minutes),
    };
    format!(
        "{:<15} {:<6} {state:<20} {}",
        entry.name,
        if entry.is_extra { "extra" } else { "" },
        entry.command(store.size)
    )
}

/// Returns `None` if the benchmark fails, and an error if the whole run must end.
async fn measure(
    entry: &Entry,
    store: &Store,
    minutes: u32,
    interrupts: &mut Interrupts,
) -> Result<Option<Vec<Table>>, Error> {
    let file = tempfile::NamedTempFile::new().map_err(Error::io("creating a temporary file"))?;
    let mut command = Command::new(std::env::current_exe().map_err(Error::io("finding quorate-bench"))?);
    command.arg(entry.bench).args(entry.arguments(store.size).split_whitespace());
    command.arg(format!("--at-most={minutes}")).arg("--json").arg(file.path());
    command.env("QUORATE_E2E_THREADS", store.identity.threads.to_string());
    command.envs(entry.temp_dir.map(|dir| ("TMPDIR", dir)));
    // SAFETY: between fork and exec only prctl is called, which is async-signal-safe and allocates nothing.
    unsafe {
        command.pre_exec(|| Ok(set_parent_process_death_signal(Some(Signal::TERM))?));
    }
    let mut child = command.spawn().map_err(Error::io(format!("starting {}", entry.name)))?;
    let status = tokio::select! {
        // Ctrl-C also reaches the members, so a result that arrives with it is suspect.
        biased;
        signal = interrupts.next() => {
            if let Some(pid) = child.id().and_then(|id| Pid::from_raw(id.cast_signed())) {
                // The benchmark removes its processes and data. An error means that it has exited already.
                let _ = kill_process(pid, Signal::TERM);
            }
            child.wait().await.map_err(Error::io(format!("waiting for {}", entry.name)))?;
            return Err(stopped(entry, &format!("{signal}; the same command resumes here")));
        }
        status = child.wait() => status.map_err(Error::io(format!("waiting for {}", entry.name)))?,
    };
    if !status.success() {
        eprintln!("{} failed ({status})", entry.name);
        return Ok(None);
    }
    let tables = serde_json::from_str(&read(file.path())?).map_err(|error| stopped(entry, &error.to_string()))?;
    Ok(Some(tables))
}

fn stopped(entry: &Entry, why: &str) -> Error {
    Error::Unexpected { what: format!("stopped at {}", entry.name), detail: why.to_owned() }
}

/// Writes a preview of the generated files beside the results. Rewrites those in `checkout` only from a complete set
/// of full-size results.
fn generate(store: &Store, checkout: &Path, output: Option<&Path>) -> Result<(), Error> {
    let missing = store.missing();
    let is_final = store.size == Size::Full && missing.is_empty();
    let preview = store.dir.join("preview");
    for (path, text) in (Results { identity: &store.identity, records: &store.all() }).files(checkout)? {
        write(&preview.join(path), &text)?;
        if let Some(output) = output.filter(|_| path == PAGE) {
            write(output, &text)?;
        }
        if is_final {
            write(&checkout.join(path), &text)?;
            eprintln!("Rewrote {path}.");
        }
    }
    if !is_final {
        let why = match store.size {
            Size::Quick => "this is a quick run".to_owned(),
            Size::Full => format!("they still need {}", missing.join(", ")),
        };
        eprintln!("The docs are unchanged, because {why}. A preview is in {}.", preview.display());
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::suite::pages::tests::headline_tables;

    #[test]
    fn docs_change_only_with_all_full_size_results() {
        for (size, skipped, expected) in [(Size::Full, 0, true), (Size::Full, 1, false), (Size::Quick, 0, false)] {
            let checkout = tempfile::tempdir().unwrap();
            for path in [PAGE, "README.md"] {
                write(&checkout.path().join(path), &read(&repository().join(path)).unwrap()).unwrap();
            }
            let store = Store::new(checkout.path(), Identity { cpu: "a test CPU".into(), ..Identity::default() }, size);
            for entry in entries::select(&[], false).unwrap().iter().skip(skipped) {
                store.put(entry, 1, headline_tables(entry)).unwrap();
            }
            generate(&store, checkout.path(), None).unwrap();
            let is_generated = |path: PathBuf| read(&path).unwrap().replace('\n', " ").contains("a test CPU");
            assert!(is_generated(store.dir.join("preview").join(PAGE)));
            assert_eq!([PAGE, "README.md"].map(|path| is_generated(checkout.path().join(path))), [expected; 2]);
        }
    }
}
