//! Builds the manual's site, and uses it in a real browser.

use std::path::Path;
use std::process::Command;

use quorate_e2e::binaries::repository;
use quorate_e2e::client::browser::Browser;
use quorate_e2e::port::Port;
use quorate_e2e::process::Process;

#[tokio::test]
#[ignore = "needs browser"]
async fn site_finds_error_messages_offline_and_serves_runbook_urls() {
    let site = tempfile::tempdir().unwrap();
    let mut mkdocs = Command::new("mkdocs");
    mkdocs.args(["build", "--config-file=dev/site/mkdocs.yml", "--site-dir"]).arg(site.path());
    let output = mkdocs.current_dir(repository()).output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));

    let browser = Browser::start(1280, 1040).await.unwrap();
    search_without_server(&browser, site.path()).await;
    follow_released_urls(&browser, site.path()).await;
}

async fn search_without_server(browser: &Browser, site: &Path) {
    browser.open(&format!("file://{}/index.html", site.display())).await.unwrap();
    for (message, title, remedy) in [
        ("Error: etcdserver: mvcc: database space exceeded", "Database space exceeded", "etcdctl alarm disarm"),
        ("member 8e9e05c52164694d has already been bootstrapped", "Exit codes and fatal errors", "termination log"),
    ] {
        browser.fill("input[type=search]", message).await.unwrap();
        let open_first = "const link = document.querySelector('#search-results a'); link.click(); return link.text";
        assert_eq!(browser.run(open_first).await.unwrap(), title);
        browser.wait_for_text(remedy).await.unwrap();
    }
    browser.fill("input[type=search]", "<img src=xyzzy> (").await.unwrap();
    browser.wait_for_text("No results.").await.unwrap();

    let remote = "return document.querySelectorAll('[src*=\"//\"], link[href*=\"//\"]').length";
    assert_eq!(browser.run(remote).await.unwrap(), 0);
}

async fn follow_released_urls(browser: &Browser, site: &Path) {
    let port = Port::reserve().unwrap();
    let mut command = Command::new("python3");
    command
        .args(["-u", "-m", "http.server", "--bind=127.0.0.1", "--directory"])
        .arg(site)
        .arg(port.number().to_string());
    let mut server = Process::start("web server", command, &site.join("server.log")).unwrap();
    server.wait_for_log("Serving HTTP").await.unwrap();
    let docs = format!("http://127.0.0.1:{}/docs", port.number());

    for anchor in ["quoratebackupgap", "quorateclusterunavailable"] {
        browser.open(&format!("{docs}/operator/runbooks.md#{anchor}")).await.unwrap();
        browser.wait_for_text("Operator runbooks").await.unwrap();
        assert_eq!(browser.run("return document.querySelector(':target').id").await.unwrap(), anchor);
    }
    browser.open(&format!("{docs}/operate/recovery.md")).await.unwrap();
    browser.wait_for_text("etcd --force-new-cluster").await.unwrap();
}
