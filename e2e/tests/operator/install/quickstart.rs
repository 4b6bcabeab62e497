//! Runs every command of docs/operator/quickstart.md without changes, and the runbooks' diagnosis commands.

use std::path::Path;
use std::process::Command;

use quorate_e2e::binaries::{self, tool};
use quorate_e2e::kubernetes::{Image, Kubernetes};

/// Returns the blocks of shell commands in order.
pub fn blocks(page: &str) -> Vec<&str> {
    page.split("```sh\n").skip(1).map(|rest| rest.split("```").next().unwrap()).collect()
}

/// Returns a shell with the tools and the kubeconfig that a user has.
pub fn shell(kubernetes: &Kubernetes) -> Command {
    let dir = |path: &Path| path.parent().unwrap().display().to_string();
    let (tools, own) = (dir(&tool("kubectl").unwrap()), dir(&binaries::plugin().unwrap()));
    let mut command = kubernetes.command("/bin/sh".as_ref());
    let path = std::env::var("PATH").unwrap_or_default();
    command.env("PATH", format!("{tools}:{own}:{path}"));
    command
}

/// Runs the diagnosis commands of every runbook against the quickstart's cluster.
async fn run_runbook_diagnoses(kubernetes: &Kubernetes) {
    let page = std::fs::read_to_string(binaries::repository().join("docs/operator/runbooks.md")).unwrap();
    let scripts = blocks(&page);
    let (variables, diagnoses) = scripts.split_first().unwrap();
    let mut failures = Vec::new();
    for diagnosis in diagnoses {
        let mut command = shell(kubernetes);
        command.args(["-euc", &format!("{variables}{diagnosis}")]);
        let output = tokio::task::spawn_blocking(move || command.output().unwrap()).await.unwrap();
        if !output.status.success() {
            failures.push(format!("{diagnosis}{}", String::from_utf8_lossy(&output.stderr)));
        }
    }
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}

#[tokio::test]
async fn quickstart_commands_succeed() {
    let repository = binaries::repository();
    let page = std::fs::read_to_string(repository.join("docs/operator/quickstart.md")).unwrap();
    let kubernetes = Kubernetes::builder().nodes(2).image(Image::Server).image(Image::Operator).start().await.unwrap();
    // The commands run in a separate directory, so that the files that they create aren't in this checkout.
    let checkout = kubernetes.dir().join("checkout");
    std::fs::create_dir(&checkout).unwrap();
    for part in ["charts", "docs"] {
        std::os::unix::fs::symlink(repository.join(part), checkout.join(part)).unwrap();
    }
    let blocks = blocks(&page);
    assert!(blocks.len() >= 7, "{blocks:#?}");
    let mut all = String::new();
    for block in blocks {
        println!("{block}");
        let mut command = shell(&kubernetes);
        // The nodes have the images preloaded under this registry's names, so nothing is pulled.
        command.env("REGISTRY", "ghcr.io");
        // `nsenter` changes the working directory.
        command.args(["-euc", &format!("cd {}\n{block}", checkout.display())]);
        let output = tokio::task::spawn_blocking(move || command.output().unwrap()).await.unwrap();
        let text = String::from_utf8_lossy(&output.stdout).into_owned();
        println!("{text}");
        assert!(output.status.success(), "{block}\n{text}{}", String::from_utf8_lossy(&output.stderr));
        all += &text;
        if text.contains("default/sample: Running") {
            run_runbook_diagnoses(&kubernetes).await;
        }
    }
    for shown in ["sample   3/3", "greeting\nhello", "default/sample: Running"] {
        assert!(all.contains(shown), "{shown:?} is not in {all}");
    }
    assert_eq!(all.matches("greeting\nhello").count(), 2, "the restore must bring the key back: {all}");
    let left = kubernetes
        .kubectl(&["get", "pods,services,deployments,pvc,secrets,crds", "--all-namespaces", "--output=name"])
        .await
        .unwrap();
    let left = left.success().unwrap();
    assert!(!left.contains("sample") && !left.contains("quorate"), "{left}");
}
