//! Generates the software bill of materials (SBOM) and the licence notices for our binaries.
//!
//! `cargo-cyclonedx` writes one SBOM per crate or binary, and omits the static glibc and libstdc++. The notices would
//! still need this list of components.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use serde_json::{Value, json};

use super::Release;
use crate::build::BINARIES;
use crate::files;
use crate::paths::Paths;
use crate::run::{self, Failure};

/// Name prefixes of licence files.
const LICENCES: [&str; 5] = ["LICENSE", "LICENCE", "COPYING", "COPYRIGHT", "NOTICE"];

/// A third-party crate or library linked into our binaries.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Component {
    name: String,
    version: String,
    /// An SPDX licence expression.
    licence: String,
    /// A package URL, see <https://github.com/package-url/purl-spec>.
    url: String,
    /// Directory of the source, if it has licences.
    source: Option<PathBuf>,
}

/// Returns the sorted components of all binaries.
pub(super) fn find(paths: &Paths) -> Result<Vec<Component>, Failure> {
    let options = ["metadata", "--format-version=1", "--locked", "--filter-platform=x86_64-unknown-linux-gnu"];
    let metadata = run::output(run::cargo(paths, &options))?;
    let metadata =
        serde_json::from_str(&metadata).map_err(|error| Failure(format!("reading cargo's metadata: {error}")))?;
    let mut components = crates(&metadata);
    // The binaries are static, so they contain the C and C++ libraries of the machine that builds them.
    for (name, licence, command) in [
        ("glibc", "LGPL-2.1-or-later", ["getconf", "GNU_LIBC_VERSION"]),
        ("libstdc++", "GPL-3.0-or-later WITH GCC-exception-3.1", ["c++", "-dumpfullversion"]),
    ] {
        let output = run::output(run::command(paths, command[0], &command[1..]))?;
        let version = output.split_whitespace().last().unwrap_or("unknown").to_owned();
        let url = format!("pkg:generic/{name}@{version}").replace('+', "%2B");
        components.push(Component { name: name.to_owned(), version, licence: licence.to_owned(), url, source: None });
    }
    components.sort();
    Ok(components)
}

/// Returns the third-party crates that the binaries contain. Macros and build scripts run only while the binaries are
/// compiled.
fn crates(metadata: &Value) -> Vec<Component> {
    let list = |value: &Value| value.as_array().cloned().unwrap_or_default();
    let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
    let packages: BTreeMap<String, Value> =
        list(&metadata["packages"]).into_iter().map(|package| (text(&package["id"]), package)).collect();
    let dependencies: BTreeMap<String, Vec<Value>> =
        list(&metadata["resolve"]["nodes"]).iter().map(|node| (text(&node["id"]), list(&node["deps"]))).collect();
    let is_ours = |package: &Value| BINARIES.iter().any(|(_, name)| package["name"] == *name);
    let mut waiting: Vec<&str> =
        packages.iter().filter(|(_, package)| is_ours(package)).map(|(id, _)| id.as_str()).collect();
    let mut seen = BTreeSet::new();
    let mut found = Vec::new();
    while let Some(id) = waiting.pop() {
        let Some(package) = packages.get(id).filter(|package| package["targets"][0]["kind"][0] != "proc-macro") else {
            continue;
        };
        if !seen.insert(id) {
            continue;
        }
        let linked = dependencies
            .get(id)
            .into_iter()
            .flatten()
            .filter(|dependency| list(&dependency["dep_kinds"]).iter().any(|kind| kind["kind"].is_null()));
        waiting.extend(linked.filter_map(|dependency| dependency["pkg"].as_str()));
        // Our own crates come from no registry.
        if !package["source"].is_null() {
            let (name, version) = (text(&package["name"]), text(&package["version"]));
            found.push(Component {
                url: format!("pkg:cargo/{name}@{version}").replace('+', "%2B"),
                // `/` is Cargo's deprecated spelling of `OR`.
                licence: text(&package["license"]).replace('/', " OR "),
                source: Path::new(&text(&package["manifest_path"])).parent().map(Path::to_path_buf),
                name,
                version,
            });
        }
    }
    found
}

