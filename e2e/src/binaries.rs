//! Paths of the binaries under test and of the foreign tools.

use std::path::PathBuf;

use crate::Error;

/// Implementation of etcd that a test runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Flavour {
    /// The server and tools of this repository.
    Quorate,
    /// etcd's own server and tools, which are the reference.
    Upstream,
}

impl Flavour {
    /// Returns the implementation that tests use by default: ours, or upstream's if `QUORATE_E2E_FLAVOUR=upstream` is set. A run against
    /// upstream shows whether the test itself is right.
    pub fn under_test() -> Flavour {
        match std::env::var("QUORATE_E2E_FLAVOUR").as_deref() {
            Ok("upstream") => Flavour::Upstream,
            _ => Flavour::Quorate,
        }
    }

    /// Returns the path of the server.
    pub fn etcd(self) -> Result<PathBuf, Error> {
        self.find("etcd")
    }

    /// Returns the path of the client `etcdctl`.
    pub fn etcdctl(self) -> Result<PathBuf, Error> {
        self.find("etcdctl")
    }

    /// Returns the path of `etcdutl`, which works on data folders and snapshot files.
    pub fn etcdutl(self) -> Result<PathBuf, Error> {
        self.find("etcdutl")
    }

    fn find(self, name: &str) -> Result<PathBuf, Error> {
        match self {
            Flavour::Quorate => present(own_dir().join(name), "run `make build`, or set QUORATE_BIN to its folder"),
            Flavour::Upstream => tool(name),
        }
    }
}

impl std::fmt::Display for Flavour {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self {
            Flavour::Quorate => "quorate",
            Flavour::Upstream => "upstream",
        })
    }
}

/// Returns the path of the operator.
pub fn operator() -> Result<PathBuf, Error> {
    Flavour::Quorate.find("quorate-operator")
}

/// Returns the path of `quorate-backup`, which makes and restores backups.
pub fn backup() -> Result<PathBuf, Error> {
    Flavour::Quorate.find("quorate-backup")
}

/// Returns the path of kubectl's plugin.
pub fn plugin() -> Result<PathBuf, Error> {
    Flavour::Quorate.find("kubectl-quorate")
}

/// Returns the path of a foreign tool that `cargo xtask tools` builds, such as `benchmark`, `etcd-dump-logs` or `kubectl`.
pub fn tool(name: &str) -> Result<PathBuf, Error> {
    present(tools_dir().join(name), "run `cargo xtask tools`, or set QUORATE_TOOLS to its folder")
}

/// Returns the path of the archive of an image that `cargo xtask images` builds, such as `server`, `debug` or `pause`.
pub fn image(name: &str) -> Result<PathBuf, Error> {
    let remedy = "run `cargo xtask images`, or set QUORATE_IMAGES to its folder";
    present(images_dir().join(format!("{name}.tar")), remedy)
}

/// Returns the folder of the first release's charts. Only checkouts with history have it.
pub fn earlier_charts() -> Option<PathBuf> {
    Some(own_dir().join("earlier-operator/charts")).filter(|folder| folder.is_dir())
}

/// Returns the folder of the previous release's charts. Only checkouts with history have it.
pub fn previous_charts() -> Option<PathBuf> {
    Some(own_dir().join("previous/charts")).filter(|folder| folder.is_dir())
}

/// Returns the path of the previous release's server, which `cargo xtask previous` builds. Only checkouts with history have it.
pub fn previous_etcd() -> Option<PathBuf> {
    Some(own_dir().join("previous/etcd")).filter(|program| program.is_file())
}

/// Returns the path of a file that `make release` writes, by the beginning and the end of its name. In between is the version.
pub fn released(start: &str, end: &str) -> Result<PathBuf, Error> {
    let folder = repository().join("bin/release");
    let entries = std::fs::read_dir(&folder).into_iter().flatten().flatten();
    let mut names = entries.map(|entry| entry.file_name().to_string_lossy().into_owned());
    match names.find(|name| name.starts_with(start) && name.ends_with(end)) {
        Some(name) => Ok(folder.join(name)),
        None => Err(Error::Missing { path: folder.join(format!("{start}…{end}")), remedy: "run `make release`" }),
    }
}

/// Returns the root folder of a Debian that `cargo xtask debian` makes.
pub fn debian() -> Result<PathBuf, Error> {
    let path = tools_dir().join("debian");
    let remedy = "run `cargo xtask debian`, or set QUORATE_TOOLS to the folder that has it";
    std::fs::canonicalize(&path).map_err(|_| Error::Missing { path, remedy })
}

fn present(path: PathBuf, remedy: &'static str) -> Result<PathBuf, Error> {
    if path.is_file() { Ok(path) } else { Err(Error::Missing { path, remedy }) }
}

/// Returns the folder of our binaries: `QUORATE_BIN`, or `bin/` in the checkout.
pub fn own_dir() -> PathBuf {
    std::env::var_os("QUORATE_BIN").map_or_else(|| repository().join("bin"), PathBuf::from)
}

/// Returns the folder of the foreign tools: `QUORATE_TOOLS`, or `bin/tools/` in the checkout.
fn tools_dir() -> PathBuf {
    std::env::var_os("QUORATE_TOOLS").map_or_else(|| repository().join("bin/tools"), PathBuf::from)
}

/// Returns the folder of the images: `QUORATE_IMAGES`, or `bin/images/` in the checkout.
pub fn images_dir() -> PathBuf {
    std::env::var_os("QUORATE_IMAGES").map_or_else(|| repository().join("bin/images"), PathBuf::from)
}

/// Returns the folder of the test programs in other languages: `QUORATE_CLIENTS`, or `bin/clients/` in the checkout.
pub fn clients_dir() -> PathBuf {
    std::env::var_os("QUORATE_CLIENTS").map_or_else(|| repository().join("bin/clients"), PathBuf::from)
}

/// Returns the root of the checkout. The path comes from cargo at run time, because another checkout with the same target folder may have
/// built this program.
pub fn repository() -> PathBuf {
    let crate_dir = std::env::var_os("CARGO_MANIFEST_DIR").map(PathBuf::from).unwrap_or_default();
    crate_dir.parent().unwrap_or(&crate_dir).to_path_buf()
}
