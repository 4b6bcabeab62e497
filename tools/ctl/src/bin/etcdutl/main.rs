//! The binary `etcdutl`.

mod store;
mod takeover;
mod usage;

use std::process::ExitCode;

use quorate_ctl::utl::{self, Storage};

fn main() -> ExitCode {
    let storage = Storage {
        create_store: store::create,
        repair_store: store::repair,
        read_usage: usage::read,
        takeover: takeover::run,
    };
    utl::run(std::env::args_os().collect(), storage)
}