/// Returns the SBOM in CycloneDX format.
pub(super) fn sbom(release: &Release, components: &[Component]) -> String {
    let listed: Vec<Value> = components
        .iter()
        .map(|component| {
            json!({
                "type": "library",
                "bom-ref": component.url,
                "name": component.name,
                "version": component.version,
                "purl": component.url,
                "licenses": [{"expression": component.licence}],
            })
        })
        .collect();
    let own = json!({
        "type": "application",
        "bom-ref": "quorate",
        "name": "quorate",
        "version": release.version,
        "purl": format!("pkg:github/quorate/quorate@{}", release.commit),
        "licenses": [{"expression": "Apache-2.0"}],
    });
    let sbom = json!({
        "bomFormat": "CycloneDX",
        "specVersion": "1.5",
        "version": 1,
        "metadata": {"component": own},
        "components": listed,
    });
    format!("{sbom:#}\n")
}

/// Returns the licence notices. Components with identical licence files are grouped, and those without any come first.
pub(super) fn licences(components: &[Component]) -> Result<String, Failure> {
    let mut titles: BTreeMap<String, Vec<String>> = BTreeMap::new();
    for component in components {
        // `-sys` crates vendor a library's source in a subdirectory.
        let depth = usize::from(component.name.ends_with("-sys"));
        let mut contents = component.source.as_deref().map_or(Ok(Vec::new()), |source| read_licences(source, depth))?;
        if contents.is_empty() {
            contents.push(String::new());
        }
        for text in contents {
            let title = format!("{} {} ({})", component.name, component.version, component.licence);
            titles.entry(text).or_default().push(title);
        }
    }
    let parts = titles.iter().map(|(text, titles)| format!("{}\n\n{text}\n", titles.join("\n")));
    Ok(parts.collect::<Vec<_>>().join("\n----------------------------------------\n\n"))
}

/// Returns the licences in a directory, and in directories up to `depth` levels below.
fn read_licences(dir: &Path, depth: usize) -> Result<Vec<String>, Failure> {
    let mut contents = Vec::new();
    for name in files::names(dir)? {
        let path = dir.join(&name);
        if path.is_dir() {
            if depth > 0 {
                contents.extend(read_licences(&path, depth - 1)?);
            }
        } else if LICENCES.iter().any(|start| name.to_uppercase().starts_with(start)) {
            let text = std::fs::read(&path).map_err(Failure::io(format!("reading {}", path.display())))?;
            contents.push(String::from_utf8_lossy(&text).replace('\r', "").trim().to_owned());
        }
    }
    Ok(contents)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn package(name: &str, source: &Value, kind: &str) -> Value {
        json!({
            "id": name, "name": name, "version": "1.0.0+a", "license": "MIT/Apache-2.0", "source": source,
            "manifest_path": "/x/Cargo.toml", "targets": [{"kind": [kind]}],
        })
    }

    #[test]
    fn sbom_lists_only_linked_third_party_crates() {
        let (own, registry) = (Value::Null, json!("registry+x"));
        let dependency = |name: &str, kind: Value| json!({"pkg": name, "dep_kinds": [{"kind": kind}]});
        let metadata = json!({
            "packages": [
                package("quorate-server", &own, "lib"), package("quorate-tls", &own, "lib"),
                package("rustls", &registry, "lib"), package("derive", &registry, "proc-macro"),
                package("cc", &registry, "lib"), package("proptest", &registry, "lib"),
            ],
            "resolve": {"nodes": [
                {"id": "quorate-server", "deps": [
                    dependency("quorate-tls", Value::Null), dependency("derive", Value::Null), dependency("cc", json!("build")),
                    dependency("proptest", json!("dev")),
                ]},
                {"id": "quorate-tls", "deps": [dependency("rustls", Value::Null)]},
                {"id": "derive", "deps": [dependency("cc", Value::Null)]},
            ]},
        });
        let found = crates(&metadata);
        assert_eq!(found.len(), 1, "{found:?}");
        assert_eq!(found[0].url, "pkg:cargo/rustls@1.0.0%2Ba");
        assert_eq!(found[0].licence, "MIT OR Apache-2.0");
    }

    #[test]
    fn identical_licences_are_grouped() {
        let dir = tempfile::tempdir().unwrap();
        let component = |name: &str, text: &str| {
            let source = dir.path().join(name);
            files::write(&source.join("LICENSE-MIT"), text).unwrap();
            files::write(&source.join("README.md"), "no licence").unwrap();
            let (licence, url) = ("MIT".to_owned(), String::new());
            Component { name: name.to_owned(), version: "1".to_owned(), licence, url, source: Some(source) }
        };
        let output =
            licences(&[component("a", "free\n"), component("b", "free\r\n"), component("c", "other")]).unwrap();
        assert!(output.starts_with("a 1 (MIT)\nb 1 (MIT)\n\nfree\n"), "{output}");
        assert!(output.contains("c 1 (MIT)\n\nother") && !output.contains("no licence"), "{output}");
    }
}
