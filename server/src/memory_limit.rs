//! The memory that this process may use.

use std::fs;
use std::path::Path;

/// Returns the lowest limit of this process's cgroup and its ancestors, or the machine's memory.
pub fn bytes() -> usize {
    read(Path::new("/"))
}

fn read(root: &Path) -> usize {
    let text = |path: &Path| fs::read_to_string(root.join(path)).unwrap_or_default();
    let mut limits = Vec::from_iter(machine_bytes(&text("proc/meminfo".as_ref())));
    for line in text("proc/self/cgroup".as_ref()).lines() {
        let (mount, file, cgroup) = match line.splitn(3, ':').collect::<Vec<_>>()[..] {
            [_, "", cgroup] => ("sys/fs/cgroup", "memory.max", cgroup),
            [_, "memory", cgroup] => ("sys/fs/cgroup/memory", "memory.limit_in_bytes", cgroup),
            _ => continue,
        };
        // A container may see the host's path, but has only its own cgroup mounted. The last ancestor finds that.
        for cgroup in Path::new(cgroup.trim_start_matches('/')).ancestors() {
            limits.extend(text(&Path::new(mount).join(cgroup).join(file)).trim().parse::<usize>());
        }
    }
    limits.into_iter().min().unwrap_or(usize::MAX)
}

fn machine_bytes(meminfo: &str) -> Option<usize> {
    let total = meminfo.lines().find_map(|line| line.strip_prefix("MemTotal:"))?;
    total.strip_suffix("kB")?.trim().parse::<usize>().ok()?.checked_mul(1 << 10)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn limit(cgroups: &str, limits: &[(&str, &str)]) -> usize {
        let root = tempfile::tempdir().unwrap();
        for (path, text) in
            [("proc/meminfo", "MemTotal:      8 kB"), ("proc/self/cgroup", cgroups)].iter().chain(limits)
        {
            let path = root.path().join(path);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, format!("{text}\n")).unwrap();
        }
        read(root.path())
    }

    #[test]
    fn lowest_limit_of_cgroups_and_machine_applies() {
        assert_eq!(limit("0::/", &[("sys/fs/cgroup/memory.max", "max")]), 8192);
        let nested = [("sys/fs/cgroup/a/memory.max", "500"), ("sys/fs/cgroup/a/b:c/memory.max", "700")];
        assert_eq!(limit("0::/a/b:c", &nested), 500);
        let container = [("sys/fs/cgroup/memory/memory.limit_in_bytes", "600")];
        assert_eq!(limit("5:cpu:/\n4:memory:/kubepods/a\n0::/", &container), 600);
    }
}
