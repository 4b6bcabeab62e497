//! Runs one target with libFuzzer, which provides `main` and its own command line. `cargo xtask fuzz` starts this
//! binary.

#![no_main]
#![allow(clippy::expect_used, reason = "nothing runs without a target")]

use std::sync::LazyLock;

use quorate_fuzz::{TARGETS, Target};

/// Target to run. An environment variable names it, because libFuzzer parses the command line.
static TARGET: LazyLock<Target> = LazyLock::new(|| {
    let name = std::env::var("QUORATE_FUZZ_TARGET").unwrap_or_default();
    let target = TARGETS.iter().find(|(known, _)| *known == name);
    target.expect("QUORATE_FUZZ_TARGET must be the name of a target").1
});

libfuzzer_sys::fuzz_target!(|input: &[u8]| {
    TARGET(input);
});
