//! Builds test clients that use a cluster through the client libraries of other languages.
//!
//! Each language has a directory in `e2e/clients/` with pinned dependencies. As in [`crate::prerequisite::tools`], a
//! build is cached in a directory named by the hash of its sources, and `bin/clients/` links to it. If a toolchain is
//! missing, its test is skipped.

use std::path::{Path, PathBuf};

use sha2::{Digest, Sha256};

use crate::paths::Paths;
use crate::prerequisite::tools;
use crate::run::{self, Failure};

/// A language with a test client. `name` is also the name of its directory in `e2e/clients/`.
struct Language {
    name: &'static str,
    /// Commands that all succeed if the language's toolchain is installed.
    toolchain: &'static [&'static [&'static str]],
    /// Builds the client. The first path is the directory of the sources, the second one receives the result.
    build: fn(&Paths, &Path, &Path) -> Result<(), Failure>,
}

const LANGUAGES: [Language; 4] = [
    Language { name: "go", toolchain: &[&["go", "version"]], build: go },
    Language { name: "python", toolchain: &[&["python3", "-c", "import ensurepip"]], build: python },
    Language { name: "javascript", toolchain: &[&["node", "--version"], &["npm", "--version"]], build: javascript },
    Language { name: "java", toolchain: &[&["java", "-version"], &["mvn", "--version"]], build: java },
];

/// Builds the clients that the cache lacks, and links all of them in `bin/clients/`.
pub fn build(paths: &Paths) -> Result<(), Failure> {
    for language in LANGUAGES.iter().filter(|language| language.is_installed()) {
        run::link(&build_one(paths, language)?, &paths.clients(), language.name)?;
    }
    Ok(())
}

/// Returns whether the toolchain with this name is installed, or `None` if no language has it.
pub fn has_toolchain(name: &str) -> Option<bool> {
    let has = |language: &&Language| language.name == name || language.toolchain[0][0] == name;
    LANGUAGES.iter().find(has).map(Language::is_installed)
}

impl Language {
    fn is_installed(&self) -> bool {
        self.toolchain.iter().all(|command| run::succeeds(command))
    }
}

fn build_one(paths: &Paths, language: &Language) -> Result<PathBuf, Failure> {
    let sources = paths.checkout.join("e2e/clients").join(language.name);
    let dir = paths.cache.join("clients").join(format!("{}-{}", language.name, cache_key(&sources)?));
    build_once(dir, |dir| (language.build)(paths, &sources, dir))
}

/// Returns `dir` if an earlier run has completed it. Otherwise empties it and calls `populate` to fill it.
pub fn build_once(dir: PathBuf, populate: impl FnOnce(&Path) -> Result<(), Failure>) -> Result<PathBuf, Failure> {
    let marker = dir.join("complete");
    if marker.is_file() {
        return Ok(dir);
    }
    // Build in place instead of renaming afterwards, because a Python venv isn't relocatable.
    let _ = std::fs::remove_dir_all(&dir);
    std::fs::create_dir_all(&dir).map_err(Failure::io(format!("creating {}", dir.display())))?;
    populate(&dir)?;
    std::fs::write(&marker, "").map_err(Failure::io(format!("writing {}", marker.display())))?;
    Ok(dir)
}

fn go(paths: &Paths, sources: &Path, dir: &Path) -> Result<(), Failure> {
    let mut command = tools::go_build(paths, &dir.join("client"));
    command.arg(".").current_dir(sources);
    run::run(command)
}

fn python(paths: &Paths, sources: &Path, dir: &Path) -> Result<(), Failure> {
    create_venv(paths, sources, dir)?;
    copy(sources, dir, &["client.py"])
}

/// Creates a Python venv in `dir/environment`, and installs `sources/requirements.txt` into it.
pub fn create_venv(paths: &Paths, sources: &Path, dir: &Path) -> Result<(), Failure> {
    let mut environment = run::command(paths, "python3", &["-m", "venv"]);
    environment.arg(dir.join("environment"));
    run::run(environment)?;
    let pip = ["-m", "pip", "install", "--quiet", "--disable-pip-version-check", "--requirement"];
    let mut install = run::command(paths, dir.join("environment/bin/python"), &pip);
    install.arg(sources.join("requirements.txt"));
    run::run(install)
}

fn javascript(paths: &Paths, sources: &Path, dir: &Path) -> Result<(), Failure> {
    copy(sources, dir, &["client.js"])?;
    npm_install(paths, sources, dir)
}

/// Installs the npm packages pinned by `package-lock.json` into `node_modules/` under `dir`.
pub fn npm_install(paths: &Paths, sources: &Path, dir: &Path) -> Result<(), Failure> {
    copy(sources, dir, &["package.json", "package-lock.json"])?;
    let mut command = run::command(paths, "npm", &["ci", "--silent", "--ignore-scripts", "--no-audit", "--no-fund"]);
    command.current_dir(dir);
    run::run(command)
}

fn java(paths: &Paths, sources: &Path, dir: &Path) -> Result<(), Failure> {
    copy(sources, dir, &["pom.xml", "src/main/java/Client.java"])?;
    let mut command = run::command(paths, "mvn", &["--quiet", "--batch-mode", "package"]);
    command.current_dir(dir);
    run::run(command)
}

fn copy(from: &Path, to: &Path, files: &[&str]) -> Result<(), Failure> {
    for file in files {
        let target = to.join(file);
        let parent = target.parent().unwrap_or(to);
        std::fs::create_dir_all(parent).map_err(Failure::io(format!("creating {}", parent.display())))?;
        std::fs::copy(from.join(file), &target).map_err(Failure::io(format!("copying {file}")))?;
    }
    Ok(())
}

/// Returns the first 16 hex digits of the hash over the names and contents of all source files.
pub fn cache_key(sources: &Path) -> Result<String, Failure> {
    let mut files = Vec::new();
    list(sources, &mut files)?;
    files.sort();
    let mut hash = Sha256::new();
    for file in files {
        hash.update(file.strip_prefix(sources).unwrap_or(&file).as_os_str().as_encoded_bytes());
        hash.update(std::fs::read(&file).map_err(Failure::io(format!("reading {}", file.display())))?);
    }
    Ok(run::hex(&hash.finalize()[..8]))
}

fn list(dir: &Path, files: &mut Vec<PathBuf>) -> Result<(), Failure> {
    let failure = || format!("listing {}", dir.display());
    for entry in std::fs::read_dir(dir).map_err(Failure::io(failure()))? {
        let path = entry.map_err(Failure::io(failure()))?.path();
        if path.is_dir() { list(&path, files)? } else { files.push(path) }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cache_key_changes_with_sources() {
        let sources = tempfile::tempdir().unwrap();
        std::fs::create_dir(sources.path().join("src")).unwrap();
        std::fs::write(sources.path().join("src/main"), "a").unwrap();
        let before = cache_key(sources.path()).unwrap();
        assert_eq!(cache_key(sources.path()).unwrap(), before);
        std::fs::write(sources.path().join("src/main"), "b").unwrap();
        assert_ne!(cache_key(sources.path()).unwrap(), before);
    }

    #[test]
    fn languages_match_client_directories() {
        let dir = Paths::find().unwrap().checkout.join("e2e/clients");
        let entries = std::fs::read_dir(dir).unwrap();
        let mut found: Vec<_> = entries.map(|entry| entry.unwrap().file_name().into_string().unwrap()).collect();
        let mut known: Vec<_> = LANGUAGES.iter().map(|language| language.name.to_owned()).collect();
        found.sort();
        known.sort();
        assert_eq!(found, known);
    }
}
