//! The binary `etcdctl`.

use std::process::ExitCode;

fn main() -> ExitCode {
    quorate_ctl::disable_nss_modules();
    quorate_ctl::command::run(std::env::args_os().collect())
}
