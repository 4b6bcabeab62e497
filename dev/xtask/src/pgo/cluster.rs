//! A cluster of instrumented members on loopback, and etcd's clients for it.

use std::collections::BTreeMap;
use std::fs::File;
use std::net::TcpListener;
use std::path::{Path, PathBuf};
use std::process::{Child, Command};

use crate::files;
use crate::paths::Paths;
use crate::run::{self, Failure};

pub(super) struct Cluster<'a> {
    setup: Setup<'a>,
    client_urls: Vec<String>,
    peer_urls: Vec<String>,
    running: BTreeMap<usize, Child>,
}

pub(super) struct Setup<'a> {
    pub paths: &'a Paths,
    pub binary: &'a Path,
    /// Working directory of members and clients.
    pub dir: PathBuf,
    /// Directory to which each member writes its counters.
    pub counters: &'a Path,
    /// `http` or `https`, for clients and peers.
    pub scheme: &'a str,
    pub threads: usize,
}

impl<'a> Cluster<'a> {
    pub const ALL: [usize; 3] = [0, 1, 2];

    pub fn start(setup: Setup<'a>) -> Result<Cluster<'a>, Failure> {
        files::create_dir(&setup.dir)?;
        let mut client_urls =
            free_urls(setup.scheme, 2 * Self::ALL.len()).map_err(Failure::io("finding free ports"))?;
        let peer_urls = client_urls.split_off(Self::ALL.len());
        let mut cluster = Cluster { setup, client_urls, peer_urls, running: BTreeMap::new() };
        Self::ALL.into_iter().try_for_each(|member| cluster.start_member(member))?;
        cluster.wait_until_healthy(&Self::ALL)?;
        Ok(cluster)
    }

    pub fn stop(mut self) -> Result<(), Failure> {
        Self::ALL.into_iter().try_for_each(|member| self.stop_member(member))
    }

    pub fn start_member(&mut self, member: usize) -> Result<(), Failure> {
        let Setup { binary, dir, counters, scheme, threads, .. } = &self.setup;
        let (client_url, peer_url) = (&self.client_urls[member], &self.peer_urls[member]);
        let peers = Self::ALL.map(|peer| format!("m{peer}={}", self.peer_urls[peer])).join(",");
        let name = format!("m{member}");
        let mut etcd = Command::new(binary);
        etcd.current_dir(dir).stderr(self.log(&name)?);
        // The user's `ETCD_*` variables must not apply.
        etcd.env_clear().env("GOMAXPROCS", threads.to_string()).env("LLVM_PROFILE_FILE", counters.join("%p"));
        etcd.args(["--name", &name, "--initial-cluster", &peers]);
        etcd.args(["--listen-client-urls", client_url, "--advertise-client-urls", client_url]);
        etcd.args(["--listen-peer-urls", peer_url, "--initial-advertise-peer-urls", peer_url]);
        etcd.args(["--snapshot-count=2000", "--snapshot-catchup-entries=500"]);
        if *scheme == "https" {
            etcd.args(["--auto-tls", "--peer-auto-tls"]);
        }
        self.running.insert(member, etcd.spawn().map_err(Failure::io(format!("starting {}", binary.display())))?);
        Ok(())
    }

    /// Stops a member gracefully, so that it writes its counters.
    pub fn stop_member(&mut self, member: usize) -> Result<(), Failure> {
        let Some(process) = self.running.get_mut(&member) else { return Ok(()) };
        let id = process.id().to_string();
        run::run(run::command(self.setup.paths, "sh", &["-c", &format!("kill {id}")]))?;
        let status = process.wait().map_err(Failure::io(format!("waiting for m{member}")))?;
        self.running.remove(&member);
        let has_written = self.setup.counters.join(id).metadata().is_ok_and(|file| file.len() > 0);
        if has_written { Ok(()) } else { Err(Failure(format!("m{member} wrote no counters: {status}"))) }
    }

    pub fn wait_until_healthy(&self, members: &[usize]) -> Result<(), Failure> {
        // etcdctl retries a read until the timeout.
        members.iter().try_for_each(|member| self.etcdctl(&[*member], "get health").map(drop))
    }

    pub fn etcdctl(&self, members: &[usize], arguments: &str) -> Result<String, Failure> {
        self.client("etcdctl", members, &format!("{arguments} --dial-timeout=60s --command-timeout=60s"))
    }

    pub fn benchmark(&self, members: &[usize], arguments: &str) -> Result<(), Failure> {
        // Its exit status is 0 even if requests fail.
        match self.client("benchmark", members, arguments)?.split_once("Error distribution:") {
            Some((_, errors)) => Err(Failure(format!("requests of `benchmark {arguments}` failed:{errors}"))),
            None => Ok(()),
        }
    }

    fn client(&self, tool: &str, members: &[usize], arguments: &str) -> Result<String, Failure> {
        let endpoints: Vec<_> = members.iter().map(|member| self.client_urls[*member].as_str()).collect();
        // `benchmark` would wait for a dead member forever.
        let mut client = Command::new("timeout");
        client.args(["--foreground", "120"]).arg(self.setup.paths.tools().join(tool));
        client.args(arguments.split(' ')).args(["--endpoints", &endpoints.join(",")]);
        client.current_dir(&self.setup.dir).env_clear().stderr(self.log(tool)?);
        if self.setup.scheme == "https" {
            // `benchmark` ignores the first flag without a CA file, which may be empty.
            client.args(["--insecure-skip-tls-verify", "--cacert=/dev/null"]);
        }
        run::output(client)
    }

    fn log(&self, name: &str) -> Result<File, Failure> {
        let path = self.setup.dir.join(format!("{name}.log"));
        File::options()
            .create(true)
            .append(true)
            .open(&path)
            .map_err(Failure::io(format!("opening {}", path.display())))
    }
}

impl Drop for Cluster<'_> {
    fn drop(&mut self) {
        for process in self.running.values_mut() {
            // Members are left only after a failure, which is the one to report.
            let _ = process.kill().and_then(|()| process.wait());
        }
    }
}

fn free_urls(scheme: &str, count: usize) -> std::io::Result<Vec<String>> {
    // All listeners are open at once, so their ports differ.
    let listeners = (0..count).map(|_| TcpListener::bind("127.0.0.1:0")).collect::<Result<Vec<_>, _>>()?;
    listeners.iter().map(|listener| Ok(format!("{scheme}://{}", listener.local_addr()?))).collect()
}
