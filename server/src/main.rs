//! The `etcd` binary: reads the configuration, runs the member, and sets the exit status.

use std::io::Write;
use std::os::unix::process::CommandExt;
use std::process::ExitCode;
use std::sync::Arc;

use quorate_config::{self as config, Command, Config, Error as ConfigError, Gate, Log, Notice, Output, Sources};
use quorate_format::error_chain;
use quorate_format::exit::Reason;
use quorate_machine::threads::{MemberRuntime, plain_runtime};
use quorate_member::termination_log;
use quorate_server::node::statefulset;
use quorate_server::subcommand::{self, EtcdCommand};
use quorate_server::{memory, node, open_files};
use quorate_store::backend::MEMTABLE_BLOCK_BYTES;
use quorate_telemetry::metrics::Metrics;
use quorate_telemetry::profile::Profiled;
use quorate_telemetry::{self as telemetry, command_line};
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio_util::sync::CancellationToken;

/// Log target for this file, chosen so that the server library's level filter applies.
const LOG_TARGET: &str = "quorate_server::main";

/// How this binary is optimised.
#[allow(unexpected_cfgs, reason = "only `cargo xtask pgo` sets it")]
const BUILD: &str = match (cfg!(profile_use), cfg!(debug_assertions)) {
    (true, _) => "pgo",
    (false, false) => "release",
    (false, true) => "development",
};

/// mimalloc needs less memory and time than the C library's allocator if there are many small buffers.
#[global_allocator]
static ALLOCATOR: Profiled<mimalloc::MiMalloc> = Profiled(mimalloc::MiMalloc);

fn main() -> ExitCode {
    quorate_tls::disable_nss_modules();
    disable_huge_pages();
    memory::set_mmap_threshold(MEMTABLE_BLOCK_BYTES);
    // Best effort: a failure only lowers the connection limit.
    let _ = open_files::raise_limit();
    if let Some(commit) = option_env!("QUORATE_GIT_SHA") {
        // Can't fail: this is the only place that sets it.
        let _ = config::COMMIT.set(commit);
    }
    let mut sources = Sources::from_process();
    let threads = config::threads(&sources.env, std::thread::available_parallelism().map_or(1, usize::from));
    match subcommand::read(&sources.args) {
        Some(Ok(command)) => exit_now(run_subcommand(command, threads)),
        // clap prints help to standard output, and errors to standard error.
        Some(Err(error)) => error.exit(),
        None => {}
    }
    let pod = statefulset::Arguments::read(&sources.args).transpose().unwrap_or_else(|error| error.exit());
    if let Some(pod) = &pod {
        sources.args.clone_from(&pod.member_flags);
    }
    match Command::read(&sources) {
        Command::Print(output) => print(&output),
        Command::Refuse { notices, error } => report_config_error(&notices, &error),
        Command::Serve { config, notices } => exit_now(serve(*config, pod, &notices, threads)),
    }
}

/// Disables transparent huge pages. Some systems give them to every process, and a store of small values would then
/// occupy twice the memory that it uses.
fn disable_huge_pages() {
    // SAFETY: the call sets a flag of this process and passes no pointers. If it fails, the process only needs more
    // memory.
    unsafe {
        libc::prctl(libc::PR_SET_THP_DISABLE, 1, 0, 0, 0);
    }
}

/// Logs the Quorate version first, because the following log lines look like etcd's.
fn log_version() {
    let (version, revision, etcd_version) = (config::VERSION, config::git_sha(), config::API_VERSION);
    tracing::info!(target: LOG_TARGET, version, revision, etcd_version, build = BUILD, "starting Quorate");
}

fn print(output: &Output) -> ExitCode {
    // A write fails if the reader has closed the stream, which is no problem.
    let _ = std::io::stdout().write_all(output.stdout.as_bytes());
    let _ = std::io::stderr().write_all(output.stderr.as_bytes());
    // For invalid flags, the first line is the error, and the rest explains the usage.
    if let (true, Some(error_line)) = (output.status != 0, output.stderr.lines().next()) {
        report_exit(error_line);
    }
    ExitCode::from(output.status)
}

fn report_config_error(notices: &[Notice], error: &ConfigError) -> ExitCode {
    if let Err(failure) = telemetry::init(&Log::default()) {
        eprintln!("{failure}");
    }
    log_version();
    notices.iter().for_each(Notice::log);
    command_line::log(std::env::args_os());
    match error {
        ConfigError::EnvConflict { .. } => error.log(),
        _ => tracing::warn!(target: LOG_TARGET, error = error as &dyn std::error::Error, "failed to verify flags"),
    }
    report_exit(&format!("failed to verify flags: {}", error_chain(error)));
    telemetry::flush();
    ExitCode::FAILURE
}

