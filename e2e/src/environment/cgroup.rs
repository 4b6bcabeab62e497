//! Limits on memory, CPU time and disk reads, as for a container. Needs root, and cgroup v1 or v2.

use std::fs;
use std::path::PathBuf;

use rustix::fs::{Dev, major, minor};
use rustix::process::Pid;

use crate::Error;
use crate::kubernetes::sandbox::{has_cgroup_v2, remove_cgroup_tree};
use crate::member::Member;

/// Drop it after its processes have exited, because only an empty cgroup can be removed.
#[derive(Debug)]
pub struct Cgroup {
    // In v2, these are the same directory.
    memory: PathBuf,
    cpu: PathBuf,
    io: PathBuf,
}

impl Cgroup {
    /// Creates a cgroup without limits.
    pub fn new() -> Result<Self, Error> {
        let own = fs::read_to_string("/proc/self/cgroup").map_err(Error::io("reading /proc/self/cgroup"))?;
        let name = format!("quorate-e2e-{:x}", rand::random::<u64>());
        let directory = |controller: &str| {
            let mut hierarchies = own.lines().filter_map(|line| line.split_once(':')?.1.split_once(':'));
            match hierarchies.find(|(controllers, _)| controllers.split(',').any(|name| name == controller)) {
                Some((_, path)) => format!("/sys/fs/cgroup/{controller}{path}/{name}").into(),
                // In v2, only the root can have both processes and children with limits.
                None => format!("/sys/fs/cgroup/{name}").into(),
            }
        };
        let cgroup = Self { memory: directory("memory"), cpu: directory("cpu"), io: directory("blkio") };
        cgroup.directories().try_for_each(fs::create_dir_all).map_err(Error::io("creating a cgroup"))?;
        Ok(cgroup)
    }

    pub fn add(&self, process: Pid) -> Result<(), Error> {
        self.directories().try_for_each(|directory| write(directory.join("cgroup.procs"), process.as_raw_nonzero()))
    }

    /// Limits the member's memory from its next start on.
    pub fn limit_memory(&self, member: &mut Member, bytes: u64) -> Result<(), Error> {
        member.wrap(&["sh", "-ec", r#"echo $$ >"$0/cgroup.procs"; exec "$@""#, &self.memory.to_string_lossy()]);
        write(self.memory.join(if has_cgroup_v2() { "memory.max" } else { "memory.limit_in_bytes" }), bytes)
    }

    /// Limits the CPU time in each period of 100 ms. `None` removes the limit.
    pub fn limit_cpu(&self, quota_us: Option<u32>) -> Result<(), Error> {
        let (file, unlimited) = if has_cgroup_v2() { ("cpu.max", "max") } else { ("cpu.cfs_quota_us", "-1") };
        write(self.cpu.join(file), quota_us.map_or(unlimited.to_owned(), |quota| quota.to_string()))
    }

    /// Limits the reads from a block device. `None` removes the limit.
    pub fn limit_reads(&self, device: Dev, per_second: Option<u32>) -> Result<(), Error> {
        let (file, key, unlimited) =
            if has_cgroup_v2() { ("io.max", "riops=", "max") } else { ("blkio.throttle.read_iops_device", "", "0") };
        let limit = per_second.map_or(unlimited.to_owned(), |limit| limit.to_string());
        write(self.io.join(file), format!("{}:{} {key}{limit}", major(device), minor(device)))
    }

    /// Evicts what the processes have brought into the page cache, even if they have mapped it.
    pub fn evict_page_cache(&self) -> Result<(), Error> {
        match write(self.memory.join(if has_cgroup_v2() { "memory.reclaim" } else { "memory.force_empty" }), "1G") {
            // v2 reports that there was less to reclaim.
            Err(Error::Io { source, .. }) if source.kind() == std::io::ErrorKind::WouldBlock => Ok(()),
            written => written,
        }
    }

    fn directories(&self) -> impl Iterator<Item = &PathBuf> {
        [&self.memory, &self.cpu, &self.io].into_iter()
    }
}

impl Drop for Cgroup {
    fn drop(&mut self) {
        self.directories().for_each(|directory| remove_cgroup_tree(directory));
    }
}

fn write(file: PathBuf, value: impl ToString) -> Result<(), Error> {
    fs::write(&file, value.to_string()).map_err(Error::io(format!("writing {}", file.display())))
}
