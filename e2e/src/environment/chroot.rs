//! Runs binaries in an otherwise empty chroot with its own network namespace, to show that they need nothing from the
//! host.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use tempfile::TempDir;

use crate::Error;
use crate::client::ctl::{Ctl, Output};
use crate::process::Process;
use crate::wait::{self, Check};

/// Timeout for the first put. An emulated server needs a while to start.
const READY_TIMEOUT: Duration = Duration::from_secs(60);
/// Name of the emulator in the root directory.
const EMULATOR: &str = "/emulator";

pub struct Chroot {
    /// Contains the root directory `root` and the log.
    dir: TempDir,
    is_emulated: bool,
}

impl Chroot {
    /// Creates an empty root directory.
    pub fn new() -> Result<Chroot, Error> {
        let dir = tempfile::tempdir().map_err(Error::io("creating a temporary directory"))?;
        std::fs::create_dir(dir.path().join("root")).map_err(Error::io("creating a root directory"))?;
        Ok(Chroot { dir, is_emulated: false })
    }

    /// Creates a root directory for arm64 binaries, which run under QEMU.
    pub fn emulated() -> Result<Chroot, Error> {
        let root = Chroot::new()?;
        let path = std::env::var_os("PATH").unwrap_or_default();
        let mut candidates = std::env::split_paths(&path).map(|dir| dir.join("qemu-aarch64-static"));
        let remedy = "run `dev/scripts/install-packages release aarch64`";
        let emulator = candidates.find(|path| path.is_file());
        let emulator = emulator.ok_or(Error::Missing { path: PathBuf::from("qemu-aarch64-static"), remedy })?;
        std::fs::copy(emulator, root.path().join(&EMULATOR[1..])).map_err(Error::io("copying the emulator"))?;
        Ok(Chroot { is_emulated: true, ..root })
    }

    /// Returns the path of the root directory.
    pub fn path(&self) -> PathBuf {
        self.dir.path().join("root")
    }

    /// Extracts an archive into the root directory, without the first `strip` directories of each path.
    pub async fn unpack(&self, archive: &Path, strip: usize) -> Result<(), Error> {
        let tar = Ctl::new("tar".into()).argument("--extract").argument(format!("--strip-components={strip}"));
        let target = self.path();
        tar.run(&[Path::new("--file"), archive, Path::new("--directory"), &target]).await?.success().map(|_| ())
    }

    /// Copies the host's shared libraries that a binary in the root directory needs.
    pub async fn copy_libraries(&self, binary: &str) -> Result<(), Error> {
        let listed = Ctl::new("ldd".into()).run(&[self.path().join(binary)]).await?.success()?;
        let copy = Ctl::new("cp".into()).argument("--parents").argument("--dereference");
        let libraries = listed.split_whitespace().filter(|word| word.starts_with('/'));
        libraries.fold(copy, Ctl::argument).run(&[self.path()]).await?.success().map(drop)
    }

    /// Smoke test: starts a server with default settings, then puts and gets a key with `etcdctl`. `bin_dir` and
    /// `work_dir` are paths inside the chroot. `user` is the server's UID and GID.
    pub async fn smoke_test(&self, bin_dir: &str, work_dir: &str, user: u32) -> Result<(), Error> {
        let user = user.to_string();
        let mut start = Command::new("unshare");
        // The loopback interface of a new network namespace is down.
        start.args(["--net", "sh", "-c", r#"ip link set lo up && exec unshare "$@""#, "sh"]);
        start.arg(format!("--root={}", self.path().display())).arg(format!("--wd={work_dir}"));
        start.args(["--setgid", &user, "--setuid", &user, "--"]).args(self.command(&format!("{bin_dir}/etcd")));
        let mut server = Process::start("the server", start, &self.dir.path().join("log"))?;
        let pid = server.pid().as_raw_nonzero();
        let inside = Ctl::new("nsenter".into()).argument(format!("--target={pid}"));
        let inside = inside.argument("--net").argument("--root").argument("--");
        let ctl = self.command(&format!("{bin_dir}/etcdctl"));
        let ctl = ctl.into_iter().fold(inside, |ctl, word| ctl.argument(word));
        wait::until("the first put", READY_TIMEOUT, async || {
            server.check_running()?;
            let Output { code, stdout, stderr } = ctl.run(&["put", "greeting", "hello"]).await?;
            Ok(if code == 0 { Check::Ready(()) } else { Check::Pending(format!("{stdout}{stderr}")) })
        })
        .await?;
        match ctl.run(&["get", "greeting"]).await?.success()? {
            response if response == "greeting\nhello\n" => Ok(()),
            response => Err(Error::Unexpected { what: "etcdctl get greeting".to_owned(), detail: response }),
        }
    }

    /// Returns the command line for a binary in the chroot, prefixed with the emulator if needed.
    fn command(&self, binary: &str) -> Vec<String> {
        let emulator = self.is_emulated.then(|| EMULATOR.to_owned());
        emulator.into_iter().chain([binary.to_owned()]).collect()
    }
}
