//! Provides the third-party tools of the tests: from conda-forge where it has them, else from pinned Go modules.
//!
//! The modules are in `e2e/tools/`. All tools that use client-go pin the same version, so Go compiles that library
//! once. A build is cached in a directory named by the hash of the module's files and the build options, and
//! `bin/tools/` links to it.

use std::path::{Path, PathBuf};
use std::process::Command;

use sha2::{Digest, Sha256};

use crate::paths::Paths;
use crate::prerequisite::{clients, conda, debian, mixin, python};
use crate::run::{self, Failure};

/// Tools that are built together.
struct Group {
    name: &'static str,
    /// Directory of the `go.mod` in `e2e/tools/`.
    module: &'static str,
    /// Names of the binaries, each with its Go package.
    tools: &'static [(&'static str, &'static str)],
}

/// Options for Go's linker. `-X` sets the version of the Kubernetes binaries, because kubectl rejects the placeholder
/// that they report by default. It has no effect on other tools.
const LDFLAGS: &str = "-s -w -X k8s.io/component-base/version.gitVersion=v1.37.3";

/// Without a major version, kubeadm replaces the supported Kubernetes versions with a placeholder for its unit tests.
const KUBEADM_LDFLAGS: &str =
    "-X k8s.io/component-base/version.gitMajor=1 -X k8s.io/component-base/version.gitMinor=37";

/// The group of `etcd-3.4` and `etcdctl-3.4`. They come from Debian, because 3.4's tags aren't valid Go module versions.
const ETCD_3_4: &str = "etcd-3.4";

/// Selects the group `kubernetes`, in the older version that conda-forge has.
pub const QUICK_KUBERNETES: &str = "quick-kubernetes";
const KUBERNETES_PACKAGES: [&str; 3] =
    ["kubernetes-client=1.34.3", "kubernetes-node=1.34.3", "kubernetes-server=1.34.3"];
const HELM_PACKAGE: &str = "kubernetes-helm=3.19.0";

impl Group {
    fn ldflags(&self) -> String {
        if self.name == "kubeadm" { format!("{LDFLAGS} {KUBEADM_LDFLAGS}") } else { LDFLAGS.to_owned() }
    }
}

/// All Go groups in the order in which they are built, the quickest first.
const GROUPS: [Group; 14] = [
    // Our program around the bbolt library. Keep its version equal to that in the module `etcd`.
    Group { name: "bbolt", module: "bbolt", tools: &[("bbolt-exercise", "quorate.test/tools/bbolt")] },
    // The same for etcd's Raft library.
    Group { name: "raft", module: "raft", tools: &[("raft-nodes", "quorate.test/tools/raft")] },
    Group { name: "mixin", module: "mixin", tools: &[("jsonnet", "github.com/google/go-jsonnet/cmd/jsonnet")] },
    // Our wrapper around the kstatus library.
    Group { name: "kstatus", module: "kubernetes", tools: &[("kstatus", "quorate.test/tools/kubernetes/kstatus")] },
    Group {
        name: "etcd",
        module: "etcd",
        tools: &[
            ("etcd", "go.etcd.io/etcd/server/v3"),
            ("etcdctl", "go.etcd.io/etcd/etcdctl/v3"),
            ("etcdutl", "go.etcd.io/etcd/etcdutl/v3"),
            // Our clients for chaos trials and migrations.
            ("workload", "quorate.test/tools/etcd/workload"),
        ],
    },
    Group {
        name: "etcd-tools",
        module: "etcd-tools",
        tools: &[
            ("benchmark", "go.etcd.io/etcd/v3/tools/benchmark"),
            ("etcd-dump-logs", "go.etcd.io/etcd/v3/tools/etcd-dump-logs"),
        ],
    },
    // Keep this below 3.5.20, so that it doesn't record the promotion of a learner in its database.
    Group { name: "etcd-3.5", module: "etcd-3.5", tools: &[("etcd-3.5", "go.etcd.io/etcd/server/v3")] },
    Group { name: "etcd-3.6", module: "etcd-3.6", tools: &[("etcd-3.6", "go.etcd.io/etcd/server/v3")] },
    // CoreDNS with only the plugins that the tests use.
    Group { name: "coredns", module: "kubernetes", tools: &[("coredns", "quorate.test/tools/kubernetes/coredns")] },
    Group { name: "kubeadm", module: "kubeadm", tools: &[("kubeadm", "k8s.io/kubernetes/cmd/kubeadm")] },
    Group { name: "helm", module: "kubernetes", tools: &[("helm", "helm.sh/helm/v3/cmd/helm")] },
    Group {
        name: "versitygw",
        module: "versitygw",
        tools: &[("versitygw", "github.com/versity/versitygw/cmd/versitygw")],
    },
    Group {
        name: "kube-router",
        module: "kubernetes",
        tools: &[("kube-router", "github.com/cloudnativelabs/kube-router/v2/cmd/kube-router")],
    },
    Group {
        name: "kubernetes",
        module: "kubernetes",
        tools: &[
            ("kube-apiserver", "k8s.io/kubernetes/cmd/kube-apiserver"),
            ("kubectl", "k8s.io/kubernetes/cmd/kubectl"),
            ("kube-controller-manager", "k8s.io/kubernetes/cmd/kube-controller-manager"),
            ("kube-scheduler", "k8s.io/kubernetes/cmd/kube-scheduler"),
            ("kubelet", "k8s.io/kubernetes/cmd/kubelet"),
            ("kube-proxy", "k8s.io/kubernetes/cmd/kube-proxy"),
        ],
    },
];

