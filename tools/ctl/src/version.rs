//! `etcdctl version` and `etcdutl version`

use quorate_client::failure::Failure;
use quorate_client::output::write_line;

/// The etcd version whose commands, output and file formats these binaries match.
const ETCD_VERSION: &str = "3.7.3";
const API_VERSION: &str = "3.7";

pub(crate) fn print(program: &str) -> Result<(), Failure> {
    write_line(&format!("{program} version: {ETCD_VERSION}"))?;
    write_line(&format!("API version: {API_VERSION}"))?;
    write_line(&format!("Quorate version: {}", env!("CARGO_PKG_VERSION")))
}
