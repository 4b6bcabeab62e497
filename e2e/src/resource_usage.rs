//! CPU time and memory of a running process.

use rustix::process::Pid;

use crate::Error;

/// Clock ticks per second in `/proc` (USER_HZ). It is 100 on all architectures that we build for.
const TICKS_PER_SECOND: f64 = 100.0;

/// CPU time and memory of a process.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct ResourceUsage {
    /// User and system time since the process started.
    pub cpu_seconds: f64,
    /// Current resident memory.
    pub rss_bytes: u64,
    /// Highest resident memory since the process started.
    pub peak_rss_bytes: u64,
    /// Current resident memory without mapped files, which the kernel can reclaim.
    pub anonymous_bytes: u64,
    pub threads: u64,
}

impl ResourceUsage {
    /// Reads `/proc/PID/stat` and `/proc/PID/status`.
    pub fn from_pid(pid: Pid) -> Result<ResourceUsage, Error> {
        let file = |name: &str| {
            let path = format!("/proc/{}/{name}", pid.as_raw_nonzero());
            std::fs::read_to_string(&path).map_err(Error::io(format!("reading {path}")))
        };
        let (stat, status) = (file("stat")?, file("status")?);
        let parse = || {
            Some(ResourceUsage {
                cpu_seconds: cpu_seconds(&stat)?,
                rss_bytes: memory_bytes("VmRSS:", &status)?,
                peak_rss_bytes: memory_bytes("VmHWM:", &status)?,
                anonymous_bytes: memory_bytes("RssAnon:", &status)?,
                threads: status.lines().find_map(|line| line.strip_prefix("Threads:")?.trim().parse().ok())?,
            })
        };
        parse().ok_or_else(|| Error::Unexpected {
            what: format!("/proc/{}", pid.as_raw_nonzero()),
            detail: stat + &status,
        })
    }
}

/// Parses user and system time, which are fields 14 and 15 in ticks. See proc_pid_stat(5).
fn cpu_seconds(stat: &str) -> Option<f64> {
    // Field 2 is the command's name in parentheses. The name itself can contain spaces and parentheses.
    let after_name = &stat[stat.rfind(')')? + 1..];
    let fields: Vec<&str> = after_name.split_whitespace().collect();
    let field = |number: usize| fields.get(number - 3)?.parse::<u64>().ok();
    Some((field(14)? + field(15)?) as f64 / TICKS_PER_SECOND)
}

/// Parses a memory field, which is in units of 1024 bytes despite the label `kB`. See proc_pid_status(5).
fn memory_bytes(field: &str, status: &str) -> Option<u64> {
    let line = status.lines().find_map(|line| line.strip_prefix(field))?;
    line.trim().strip_suffix(" kB")?.parse::<u64>().ok()?.checked_mul(1024)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stat_parser_handles_parentheses_in_command_name() {
        let stat = "7 (a) b) S 1 7 7 0 -1 4194560 10 0 0 0 150 50 0 0 20 0 9 0 100 123456 3";
        assert_eq!(cpu_seconds(stat), Some(2.0));
    }

    #[test]
    fn rss_is_parsed_as_kibibytes() {
        assert_eq!(memory_bytes("VmRSS:", "Name:\tx\nVmRSS:\t     12 kB\n"), Some(12 * 1024));
    }

    #[test]
    fn current_process_has_nonzero_rss() {
        assert!(ResourceUsage::from_pid(rustix::process::getpid()).unwrap().rss_bytes > 0);
    }
}
