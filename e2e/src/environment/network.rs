//! A network namespace with its own DNS server: CoreDNS with a single zone.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use crate::Error;
use crate::binaries::tool;
use crate::client::ctl::Ctl;
use crate::environment::namespace;
use crate::process::Process;
use crate::wait::{self, Check};

const READY_TIMEOUT: Duration = Duration::from_secs(20);

/// A network namespace that exists as long as this value. Its loopback interface has all addresses of 127.0.0.0/8.
#[derive(Debug)]
pub struct Network {
    zone: PathBuf,
    /// Declared before `holder`, which keeps the namespaces open and must be dropped last.
    server: Process,
    holder: Process,
}

impl Network {
    /// Starts the network and its DNS server. `zone` has the records of `example.test`.
    pub async fn start(dir: &Path, zone: &str) -> Result<Network, Error> {
        let resolver = dir.join("resolv.conf");
        write(&resolver, "nameserver 127.0.0.1\noptions timeout:2 attempts:2\n")?;
        let zone_file = dir.join("example.test.zone");
        write(&zone_file, zone)?;
        let corefile = dir.join("Corefile");
        let text = format!(
            "example.test:53 {{\n  bind 127.0.0.1\n  errors\n  file {} {{\n    reload 200ms\n  }}\n}}\n",
            zone_file.display()
        );
        write(&corefile, &text)?;

        let setup = "ip link set lo up && mount --bind \"$1\" /etc/resolv.conf";
        let log = dir.join("namespace.log");
        let holder = namespace::hold("a network namespace", &["--net", "--mount"], setup, &resolver, &log).await?;

        let mut command = enter(&holder, &tool("coredns")?);
        command.arg("-conf").arg(&corefile);
        let mut server = Process::start("coredns", command, &dir.join("coredns.log"))?;
        wait::until("a name server", READY_TIMEOUT, async || {
            server.check_running()?;
            let log = server.log();
            Ok(if log.contains("CoreDNS-") { Check::Ready(()) } else { Check::Pending(log) })
        })
        .await?;
        Ok(Network { zone: zone_file, server, holder })
    }

    /// Returns a command that runs in the network namespace.
    pub fn command(&self, binary: &Path) -> Command {
        enter(&self.holder, binary)
    }

    /// Returns the process of the DNS server.
    pub fn server(&self) -> &Process {
        &self.server
    }

    /// Returns a tool that runs in the network namespace.
    pub fn ctl(&self, binary: &Path) -> Ctl {
        Ctl::from_command(&self.command(binary))
    }

    /// Replaces the zone file. CoreDNS reloads it only if the SOA serial has increased.
    pub fn replace_zone(&self, zone: &str) -> Result<(), Error> {
        write(&self.zone, zone)
    }
}

fn enter(holder: &Process, binary: &Path) -> Command {
    let mut command = Command::new("nsenter");
    command.args(["--target", &holder.pid().as_raw_nonzero().to_string(), "--net", "--mount"]);
    if !rustix::process::geteuid().is_root() {
        command.args(["--user", "--preserve-credentials"]);
    }
    command.arg("--").arg(binary).env_clear().env("PATH", std::env::var_os("PATH").unwrap_or_default());
    command
}

fn write(path: &Path, text: &str) -> Result<(), Error> {
    let new = path.with_extension("new");
    fs::write(&new, text)
        .and_then(|()| fs::rename(&new, path))
        .map_err(|source| Error::Io { what: format!("writing {}", path.display()), source })
}
