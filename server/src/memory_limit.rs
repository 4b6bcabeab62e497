//! The memory that this process may use.

use std::path::Path;
use std::{fs, io};

use crate::memory;

/// The fields of `memory.stat` that the kernel can't reclaim, in cgroup v1 and v2.
const V1_USED: &[&str] = &["total_rss", "total_shmem"];
const V2_USED: &[&str] = &["anon", "shmem", "sock"];

/// The lowest values of the machine, this process's cgroup and its ancestors.
#[derive(Debug, PartialEq)]
struct Memory {
    limit_bytes: usize,
    free_bytes: usize,
}

pub fn bytes() -> usize {
    read(Path::new("/")).limit_bytes
}

/// Returns `None` if a file can't be read, for example without a free descriptor.
pub fn try_bytes() -> Option<usize> {
    try_read(Path::new("/")).map(|memory| memory.limit_bytes)
}

/// Returns whether `bytes` more fit. The page cache counts as free.
pub fn is_free(bytes: usize) -> bool {
    let fits = || bytes <= read(Path::new("/")).free_bytes;
    if fits() {
        return true;
    }
    release();
    fits()
}

/// Makes both allocators return their free memory to the system.
pub fn release() {
    memory::purge();
    memory::trim();
}

fn read(root: &Path) -> Memory {
    parse(|path| fs::read_to_string(root.join(path)).unwrap_or_default())
}

fn try_read(root: &Path) -> Option<Memory> {
    let mut has_failed = false;
    let memory = parse(|path| {
        let text = fs::read_to_string(root.join(path));
        text.inspect_err(|error| has_failed |= error.kind() != io::ErrorKind::NotFound).unwrap_or_default()
    });
    (!has_failed).then_some(memory)
}

fn parse(mut text: impl FnMut(&Path) -> String) -> Memory {
    let meminfo = text("proc/meminfo".as_ref());
    let [total, available, swap] =
        ["MemTotal:", "MemAvailable:", "SwapFree:"].map(|name| field(&meminfo, name).map(|kib| kib << 10));
    let total = total.unwrap_or(usize::MAX);
    let mut memory =
        Memory { limit_bytes: total, free_bytes: available.map_or(total, |bytes| bytes + swap.unwrap_or(0)) };
    for line in text("proc/self/cgroup".as_ref()).lines() {
        let (mount, file, used, cgroup) = match line.splitn(3, ':').collect::<Vec<_>>()[..] {
            [_, "", cgroup] => ("sys/fs/cgroup", "memory.max", V2_USED, cgroup),
            [_, "memory", cgroup] => ("sys/fs/cgroup/memory", "memory.limit_in_bytes", V1_USED, cgroup),
            _ => continue,
        };
        // A container may see the host's path, but has only its own cgroup mounted. The last ancestor finds that.
        for cgroup in Path::new(cgroup.trim_start_matches('/')).ancestors() {
            let dir = Path::new(mount).join(cgroup);
            let limit = text(&dir.join(file)).trim().parse::<usize>();
            let Some(limit) = limit.ok().filter(|limit| *limit < total) else { continue };
            let stat = text(&dir.join("memory.stat"));
            let used_bytes = used.iter().filter_map(|name| field(&stat, name)).sum();
            memory.limit_bytes = memory.limit_bytes.min(limit);
            memory.free_bytes = memory.free_bytes.min(limit.saturating_sub(used_bytes));
        }
    }
    memory
}

/// Returns the number after `name` at the start of a line.
fn field(text: &str, name: &str) -> Option<usize> {
    let rest = text.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' '))?;
    rest.split_whitespace().next()?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn memory(cgroups: &str, files: &[(&str, &str)]) -> Memory {
        let root = tempfile::tempdir().unwrap();
        let meminfo = "MemTotal:      8 kB\nMemAvailable:  3 kB\nSwapFree:      1 kB";
        for (path, text) in [("proc/meminfo", meminfo), ("proc/self/cgroup", cgroups)].iter().chain(files) {
            let path = root.path().join(path);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, format!("{text}\n")).unwrap();
        }
        read(root.path())
    }

    #[test]
    fn unreadable_file_differs_from_missing_one() {
        let root = tempfile::tempdir().unwrap();
        assert!(try_read(root.path()).is_some());
        fs::create_dir_all(root.path().join("proc/self/cgroup")).unwrap();
        assert_eq!(try_read(root.path()), None);
    }

    #[test]
    fn lowest_values_of_cgroups_and_machine_apply() {
        let unlimited = [("sys/fs/cgroup/memory.max", "max")];
        assert_eq!(memory("0::/", &unlimited), Memory { limit_bytes: 8192, free_bytes: 4096 });
        let lower_parent = [("sys/fs/cgroup/a/memory.max", "500"), ("sys/fs/cgroup/a/b:c/memory.max", "700")];
        assert_eq!(memory("0::/a/b:c", &lower_parent).limit_bytes, 500);
        let nested = [
            ("sys/fs/cgroup/a/memory.max", "700"),
            ("sys/fs/cgroup/a/memory.stat", "anon_thp 7\nanon 300\nfile 200\nsock 20\nshmem 80"),
            ("sys/fs/cgroup/a/b:c/memory.max", "500"),
        ];
        assert_eq!(memory("0::/a/b:c", &nested), Memory { limit_bytes: 500, free_bytes: 300 });
        let container = [
            ("sys/fs/cgroup/memory/memory.limit_in_bytes", "600"),
            ("sys/fs/cgroup/memory/memory.stat", "shmem 50\ntotal_rss 100\ntotal_shmem 50"),
        ];
        assert_eq!(
            memory("5:cpu:/\n4:memory:/kubepods/a\n0::/", &container),
            Memory { limit_bytes: 600, free_bytes: 450 }
        );
    }
}