/// Exits without running `atexit` handlers. They would destroy RocksDB's globals while tasks still use the store, which
/// aborts the process. All durable data is already on disk.
fn exit_now(status: i32) -> ! {
    telemetry::flush();
    // SAFETY: no code runs after this call, and the kernel frees everything that the process holds.
    unsafe { libc::_exit(status) }
}

const SUCCESS: i32 = 0;
const FAILURE: i32 = 1;

/// Runs a subcommand. Returns the exit status.
fn run_subcommand(command: EtcdCommand, threads: usize) -> i32 {
    if let Err(error) = telemetry::init(&command.log()) {
        eprintln!("{error}");
        return FAILURE;
    }
    exit_on_panic();
    log_version();
    let run = async {
        let (outcome, signal) = until_signal(|stop| subcommand::run(command, stop)).await?;
        outcome.map(|()| signal)
    };
    start_purging_memory();
    match plain_runtime(threads).map_err(Failure::from).and_then(|runtime| runtime.block_on(run)) {
        Ok(signal) => exit_by_signal(signal),
        Err(error) => {
            tracing::error!(target: LOG_TARGET, error = error.as_ref(), fatal = true, "the command failed");
            FAILURE
        }
    }
}

/// Runs a member. Returns the exit status.
fn serve(config: Config, pod: Option<statefulset::Arguments>, notices: &[Notice], threads: usize) -> i32 {
    let log = match telemetry::init(&config.log) {
        Ok(log) => log,
        Err(error) => {
            let reason = error_chain(&error);
            eprintln!("{reason}");
            report_exit(&reason);
            return FAILURE;
        }
    };
    exit_on_panic();
    log_version();
    notices.iter().for_each(Notice::log);
    command_line::log(std::env::args_os());
    start_purging_memory();
    let runtime = match MemberRuntime::new(threads) {
        Ok(runtime) => runtime,
        Err(error) => {
            tracing::error!(target: LOG_TARGET, %error, fatal = true, "failed to start the runtime");
            report_exit(&format!("failed to start the runtime: {error}"));
            return FAILURE;
        }
    };
    match runtime.run(run(config, pod, log), std::time::Duration::from_secs(1)) {
        Ok((node::ExitReason::Stopped, signal)) => exit_by_signal(signal),
        Ok((node::ExitReason::Removed, _)) => {
            // The status is 0, as in etcd, because a supervisor that restarts failed processes must not restart this
            // one.
            tracing::warn!(target: LOG_TARGET, error = REMOVED_MESSAGE, "server error");
            tracing::warn!(target: LOG_TARGET, "data-dir used by this member must be removed");
            report_exit_reason(
                Reason::DataLost,
                &format!("{REMOVED_MESSAGE}; the data-dir used by this member must be removed"),
            );
            SUCCESS
        }
        Ok((node::ExitReason::Failed(reason), _)) => {
            tracing::error!(target: LOG_TARGET, reason, fatal = true, "the member exited because a component failed");
            report_exit(&format!("the member exited because a component failed: {reason}"));
            FAILURE
        }
        Ok((node::ExitReason::Lost { reason, .. }, _)) => {
            tracing::error!(
                target: LOG_TARGET,
                reason,
                "restarting the member, because it can't continue with its data in the current state"
            );
            re_exec()
        }
        Err(error) => {
            tracing::error!(target: LOG_TARGET, error = error.as_ref(), fatal = true, "failed to start the member");
            let is_lost = error.downcast_ref().is_some_and(node::Error::is_loss);
            let reason = if is_lost { Reason::DataLost } else { Reason::Other };
            report_exit_reason(reason, &format!("failed to start the member: {}", error_chain(error.as_ref())));
            FAILURE
        }
    }
}

/// Re-executes the binary with the same arguments, so that nothing keeps using the old data. Returns only on failure.
fn re_exec() -> i32 {
    let mut arguments = std::env::args_os();
    let name = arguments.next().unwrap_or_else(|| "etcd".into());
    telemetry::flush();
    // `/proc/self/exe` works even if the binary was replaced or deleted.
    let error = std::process::Command::new("/proc/self/exe").arg0(name).args(arguments).exec();
    tracing::error!(target: LOG_TARGET, %error, fatal = true, "failed to restart the member; start it again");
    report_exit(&format!("failed to restart the member; start it again: {error}"));
    FAILURE
}

const REMOVED_MESSAGE: &str = "the member has been permanently removed from the cluster";

fn report_exit(message: &str) {
    report_exit_reason(Reason::Other, message);
}

fn report_exit_reason(reason: Reason, message: &str) {
    if let Err(error) = termination_log::write(termination_log::TERMINATION_LOG.as_ref(), &reason.before(message)) {
        tracing::warn!(target: LOG_TARGET, %error, "failed to write the container's termination log");
    }
}

