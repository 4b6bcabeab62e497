//! Reads the log and its rotated files backwards, in constant memory.

use std::fs::File;
use std::ops::ControlFlow;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::{io, iter};

use quorate_telemetry::rotation;

use super::line;

/// Calls `visit` with blocks of whole lines, newest block first, until it breaks. An empty block separates files.
pub(super) fn read_backwards(path: &Path, mut visit: impl FnMut(&str) -> ControlFlow<()>) -> io::Result<()> {
    // In this order, a concurrent rotation can repeat a file, but not hide one.
    let current = File::open(path);
    let backups = rotation::backups(path)?;
    let mut buffer = vec![0; line::MAX_BYTES];
    for (at, file) in iter::once(current).chain(backups.iter().map(File::open)).enumerate() {
        if at > 0 && visit("").is_break() {
            return Ok(());
        }
        let file = match file {
            Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
            file => file?,
        };
        let mut end = file.metadata()?.len();
        while end > 0 {
            let start = end.saturating_sub(buffer.len() as u64);
            let block = &mut buffer[..(end - start) as usize];
            file.read_exact_at(block, start)?;
            // The next block gets the line that started before this one.
            let partial = if start == 0 { 0 } else { block.iter().position(|byte| *byte == b'\n').unwrap_or(0) };
            if visit(&String::from_utf8_lossy(&block[partial..])).is_break() {
                return Ok(());
            }
            end = start + partial as u64;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn lines_come_newest_first_across_blocks_files_and_garbage() {
        let dir = tempfile::tempdir().unwrap();
        let lines = |from: usize| (from..from + 1500).map(|number| format!("{number:<999}\n")).collect::<String>();
        fs::write(dir.path().join("a-2026-01-01T00-00-00.000.log"), lines(0)).unwrap();
        fs::write(dir.path().join("a-2026-01-02T00-00-00.000.log"), lines(1500) + &"\0".repeat(3 << 20)).unwrap();
        fs::write(dir.path().join("a.log"), lines(3000)).unwrap();
        let mut found = Vec::new();
        let visit = |block: &str| {
            found.extend(block.lines().rev().filter(|line| line.len() == 999).map(|line| line.trim().parse::<usize>()));
            ControlFlow::Continue(())
        };
        read_backwards(&dir.path().join("a.log"), visit).unwrap();
        assert!(found.into_iter().eq((0..4500).rev().map(Ok)));
    }
}
