//! The four hosts of docs/start/three-hosts.md: Debian containers with systemd and SSH on a private network.

use std::cell::Cell;
use std::process::Command;
use std::time::Duration;

use futures::future::try_join_all;
use quorate_e2e::Error;
use quorate_e2e::binaries::release_artifact;
use quorate_e2e::environment::debian::Debian;

use super::page::Page;
use crate::ARCHITECTURE;

const ADMIN: usize = 0;
/// Member `n` has the name `mn` and the address `10.0.0.n`.
const MEMBERS: [usize; 3] = [1, 2, 3];
const WRITE_INTERVAL: Duration = Duration::from_millis(200);

/// Runs the script `$1`. Variables and functions carry over to the host's next script, as in an interactive shell.
const SHELL: &str = r#"
cd ~
predefined=$(compgen -v)
[ ! -e .shell ] || . ./.shell
eval "$1"
{
  declare -f
  for name in $(compgen -v | grep -vxF "$predefined" | grep -vE '^([a-z]|BASH|PIPESTATUS)'); do declare -p $name; done
} >.shell.$$
mv .shell.$$ .shell
"#;

pub struct Hosts(Vec<Debian>);

impl Hosts {
    /// Boots the hosts, and copies the package to them without installing it.
    pub async fn start() -> Hosts {
        let mut hosts = Hosts(try_join_all((0..=MEMBERS.len()).map(|_| Debian::start())).await.unwrap());
        Debian::connect(&hosts.0, &["10.0.0.10", "10.0.0.1", "10.0.0.2", "10.0.0.3"]).await.unwrap();

        // The tests install the package many times, so decompress it only once.
        let original = release_artifact("quorate_", &format!("_{ARCHITECTURE}.deb")).unwrap();
        let dir = tempfile::tempdir().unwrap();
        let package = dir.path().join(original.file_name().unwrap());
        let repack = r#"dpkg-deb --raw-extract "$0" "$1.d" && dpkg-deb -Znone --build "$1.d" "$1""#;
        assert!(Command::new("sh").args(["-c", repack]).args([&original, &package]).status().unwrap().success());
        for host in &mut hosts.0 {
            host.copy_in(&package).unwrap();
            // Otherwise apt spends seconds on parsing the package lists.
            host.run("rm -f /var/lib/apt/lists/*_Packages").await.unwrap();
            host.until("systemctl is-active ssh && mkdir -p ~root/.ssh").await.unwrap();
        }

        hosts.admin("echo StrictHostKeyChecking accept-new >.ssh/config").await;
        let key = hosts.admin("ssh-keygen -q -t ed25519 -N '' -f .ssh/id_ed25519; cat .ssh/id_ed25519.pub").await;
        for n in MEMBERS {
            hosts.run(n, &format!("NAME=m{n} IP=10.0.0.{n}; echo '{key}' >.ssh/authorized_keys")).await.unwrap();
        }
        hosts
    }

    /// Runs the shell code blocks of a documentation page, and returns their output. The first line of each block names
    /// the hosts to run it on. Stops at the first failure.
    pub async fn try_follow(&self, page: Page) -> Result<String, Error> {
        let mut output = String::new();
        for block in page.blocks {
            let script = &block.script;
            println!("{script}\n");
            match script.lines().next().unwrap() {
                "# On the admin host" => output += &self.run(ADMIN, script).await?,
                "# On every host" => output += &self.run_concurrently(0..self.0.len(), script).await?,
                "# On each member" => output += &self.run_concurrently(MEMBERS, script).await?,
                "# On each member, one at a time" => {
                    for member in MEMBERS {
                        output += &self.run(member, script).await?;
                    }
                }
                line => panic!("{line:?} doesn't say where to run the block"),
            }
        }
        Ok(output)
    }

    pub async fn follow(&self, page: Page) -> String {
        match self.try_follow(page).await {
            Ok(output) => output,
            Err(error) => {
                let logs = self.run_concurrently(0..self.0.len(), "journalctl --lines 15 --unit 'quorate*' || true");
                panic!("{error}\n{}", logs.await.unwrap())
            }
        }
    }

    /// Runs the commands of a documentation page while a client keeps writing, to check that they cause no downtime. A
    /// put may hit a member that is stopping, so it gets two retries.
    pub async fn follow_without_downtime(&self, page: Page) -> String {
        let is_done = Cell::new(false);
        let follow = async {
            let output = self.follow(page).await;
            is_done.set(true);
            output
        };
        let write = async {
            let mut interval = tokio::time::interval(WRITE_INTERVAL);
            while !is_done.get() {
                self.admin("etcdctl put load 1 || etcdctl put load 2 || etcdctl put load 3").await;
                interval.reset();
                interval.tick().await;
            }
        };
        tokio::join!(follow, write).0
    }

    /// Runs a script on the admin host, and returns its trimmed output.
    pub async fn admin(&self, script: &str) -> String {
        self.run(ADMIN, script).await.unwrap_or_else(|error| panic!("{script}: {error}")).trim().to_owned()
    }

    /// Runs a script on all members, and returns their concatenated output.
    pub async fn members(&self, script: &str) -> String {
        self.run_concurrently(MEMBERS, script).await.unwrap_or_else(|error| panic!("{script}: {error}"))
    }

    /// Asserts that a script fails on the admin host, and prints `message`.
    pub async fn assert_fails(&self, script: &str, message: &str) {
        let error = self.run(ADMIN, script).await.unwrap_err().to_string();
        assert!(error.contains(message), "{script}: {error}");
    }

    async fn run_concurrently(&self, hosts: impl IntoIterator<Item = usize>, script: &str) -> Result<String, Error> {
        Ok(try_join_all(hosts.into_iter().map(|host| self.run(host, script))).await?.concat())
    }

    async fn run(&self, host: usize, script: &str) -> Result<String, Error> {
        self.0[host].exec(&["env", "--unset=HOME", "bash", "-euo", "pipefail", "-c", SHELL, "bash", script]).await
    }
}
