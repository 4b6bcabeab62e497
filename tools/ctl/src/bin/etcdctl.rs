//! The binary `etcdctl`.

use std::process::ExitCode;

fn main() -> ExitCode {
    quorate_ctl::look_up_without_libraries();
    quorate_ctl::command::run(std::env::args_os().collect())
}