/// Builds the named groups, or all groups if `names` is empty, unless the cache has them. Links their tools in
/// `bin/tools/`. A Python tool is installed only if it is named.
pub fn build(paths: &Paths, names: &[&str]) -> Result<(), Failure> {
    let known: Vec<_> =
        GROUPS.iter().map(|group| group.name).chain([ETCD_3_4, QUICK_KUBERNETES]).chain(python::TOOLS).collect();
    if let Some(unknown) = names.iter().find(|name| !known.contains(name)) {
        return Err(Failure(format!("no group of tools is named {unknown}: choose from {}", known.join(", "))));
    }
    for name in python::TOOLS.into_iter().filter(|name| names.contains(name)) {
        python::install(paths, name)?;
    }
    let is_chosen = |group: &str| names.is_empty() || names.contains(&group);
    if is_chosen(ETCD_3_4) {
        let binaries = debian::unpack(paths, &["etcd-server", "etcd-client"])?;
        for name in ["etcd", "etcdctl"] {
            run::link(&binaries.join(name), &paths.tools(), &format!("{name}-3.4"))?;
        }
    }
    for group in &GROUPS {
        let prebuilt = match group.name {
            "kubernetes" if names.contains(&QUICK_KUBERNETES) => conda::install(paths, &KUBERNETES_PACKAGES),
            name if !is_chosen(name) => continue,
            "helm" => conda::install(paths, &[HELM_PACKAGE]),
            _ => None,
        };
        let built = prebuilt.map_or_else(|| build_group(paths, group), Ok)?;
        for (name, _) in group.tools {
            run::link(&built.join(name), &paths.tools(), name)?;
        }
        if group.name == "mixin" {
            mixin::build(paths)?;
        }
    }
    Ok(())
}

/// Links only the tools of these groups in `dir`. They must have been built.
pub fn link_subset(paths: &Paths, names: &[&str], dir: &Path) -> Result<(), Failure> {
    let mut tools = GROUPS.iter().filter(|group| names.contains(&group.name)).flat_map(|group| group.tools);
    tools.try_for_each(|(name, _)| run::link(&paths.tools().join(name), dir, name))
}

fn build_group(paths: &Paths, group: &Group) -> Result<PathBuf, Failure> {
    let module = paths.checkout.join("e2e/tools").join(group.module);
    let dir = paths.cache.join("tools").join(format!("{}-{}", group.name, cache_key(&module, group)?));
    if dir.is_dir() {
        return Ok(dir);
    }
    // Built in another directory and then renamed, so that a directory with the final name is always complete.
    let staging = dir.with_extension(format!("{}.unfinished", std::process::id()));
    std::fs::create_dir_all(&staging).map_err(Failure::io(format!("creating {}", staging.display())))?;
    for (name, package) in group.tools {
        let mut command = go_build(paths, &staging.join(name));
        // Go uses the last `-ldflags`.
        command.arg(format!("-ldflags={}", group.ldflags())).arg(package).current_dir(&module);
        run::run(command)?;
    }
    match std::fs::rename(&staging, &dir) {
        // Another run may have finished the same build first.
        Err(_) if dir.is_dir() => {
            std::fs::remove_dir_all(&staging).map_err(Failure::io(format!("removing {}", staging.display())))?;
        }
        renamed => renamed.map_err(Failure::io(format!("renaming {}", staging.display())))?,
    }
    Ok(dir)
}

/// Returns the command `go build` without its package. All builds have the same settings, so that Go compiles a package
/// only once.
pub fn go_build(paths: &Paths, binary: &Path) -> Command {
    // Disabling DWARF and raising GOGC speed up the Go compiler without changing the generated code.
    let options = ["build", "-trimpath", "-buildvcs=false", "-gcflags=all=-dwarf=false"];
    let mut command = run::command(paths, "go", &options);
    command.arg(format!("-ldflags={LDFLAGS}")).arg("-o").arg(binary).env("CGO_ENABLED", "0").env("GOGC", "400");
    command
}

/// Returns the first 16 hex digits of the hash over everything that affects the build.
fn cache_key(module: &Path, group: &Group) -> Result<String, Failure> {
    let mut hash = Sha256::new();
    hash.update(clients::cache_key(module)?);
    hash.update(group.ldflags());
    for (name, package) in group.tools {
        hash.update(format!("{name}={package};"));
    }
    Ok(run::hex(&hash.finalize()[..8]))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cache_key_changes_with_go_sum_and_group() {
        let module = tempfile::tempdir().unwrap();
        let write = |name: &str, text: &str| std::fs::write(module.path().join(name), text).unwrap();
        write("go.mod", "module x\n");
        write("go.sum", "a\n");
        let before = cache_key(module.path(), &GROUPS[0]).unwrap();
        assert_eq!(cache_key(module.path(), &GROUPS[0]).unwrap(), before);
        assert_ne!(cache_key(module.path(), &GROUPS[1]).unwrap(), before);
        write("go.sum", "b\n");
        assert_ne!(cache_key(module.path(), &GROUPS[0]).unwrap(), before);
        assert_eq!(before.len(), 16);
    }

    #[test]
    fn every_tool_is_listed_in_its_go_mod() {
        let paths = Paths::find().unwrap();
        for group in &GROUPS {
            let text =
                std::fs::read_to_string(paths.checkout.join("e2e/tools").join(group.module).join("go.mod")).unwrap();
            for (_, package) in group.tools {
                // `go.mod` declares a tool either as `tool PACKAGE`, or as an indented line in a `tool (…)` block.
                // Accept both.
                let is_listed = ["\t", "tool "].iter().any(|before| text.contains(&format!("{before}{package}\n")));
                assert!(is_listed, "{package} is no tool of {}", group.name);
            }
        }
    }
}
