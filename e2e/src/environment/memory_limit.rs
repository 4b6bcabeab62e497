//! A memory cgroup, as for a container. Needs root.

use std::fs;
use std::path::Path;

use crate::Error;
use crate::kubernetes::sandbox::remove_cgroup_tree;
use crate::member::Member;

/// Drop it after the member has stopped, because only an empty cgroup can be removed.
pub struct MemoryLimit {
    cgroup: String,
}

impl MemoryLimit {
    pub fn new(bytes: u64) -> Result<Self, Error> {
        let own = fs::read_to_string("/proc/self/cgroup").map_err(Error::io("reading /proc/self/cgroup"))?;
        // In v2, only the root can have both processes and children with limits.
        let (parent, file) = match own.lines().find_map(|line| line.split_once(":memory:")) {
            Some((_, path)) => (format!("/sys/fs/cgroup/memory{path}"), "memory.limit_in_bytes"),
            None => ("/sys/fs/cgroup".to_owned(), "memory.max"),
        };
        let limit = Self { cgroup: format!("{parent}/quorate-e2e-{:x}", rand::random::<u64>()) };
        fs::create_dir(&limit.cgroup)
            .and_then(|()| fs::write(format!("{}/{file}", limit.cgroup), bytes.to_string()))
            .map_err(Error::io("creating a memory cgroup"))?;
        Ok(limit)
    }

    /// Limits the member from its next start on.
    pub fn apply(&self, member: &mut Member) {
        member.wrap(&["sh", "-ec", r#"echo $$ >"$0/cgroup.procs"; exec "$@""#, &self.cgroup]);
    }
}

impl Drop for MemoryLimit {
    fn drop(&mut self) {
        remove_cgroup_tree(Path::new(&self.cgroup));
    }
}
