//! Runs `scripts/publish` with programs that only note how they are called.

use std::path::Path;
use std::process::Command;

use crate::files;
use crate::place::Place;

const INDEX: &str =
    r#"{"manifests":[{"annotations":{"org.opencontainers.image.ref.name":"ghcr.io/quorate/quorate:v1.2.3"}}]}"#;
/// Makes a repository with a tag and the files of a release.
const PREPARE: &str = r#"
    set -e
    chmod +x programs/*
    git init --quiet
    git -c user.name=a -c user.email=a@example.com commit --quiet --allow-empty --message=a
    git tag "$TAG"
    cd bin/release
    tar --create --file quorate-images-v1.2.3.tar index.json
    rm index.json
    sha256sum * >SHA256SUMS"#;

/// Publishes a release with the version 1.2.3. Returns whether that succeeded, and the calls of other programs.
fn publish(folder: &Path, tag: &str, damage: Option<&str>) -> (bool, String) {
    let notes = folder.join("notes");
    for program in ["skopeo", "helm", "gh"] {
        let text = format!("#!/bin/sh\necho {program} \"$@\" >>'{}'\n", notes.display());
        files::write(&folder.join("programs").join(program), text).unwrap();
    }
    for (name, text) in [("index.json", INDEX), ("quorate-operator-1.2.3.tgz", "chart"), ("release-notes.md", "new")] {
        files::write(&folder.join("bin/release").join(name), text).unwrap();
    }
    let run = |command: &mut Command| command.current_dir(folder).env("TAG", tag).status().unwrap().success();
    assert!(run(Command::new("sh").args(["-c", PREPARE])));
    if let Some(file) = damage {
        files::write(&folder.join("bin/release").join(file), "other").unwrap();
    }
    let path = std::env::var("PATH").unwrap();
    let mut script = Command::new(Place::find().unwrap().checkout.join("scripts/publish"));
    script.arg("registry.test/q").env("PATH", format!("{}:{path}", folder.join("programs").display()));
    let succeeded = run(script.env_remove("REGISTRY_PASSWORD"));
    (succeeded, std::fs::read_to_string(notes).unwrap_or_default())
}

#[test]
fn images_charts_and_files_are_uploaded() {
    let folder = tempfile::tempdir().unwrap();
    let (succeeded, calls) = publish(folder.path(), "v1.2.3", None);
    assert!(succeeded, "{calls}");
    let calls: Vec<&str> = calls.lines().collect();
    assert!(
        calls[0].starts_with("skopeo copy --all ") && calls[0].ends_with(" docker://registry.test/q/quorate:v1.2.3")
    );
    assert_eq!(calls[1], "helm push bin/release/quorate-operator-1.2.3.tgz oci://registry.test/q/charts");
    assert!(calls[2].starts_with("gh release create v1.2.3 ") && calls[2].contains(" bin/release/SHA256SUMS"));
    assert_eq!(calls.len(), 3, "{calls:?}");
}

#[test]
fn nothing_is_uploaded_from_another_version_or_after_a_change() {
    for (tag, damage) in [("v1.2.4", None), ("v1.2.3", Some("quorate-operator-1.2.3.tgz"))] {
        let folder = tempfile::tempdir().unwrap();
        assert_eq!(publish(folder.path(), tag, damage), (false, String::new()));
    }
}
