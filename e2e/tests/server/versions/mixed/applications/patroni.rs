//! A PostgreSQL primary under Patroni, which holds its leader lock through the JSON gateway.

use std::path::Path;
use std::process::Command;

use quorate_e2e::binaries;
use quorate_e2e::client::ctl::Ctl;
use quorate_e2e::port::Port;
use quorate_e2e::process::Process;
use quorate_e2e::wait::{self, Check};

use super::super::TIMEOUT;
use super::PASSWORD;

/// Patroni logs this after each cycle in which it has renewed its lock.
const RENEWED: &str = "the leader with the lock";
/// A standby can't assign a transaction ID, and a demotion restarts the server.
const START_TIME_OF_PRIMARY: &str = "SELECT pg_postmaster_start_time() WHERE txid_current() > 0";

pub struct Patroni {
    process: Process,
    psql: Ctl,
    start_time: String,
    _ports: [Port; 2],
}

impl Patroni {
    /// Starts Patroni in the directory of the certificates, and waits until it leads.
    pub async fn start(endpoints: &[String], dir: &Path) -> Self {
        let bin_dir = Ctl::new("pg_config".into()).run(&["--bindir"]).await.unwrap().success().unwrap();
        let bin_dir = Path::new(bin_dir.trim());
        let (api, postgresql) = (Port::reserve().unwrap(), Port::reserve().unwrap());
        // PostgreSQL needs a user other than root. It outlives a killed Patroni, but not its PID namespace.
        let mut command = Command::new("unshare");
        command.args(["--map-user=1", "--map-group=1", "--ipc", "--pid", "--kill-child", "--mount-proc"]);
        command.arg(binaries::tool("patroni").unwrap()).arg(binaries::repository().join("e2e/patroni/patroni.yml"));
        command.current_dir(dir).env_clear().env("PATH", std::env::var_os("PATH").unwrap());
        command.env("PATRONI_ETCD3_HOSTS", endpoints.join(",")).env("PATRONI_ETCD3_PASSWORD", PASSWORD);
        command.env("PATRONI_POSTGRESQL_BIN_DIR", bin_dir).env("PATRONI_POSTGRESQL_DATA_DIR", dir.join("postgresql"));
        for (section, port) in [("RESTAPI", &api), ("POSTGRESQL", &postgresql)] {
            command.env(format!("PATRONI_{section}_LISTEN"), port.address().to_string());
            command.env(format!("PATRONI_{section}_CONNECT_ADDRESS"), port.address().to_string());
        }
        let mut process = Process::start("Patroni", command, &dir.join("patroni.log")).unwrap();
        process.wait_for_log(RENEWED).await.unwrap();
        let url = format!("postgresql://postgres@{}/postgres", postgresql.address());
        let psql = Ctl::new(bin_dir.join("psql")).argument("-XAt").argument(url);
        Self { process, start_time: start_time(&psql).await, psql, _ports: [api, postgresql] }
    }

    pub async fn assert_still_primary(&mut self) {
        self.wait_for_renewal().await;
        assert_eq!(start_time(&self.psql).await, self.start_time, "PostgreSQL restarted");
    }

    /// Waits until Patroni renews its lock. Asserts that it has never demoted PostgreSQL.
    pub async fn wait_for_renewal(&mut self) {
        let before = self.process.log().matches(RENEWED).count();
        wait::until("a renewal of Patroni's lock", TIMEOUT, async || {
            self.process.check_running()?;
            let log = self.process.log();
            assert!(!log.to_lowercase().contains("demot"), "Patroni demoted the primary:\n{log}");
            Ok(Check::from_result((log.matches(RENEWED).count() > before).then_some(()).ok_or("none")))
        })
        .await
        .unwrap();
    }
}

async fn start_time(psql: &Ctl) -> String {
    psql.run(&["-c", START_TIME_OF_PRIMARY]).await.unwrap().success().unwrap()
}
