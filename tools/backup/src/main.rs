//! The binary `quorate-backup`.

use std::process::ExitCode;

fn main() -> ExitCode {
    quorate_tls::disable_nss_modules();
    set_mmap_threshold();
    quorate_backup::cli::main()
}

/// Makes glibc return large allocations to the system when they are freed. By default, each thread keeps freed blocks
/// of up to 32 MiB. With this setting, a backup of 100 MB takes 26 MiB of memory instead of 69.
fn set_mmap_threshold() {
    #[cfg(target_env = "gnu")]
    // SAFETY: `mallopt` only sets a number, and no other thread is running yet.
    let _is_set = unsafe { libc::mallopt(libc::M_MMAP_THRESHOLD, 1 << 20) };
}
