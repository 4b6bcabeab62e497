//! Checks the disk before a large benchmark, which would otherwise fail late.

use quorate_e2e::Error;

pub const GIB: f64 = (1 << 30) as f64;
/// Disk space for WALs and running compactions.
const RESERVE_GIB: f64 = 6.0;

/// Fails unless the temporary directory has room for `data_gib`. `argument` is the flag that sets the size.
pub fn check(argument: &str, data_gib: f64) -> Result<(), Error> {
    let dir = std::env::temp_dir();
    let what = format!("reading the free space of {}", dir.display());
    let disk = rustix::fs::statvfs(&dir).map_err(|errno| Error::Io { what, source: errno.into() })?;
    compare(argument, data_gib, (disk.f_bavail * disk.f_frsize) as f64 / GIB)
}

fn compare(argument: &str, data_gib: f64, free_gib: f64) -> Result<(), Error> {
    let needed = data_gib + RESERVE_GIB;
    if needed <= free_gib {
        return Ok(());
    }
    Err(Error::Unexpected {
        what: format!("{argument} needs {needed:.1} GiB of disk space, but {free_gib:.1} GiB are free"),
        detail: "lower it, or set TMPDIR to a directory on a larger disk".into(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn disk_must_hold_data_and_reserve() {
        assert!(compare("--gib 32", 64.0, 64.0).is_err());
        assert!(compare("--gib 32", 64.0, 80.0).is_ok());
    }
}
