//! The kernel's counters of running processes: CPU time, wake-ups and system calls.

use std::collections::HashMap;
use std::io;
use std::path::PathBuf;
use std::process::Stdio;

use quorate_e2e::Error;
use rustix::process::Pid;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::process::{Child, Command};

/// The tracepoint that every system call passes.
const SYSCALL_EVENT: &str = "raw_syscalls:sys_enter";

/// Reads the CPU clock of a process. It counts nanoseconds, and includes threads that have exited.
pub fn cpu_seconds(pid: Pid) -> Result<f64, Error> {
    let failed = Error::io(format!("reading the CPU clock of process {}", pid.as_raw_nonzero()));
    let mut clock = 0;
    // SAFETY: `clock` is valid for writes.
    let errno = unsafe { libc::clock_getcpuclockid(pid.as_raw_nonzero().get(), &mut clock) };
    if errno != 0 {
        return Err(failed(io::Error::from_raw_os_error(errno)));
    }
    let mut time = libc::timespec { tv_sec: 0, tv_nsec: 0 };
    // SAFETY: `time` is valid for writes.
    if unsafe { libc::clock_gettime(clock, &mut time) } != 0 {
        return Err(failed(io::Error::last_os_error()));
    }
    Ok(time.tv_sec as f64 + time.tv_nsec as f64 / 1e9)
}

/// The voluntary context switches of each thread. A wake-up follows each of them.
pub struct WakeUps(HashMap<PathBuf, u64>);

impl WakeUps {
    pub fn read(pids: &[Pid]) -> Result<WakeUps, Error> {
        let mut threads = HashMap::new();
        for pid in pids {
            let dir = format!("/proc/{}/task", pid.as_raw_nonzero());
            let entries = std::fs::read_dir(&dir).map_err(Error::io(format!("listing {dir}")))?;
            // A thread can exit after it was listed.
            threads.extend(entries.flatten().filter_map(|thread| {
                let status = std::fs::read_to_string(thread.path().join("status")).ok()?;
                let count = status.lines().find_map(|line| line.strip_prefix("voluntary_ctxt_switches:"))?;
                Some((thread.path(), count.trim().parse::<u64>().ok()?))
            }));
        }
        Ok(WakeUps(threads))
    }

    /// Returns the number of wake-ups since `earlier`, except those of threads that have exited.
    pub fn since(&self, earlier: &WakeUps) -> u64 {
        self.0.iter().map(|(thread, count)| count.saturating_sub(earlier.0.get(thread).copied().unwrap_or(0))).sum()
    }
}

/// A running `perf stat`. It slows system calls down, so don't time anything meanwhile.
pub struct SyscallCounter(Child);

impl SyscallCounter {
    pub async fn start(pids: &[Pid]) -> Result<SyscallCounter, Error> {
        let pids: Vec<String> = pids.iter().map(|pid| pid.as_raw_nonzero().to_string()).collect();
        // perf counts while its command runs. `cat` shows its start with an echo, and exits when its input is closed.
        let mut command = Command::new("perf");
        command.args(["stat", "-x,", "-e", SYSCALL_EVENT, "-p", &pids.join(","), "--", "cat"]);
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).kill_on_drop(true);
        let mut perf = command.spawn().map_err(Error::io("starting perf"))?;
        if let (Some(stdin), Some(stdout)) = (&mut perf.stdin, &mut perf.stdout)
            && stdin.write_u8(b'\n').await.is_ok()
            && stdout.read_u8().await.is_ok()
        {
            return Ok(SyscallCounter(perf));
        }
        Err(Error::Unexpected { what: "starting perf".into(), detail: report(perf).await? })
    }

    /// Returns the number of system calls since the start.
    pub async fn finish(self) -> Result<u64, Error> {
        let report = report(self.0).await?;
        parse_syscalls(&report).ok_or(Error::Unexpected { what: "the report of perf".into(), detail: report })
    }
}

async fn report(mut perf: Child) -> Result<String, Error> {
    drop(perf.stdin.take());
    let output = perf.wait_with_output().await.map_err(Error::io("waiting for perf"))?;
    Ok(String::from_utf8_lossy(&output.stderr).into_owned())
}

fn parse_syscalls(report: &str) -> Option<u64> {
    report.lines().find(|line| line.contains(SYSCALL_EVENT))?.split(',').next()?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn wake_ups_include_new_threads_and_skip_exited_ones() {
        let earlier = WakeUps(HashMap::from([("main".into(), 10), ("exited".into(), 500)]));
        let later = WakeUps(HashMap::from([("main".into(), 13), ("new".into(), 4)]));
        assert_eq!(later.since(&earlier), 7);
    }

    #[test]
    fn perf_report_needs_a_count() {
        assert_eq!(parse_syscalls("a warning\n29,,raw_syscalls:sys_enter,3495,100.00,,\n"), Some(29));
        assert_eq!(parse_syscalls("<not counted>,,raw_syscalls:sys_enter,0,100.00,,\n"), None);
    }
}
