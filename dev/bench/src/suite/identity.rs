//! What is measured: the binaries and the machine. Only results with equal identities share a page.

use std::collections::BTreeMap;
use std::path::Path;

use quorate_e2e::Error;
use quorate_e2e::binaries::{self, Flavour};
use quorate_e2e::client::ctl::Ctl;
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

use crate::report::publish::read;
use crate::report::table::{FLAVOURS, column};

/// `GOMAXPROCS` of both servers. It selects the runtime that Quorate has on a large machine, even on two cores.
const THREADS: usize = 8;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Identity {
    pub quorate_version: String,
    pub etcd_version: String,
    /// The SHA-256 of each binary.
    pub binaries: BTreeMap<String, String>,
    pub cpu: String,
    pub cores: usize,
    /// Rounded, because the kernel reserves a little more or less at each boot.
    pub memory_gib: u64,
    /// The magic number of the file system that has the members' data.
    pub file_system: String,
    pub threads: usize,
}

impl Identity {
    pub async fn detect() -> Result<Identity, Error> {
        let mut hashes = BTreeMap::new();
        for flavour in FLAVOURS {
            let all = [("etcd", flavour.etcd()?), ("etcdctl", flavour.etcdctl()?), ("etcdutl", flavour.etcdutl()?)];
            for (name, path) in all {
                hashes.insert(format!("{}/{name}", column(flavour)), hash_file(&path)?);
            }
        }
        // Only extras need these.
        for (name, path) in [("quorate-operator", binaries::operator()), ("quorate-backup", binaries::backup())] {
            if let Ok(path) = path {
                hashes.insert(format!("{}/{name}", column(Flavour::Quorate)), hash_file(&path)?);
            }
        }
        let (cpus, memory) = (read(Path::new("/proc/cpuinfo"))?, read(Path::new("/proc/meminfo"))?);
        let memory_kib = field(&memory, "MemTotal").and_then(|size| size.strip_suffix(" kB")?.parse::<u64>().ok());
        let temp_dir = std::env::temp_dir();
        let file_system = rustix::fs::statfs(&temp_dir).map_err(std::io::Error::from);
        Ok(Identity {
            quorate_version: version(Flavour::Quorate, "Quorate Version").await?,
            etcd_version: version(Flavour::Upstream, "etcd Version").await?,
            binaries: hashes,
            // On ARM, the kernel has only a part number.
            cpu: field(&cpus, "model name").map_or_else(
                || format!("{} {}", std::env::consts::ARCH, field(&cpus, "CPU part").unwrap_or("CPU")),
                str::to_owned,
            ),
            cores: std::thread::available_parallelism().map_err(Error::io("counting the cores"))?.get(),
            memory_gib: (memory_kib.unwrap_or(0) + (1 << 19)) >> 20,
            file_system: format!(
                "{:x}",
                file_system.map_err(Error::io(format!("reading {}", temp_dir.display())))?.f_type
            ),
            threads: THREADS,
        })
    }

    /// Returns a short name that differs between identities.
    pub fn digest(&self) -> String {
        hex(&Sha256::digest(serde_json::json!(self).to_string())[..6])
    }
}

async fn version(flavour: Flavour, label: &str) -> Result<String, Error> {
    let binary = flavour.etcd()?;
    let text = Ctl::new(binary.clone()).run(&["--version"]).await?.success()?;
    let version = field(&text, label).map(str::to_owned);
    version.ok_or(Error::Unexpected { what: format!("{} prints no {label}", binary.display()), detail: text })
}

/// Returns the value in the first line of the form `name: value`.
fn field<'a>(text: &'a str, name: &str) -> Option<&'a str> {
    let mut fields = text.lines().filter_map(|line| line.split_once(':'));
    fields.find(|(key, _)| key.trim() == name).map(|(_, value)| value.trim())
}

fn hash_file(path: &Path) -> Result<String, Error> {
    Ok(hex(&Sha256::digest(std::fs::read(path).map_err(Error::io(format!("reading {}", path.display())))?)))
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn field_is_found_by_its_whole_name() {
        let text = "model\t\t: 17\nmodel name\t: AMD EPYC\nmodel name\t: another\n";
        assert_eq!(["model name", "model", "name"].map(|name| field(text, name)), [Some("AMD EPYC"), Some("17"), None]);
    }
}
