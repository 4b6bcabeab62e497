//! Tests the server process: profiling, memory use, systemd notification and tracing.

pub(crate) mod apply_memory;
pub(crate) mod debugging;
mod large_reads;
mod many_requests;
pub(crate) mod memory;
pub mod memory_budget;
mod modes;
mod runtime_io;
pub(crate) mod systemd;
pub(crate) mod traces;
