//! Renders etcd's alerting rules and dashboard, and provides Prometheus and promtool, which evaluate rules.
//!
//! The files are rendered on every run, which takes less than a second, from the same etcd module as the tests' tools.
//! Both programs are extracted from Debian's package: building them takes minutes, and installing the package would
//! start a Prometheus server.

use std::path::PathBuf;

use crate::paths::Paths;
use crate::prerequisite::debian;
use crate::run::{self, Failure};

/// The jsonnet fields to render from etcd's monitoring mixin, each with its output file. The dashboard is the variant
/// for Grafana 7 (`grafana7x`), which has all queries of the newer variant but needs no jsonnet library.
const PARTS: [(&str, &str); 2] =
    [("prometheusAlerts", "etcd-rules.json"), ("grafanaDashboards", "etcd-dashboard.json")];

/// Writes the rendered files to `bin/tools/`, and links the programs there.
pub fn build(paths: &Paths) -> Result<(), Failure> {
    let mixin = module(paths)?.join("contrib/mixin");
    for (field, file) in PARTS {
        let text = format!("((import 'mixin.libsonnet') + {{ _config+:: {{ grafana7x: true }} }}).{field}");
        let mut command = run::command(paths, paths.tools().join("jsonnet"), &["--exec", &text]);
        command.current_dir(&mixin);
        let rendered = run::output(command)?;
        let (new, target) = (paths.tools().join(format!("{file}.new")), paths.tools().join(file));
        std::fs::write(&new, rendered).map_err(Failure::io(format!("writing {}", new.display())))?;
        std::fs::rename(&new, &target).map_err(Failure::io(format!("writing {}", target.display())))?;
    }
    ["prometheus", "promtool"].into_iter().try_for_each(|name| run::link(&program(paths, name)?, &paths.tools(), name))
}

/// Returns the directory of etcd's module, in the version that `e2e/tools/etcd-tools` pins.
fn module(paths: &Paths) -> Result<PathBuf, Failure> {
    let mut command = run::command(paths, "go", &["mod", "download", "-json", "go.etcd.io/etcd/v3"]);
    command.current_dir(paths.checkout.join("e2e/tools/etcd-tools"));
    let stdout = run::output(command)?;
    let dir = stdout.lines().find_map(|line| line.trim().strip_prefix(r#""Dir": ""#)?.strip_suffix("\","));
    dir.map(PathBuf::from).ok_or_else(|| Failure(format!("go reports no directory for etcd's module: {stdout}")))
}

/// Returns the path of a program in `PATH`. If there is no such binary, returns the one in the cache, which is
/// extracted if missing.
fn program(paths: &Paths, name: &str) -> Result<PathBuf, Failure> {
    let path = std::env::var_os("PATH").unwrap_or_default();
    if let Some(own) = std::env::split_paths(&path).map(|dir| dir.join(name)).find(|file| file.is_file()) {
        return Ok(own);
    }
    Ok(debian::unpack(paths, &["prometheus"])?.join(name))
}
