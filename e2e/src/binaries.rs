//! Paths of the binaries under test and of the third-party tools.

use std::path::PathBuf;

use crate::Error;

const PREPARE_HINT: &str = "`make test-all` prepares it";

/// Implementation of etcd that a test runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Flavour {
    /// The server and tools of this repository.
    Quorate,
    /// etcd's own server and tools, which are the reference.
    Upstream,
}

impl Flavour {
    /// Returns the implementation that tests use by default: ours, or upstream's if `QUORATE_E2E_FLAVOUR=upstream` is
    /// set. A run against upstream shows whether the test itself is right.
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

    /// Returns the path of `etcdutl`, which works on data directories and snapshot files.
    pub fn etcdutl(self) -> Result<PathBuf, Error> {
        self.find("etcdutl")
    }

    fn find(self, name: &str) -> Result<PathBuf, Error> {
        match self {
            Flavour::Quorate => require_file(bin_dir().join(name), "run `cargo build`, or set QUORATE_BIN"),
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

/// Returns the path of `quorate-backup`, which takes and restores backups.
pub fn backup() -> Result<PathBuf, Error> {
    Flavour::Quorate.find("quorate-backup")
}

/// Returns the path of the kubectl plugin.
pub fn plugin() -> Result<PathBuf, Error> {
    Flavour::Quorate.find("kubectl-quorate")
}

/// Returns the path of a third-party tool, such as `benchmark`, `etcd-dump-logs` or `kubectl`.
pub fn tool(name: &str) -> Result<PathBuf, Error> {
    require_file(dir_from_env("QUORATE_TOOLS", "bin/tools").join(name), PREPARE_HINT)
}

/// Returns the path of etcd's own server in a minor release from `3.4` to `3.7`.
pub fn etcd_release(minor: &str) -> Result<PathBuf, Error> {
    if minor == "3.7" { Flavour::Upstream.etcd() } else { tool(&format!("etcd-{minor}")) }
}

/// Returns the path of the archive of an image, such as `server`, `debug` or `pause`.
pub fn image(name: &str) -> Result<PathBuf, Error> {
    require_file(images_dir().join(format!("{name}.tar")), PREPARE_HINT)
}

/// Returns the directory of the test client written in `language`.
pub fn client(language: &str) -> Result<PathBuf, Error> {
    require_file(dir_from_env("QUORATE_CLIENTS", "bin/clients").join(language), PREPARE_HINT)
}

/// Returns a path in the previous release, which is built from Git history, such as `etcd` or `charts`.
pub fn previous(path: &str) -> Result<PathBuf, Error> {
    require_file(repository().join("bin/previous").join(path), PREPARE_HINT)
}

/// Returns the path of the release artifact whose name has this prefix and suffix, with any version in between.
pub fn release_artifact(start: &str, end: &str) -> Result<PathBuf, Error> {
    let release = dir_from_env("QUORATE_RELEASE", "bin/release");
    let entries = std::fs::read_dir(&release).into_iter().flatten().flatten();
    let mut names = entries.map(|entry| entry.file_name().to_string_lossy().into_owned());
    let name = names.find(|name| name.starts_with(start) && name.ends_with(end));
    require_file(release.join(name.unwrap_or(format!("{start}…{end}"))), "run `make release`, or set QUORATE_RELEASE")
}

/// Returns the root directory of a minimal Debian.
pub fn debian() -> Result<PathBuf, Error> {
    std::fs::canonicalize(tool("debian")?).map_err(Error::io("resolving the link to Debian"))
}

fn require_file(path: PathBuf, remedy: &'static str) -> Result<PathBuf, Error> {
    if path.exists() { Ok(path) } else { Err(Error::Missing { path, remedy }) }
}

/// Returns the directory of our binaries: `QUORATE_BIN`, or the current executable's build directory, such as
/// `target/debug`.
pub fn bin_dir() -> PathBuf {
    std::env::var_os("QUORATE_BIN").map(PathBuf::from).unwrap_or_else(|| {
        let executable = std::env::current_exe().unwrap_or_default();
        // Test binaries are in `deps/`, so use its parent.
        executable.ancestors().skip(1).find(|directory| !directory.ends_with("deps")).unwrap_or(&executable).to_owned()
    })
}

/// Returns the directory of the images.
pub fn images_dir() -> PathBuf {
    dir_from_env("QUORATE_IMAGES", "bin/images")
}

/// Returns the directory in an environment variable, or `default` relative to the repository root.
fn dir_from_env(variable: &str, default: &str) -> PathBuf {
    std::env::var_os(variable).map_or_else(|| repository().join(default), PathBuf::from)
}

/// Returns the root of the checkout.
pub fn repository() -> PathBuf {
    PathBuf::from(env!("CARGO_MANIFEST_DIR")).parent().map(PathBuf::from).unwrap_or_default()
}
