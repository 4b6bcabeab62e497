//! Disk fault injection: simulates a slow disk (fsync latency) or a failing disk (fsync errors) through seccomp.
//!
//! The kernel suspends the process at each fsync and fdatasync, but at no other system call, until this module lets it
//! continue: see seccomp_unotify(2). Attaching `strace` to a running member would stop it at every system call, which
//! uses as much CPU time as the member itself.

use std::collections::VecDeque;
use std::io::{IoSlice, IoSliceMut};
use std::mem::{MaybeUninit, zeroed};
use std::os::fd::{AsFd, AsRawFd, FromRawFd, OwnedFd};
use std::os::unix::net::UnixStream;
use std::os::unix::process::CommandExt;
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use rustix::cmsg_space;
use rustix::net::{
    RecvAncillaryBuffer, RecvAncillaryMessage, RecvFlags, SendAncillaryBuffer, SendAncillaryMessage, SendFlags,
    recvmsg, sendmsg,
};

use crate::Error;

/// Controls the fsync faults of a process and its children.
#[derive(Debug)]
pub struct Disk(Arc<State>);

#[derive(Debug, Default)]
struct State {
    delay_ms: AtomicU64,
    is_broken: AtomicBool,
}

impl Disk {
    /// Intercepts the fsyncs of `command` once it is spawned. Initially, no fault is injected.
    pub fn attach(command: &mut Command) -> Result<Disk, Error> {
        let (near, far) = UnixStream::pair().map_err(Error::io("creating a pair of sockets"))?;
        // SAFETY: between fork and exec, the closure only makes system calls and allocates no memory.
        unsafe {
            command.pre_exec(move || send_fd(&far, &install_seccomp_filter()?));
        }
        let state = Arc::new(State::default());
        let shared = state.clone();
        // This thread handles the child process's intercepted fsyncs. It exits when the child does, or when `command`
        // is dropped without being spawned.
        std::thread::spawn(move || {
            if let Some(notify_fd) = receive_fd(&near) {
                serve(&notify_fd, &shared);
            }
        });
        Ok(Disk(state))
    }

    /// Sets the latency that is added to each subsequent fsync.
    pub fn delay(&self, by: Duration) {
        self.0.delay_ms.store(by.as_millis() as u64, Ordering::Relaxed);
    }

    /// Makes all subsequent fsyncs fail with `EIO`.
    pub fn fail(&self) {
        self.0.is_broken.store(true, Ordering::Relaxed);
    }
}

/// Installs a seccomp filter that suspends this process and its children at each fsync. Returns the file descriptor on
/// which the kernel reports the suspended calls.
fn install_seccomp_filter() -> std::io::Result<OwnedFd> {
    let instruction = |code: u32, k: u32, jt, jf| libc::sock_filter { code: code as u16, jt, jf, k };
    let is_equal = libc::BPF_JMP | libc::BPF_JEQ | libc::BPF_K;
    let mut filter = [
        // Loads the number of the system call, which is the first field of `seccomp_data`.
        instruction(libc::BPF_LD | libc::BPF_W | libc::BPF_ABS, 0, 0, 0),
        instruction(is_equal, libc::SYS_fsync as u32, 1, 0),
        instruction(is_equal, libc::SYS_fdatasync as u32, 0, 1),
        instruction(libc::BPF_RET | libc::BPF_K, libc::SECCOMP_RET_USER_NOTIF, 0, 0),
        instruction(libc::BPF_RET | libc::BPF_K, libc::SECCOMP_RET_ALLOW, 0, 0),
    ];
    let bpf = libc::sock_fprog { len: filter.len() as u16, filter: filter.as_mut_ptr() };
    // `WAIT_KILLABLE_RECV` lets only fatal signals interrupt a suspended sync. Otherwise any signal would restart the
    // sync and its delay.
    let flags = libc::SECCOMP_FILTER_FLAG_NEW_LISTENER | libc::SECCOMP_FILTER_FLAG_WAIT_KILLABLE_RECV;
    // SAFETY: the filter's pointer and length match, and it outlives the calls. The new descriptor has no other owner.
    unsafe {
        // Without `NO_NEW_PRIVS`, only root can install a filter.
        if libc::prctl(libc::PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0) != 0 {
            return Err(std::io::Error::last_os_error());
        }
        match libc::syscall(libc::SYS_seccomp, libc::SECCOMP_SET_MODE_FILTER, flags, &raw const bpf) {
            listener @ 0.. => Ok(OwnedFd::from_raw_fd(listener as i32)),
            _ => Err(std::io::Error::last_os_error()),
        }
    }
}

