//! The `kubectl-quorate` binary.

use std::process::ExitCode;

use quorate_plugin::arguments::Arguments;
use quorate_plugin::{Error, as_root, command};

fn main() -> ExitCode {
    quorate_ctl::disable_nss_modules();
    if std::env::args_os().next().is_some_and(|name| name == as_root::ETCDCTL) {
        return quorate_ctl::command::run(std::env::args_os().collect());
    }
    plugin()
}

#[tokio::main(flavor = "current_thread")]
async fn plugin() -> ExitCode {
    match command::run(Arguments::read()).await {
        Ok(()) => ExitCode::SUCCESS,
        // The reader of the output has closed the pipe, as `head` does after enough lines.
        Err(Error::Output(error)) if error.kind() == std::io::ErrorKind::BrokenPipe => ExitCode::SUCCESS,
        Err(Error::Exit(code)) => ExitCode::from(code),
        Err(error) => {
            eprintln!("kubectl-quorate: {}", error.with_hint());
            ExitCode::FAILURE
        }
    }
}