type Failure = Box<dyn std::error::Error>;

async fn run(
    config: Config,
    pod: Option<statefulset::Arguments>,
    log: telemetry::Handle,
) -> Result<(node::ExitReason, SignalKind), Failure> {
    let metrics = Arc::new(Metrics::new(config.extensive_metrics));
    metrics.server.set_build_info(config::VERSION, config::git_sha());
    for gate in Gate::ALL {
        metrics.server.set_feature(gate.name(), gate.stage().as_str(), config.feature_gates.enabled(gate));
    }
    let member = async move |stop| match pod {
        Some(pod) => statefulset::run(pod, config, metrics, log, stop).await.map_err(Failure::from),
        None => node::fallback::run(config, metrics, log, stop).await.map_err(Failure::from),
    };
    let (outcome, signal) = until_signal(member).await?;
    Ok((outcome?, signal))
}

/// Signals that kill a process by default, but that the Go runtime ignores. Scripts may send them to etcd, for example
/// on log rotation.
const IGNORED_SIGNALS: [i32; 9] = [
    libc::SIGUSR1,
    libc::SIGUSR2,
    libc::SIGALRM,
    libc::SIGVTALRM,
    libc::SIGPROF,
    libc::SIGIO,
    libc::SIGPWR,
    libc::SIGXCPU,
    libc::SIGXFSZ,
];

/// Runs a future with a graceful shutdown token, which SIGINT and SIGTERM cancel. Returns its output and the signal.
async fn until_signal<F: Future>(
    start: impl FnOnce(CancellationToken) -> F,
) -> Result<(F::Output, SignalKind), Failure> {
    for ignored in IGNORED_SIGNALS {
        // tokio keeps its handler installed after the drop, so the signal stays ignored.
        drop(signal(SignalKind::from_raw(ignored))?);
    }
    let mut interrupts = signal(SignalKind::interrupt())?;
    let mut terminations = signal(SignalKind::terminate())?;
    let stop = CancellationToken::new();
    let running = start(stop.clone());
    tokio::pin!(running);
    let mut received = SignalKind::terminate();
    loop {
        tokio::select! {
            outcome = &mut running => return Ok((outcome, received)),
            kind = next(&mut interrupts, &mut terminations), if !stop.is_cancelled() => {
                tracing::info!(target: LOG_TARGET, signal = signal_name(kind), "received signal; shutting down");
                received = kind;
                stop.cancel();
            }
        }
    }
}

async fn next(interrupts: &mut Signal, terminations: &mut Signal) -> SignalKind {
    tokio::select! {
        _ = interrupts.recv() => SignalKind::interrupt(),
        _ = terminations.recv() => SignalKind::terminate(),
    }
}

fn signal_name(kind: SignalKind) -> &'static str {
    if kind == SignalKind::interrupt() { "interrupt" } else { "terminated" }
}

/// Starts the thread that returns freed memory to the OS.
fn start_purging_memory() {
    // If this thread can't start, the allocator returns memory by itself.
    let _ = memory::spawn_purge_thread();
}

/// Makes any panic exit the process. Otherwise, the surviving tasks could serve stale state.
fn exit_on_panic() {
    telemetry::log_panics();
    let log = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |panic| {
        log(panic);
        report_exit(&panic.to_string());
        exit_now(101);
    }));
}

/// Re-raises the shutdown signal, as etcd does. PID 1 in a container exits with status 0 instead.
#[inline(never)] // A profile applies only to functions that are the same in the instrumented build, as callers must be.
#[allow(unexpected_cfgs, reason = "only `cargo xtask pgo` sets it")]
fn exit_by_signal(signal: SignalKind) -> i32 {
    // An instrumented build would write its counters in an `atexit` handler, but none runs.
    #[cfg(profile_generate)]
    {
        unsafe extern "C" {
            safe fn __llvm_profile_write_file() -> i32;
        }
        __llvm_profile_write_file();
    }
    if std::process::id() == 1 {
        return SUCCESS;
    }
    let signal =
        if signal == SignalKind::interrupt() { rustix::process::Signal::INT } else { rustix::process::Signal::TERM };
    telemetry::flush();
    restore_default(signal);
    if let Err(error) = rustix::process::kill_process(rustix::process::getpid(), signal) {
        tracing::warn!(target: LOG_TARGET, %error, "failed to re-raise the received signal");
    }
    SUCCESS
}

fn restore_default(signal: rustix::process::Signal) {
    // SAFETY: `SIG_DFL` installs no handler, so none of our code runs in signal context.
    unsafe {
        libc::signal(signal.as_raw(), libc::SIG_DFL);
    }
}