fn send_fd(to: &UnixStream, notify_fd: &OwnedFd) -> std::io::Result<()> {
    let mut space = [MaybeUninit::uninit(); cmsg_space!(ScmRights(1))];
    let mut control = SendAncillaryBuffer::new(&mut space);
    let fds = [notify_fd.as_fd()];
    control.push(SendAncillaryMessage::ScmRights(&fds));
    sendmsg(to, &[IoSlice::new(b"s")], &mut control, SendFlags::empty())?;
    Ok(())
}

/// Receives the seccomp file descriptor on which the kernel reports a child process's fsync calls. The child sends it
/// over this Unix socket just before exec. Returns `None` if the child was never spawned.
fn receive_fd(from: &UnixStream) -> Option<OwnedFd> {
    let mut space = [MaybeUninit::uninit(); cmsg_space!(ScmRights(1))];
    let mut control = RecvAncillaryBuffer::new(&mut space);
    recvmsg(from, &mut [IoSliceMut::new(&mut [0])], &mut control, RecvFlags::CMSG_CLOEXEC).ok()?;
    control.drain().find_map(|message| match message {
        RecvAncillaryMessage::ScmRights(mut fds) => fds.next(),
        _ => None,
    })
}

/// Holds each intercepted fsync for the injected latency, then lets it run or fails it. Returns when all processes
/// under the seccomp filter have exited.
fn serve(notify_fd: &OwnedFd, state: &State) {
    let mut held: VecDeque<(Instant, u64)> = VecDeque::new();
    loop {
        let now = Instant::now();
        while let Some((_, id)) = held.pop_front_if(|(due, _)| *due <= now) {
            respond(notify_fd, id, state.is_broken.load(Ordering::Relaxed));
        }
        let timeout_ms = held.front().map_or(-1, |(due, _)| (*due - now).as_millis() as i32 + 1);
        let mut poll = libc::pollfd { fd: notify_fd.as_raw_fd(), events: libc::POLLIN, revents: 0 };
        // SAFETY: the pointer refers to one element, which outlives the call.
        unsafe { libc::poll(&raw mut poll, 1, timeout_ms) };
        if poll.revents & libc::POLLIN != 0 {
            let delay = Duration::from_millis(state.delay_ms.load(Ordering::Relaxed));
            held.extend(next(notify_fd).map(|id| (Instant::now() + delay, id)));
        } else if poll.revents != 0 {
            return;
        }
    }
}

/// Receives the next fsync call that seccomp has suspended, and returns the ID needed to resume it. Returns `None` if
/// the thread that called fsync was killed meanwhile.
fn next(notify_fd: &OwnedFd) -> Option<u64> {
    // SAFETY: the kernel requires a structure of zeros and fills it in.
    unsafe {
        let mut sync: libc::seccomp_notif = zeroed();
        (libc::ioctl(notify_fd.as_raw_fd(), libc::SECCOMP_IOCTL_NOTIF_RECV, &raw mut sync) == 0).then_some(sync.id)
    }
}

fn respond(notify_fd: &OwnedFd, id: u64, fails: bool) {
    let (error, flags) = if fails { (-libc::EIO, 0) } else { (0, libc::SECCOMP_USER_NOTIF_FLAG_CONTINUE as u32) };
    let mut response = libc::seccomp_notif_resp { id, val: 0, error, flags };
    // SAFETY: the structure outlives the call. The call fails only if the thread has been killed.
    unsafe { libc::ioctl(notify_fd.as_raw_fd(), libc::SECCOMP_IOCTL_NOTIF_SEND, &raw mut response) };
}

#[cfg(test)]
mod tests {
    use super::*;

    const DELAY: Duration = Duration::from_millis(300);

    /// Runs concurrent processes that each fsync one file, and returns the elapsed time.
    fn run(processes: usize, delay: Duration) -> Duration {
        let dir = tempfile::tempdir().unwrap();
        let script = r#"for at in $(seq "$0"); do dd if=/dev/zero of="$at" count=1 conv=fdatasync & done; wait"#;
        let mut command = Command::new("sh");
        command.args(["-c", script, &processes.to_string()]).current_dir(dir.path());
        let disk = Disk::attach(&mut command).unwrap();
        disk.delay(delay);
        let started = Instant::now();
        assert!(command.output().unwrap().status.success());
        assert_eq!(std::fs::read_dir(dir.path()).unwrap().count(), processes);
        started.elapsed()
    }

    #[test]
    fn fsync_is_delayed() {
        assert!(run(1, DELAY) >= DELAY);
    }

    #[test]
    fn concurrent_fsync_delays_overlap() {
        assert!(run(20, DELAY) < 20 * DELAY);
    }
}
