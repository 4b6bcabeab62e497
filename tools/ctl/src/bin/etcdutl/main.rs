//! The binary `etcdutl`.

mod store;

use std::process::ExitCode;

fn main() -> ExitCode {
    quorate_ctl::utl::run(std::env::args_os().collect(), store::create, store::repair)
}
