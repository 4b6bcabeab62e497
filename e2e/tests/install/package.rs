//! Tests the Debian package.

use quorate_e2e::binaries::release_artifact;
use quorate_e2e::environment::debian::Debian;

use super::ARCHITECTURE;

#[tokio::test]
async fn deb_service_starts_only_when_enabled_and_purge_keeps_data() {
    let debian = Debian::start().await.unwrap();
    let package = debian.copy_in(&release_artifact("quorate_", &format!("_{ARCHITECTURE}.deb")).unwrap()).unwrap();
    let install = format!("apt-get install --yes {package} 2>&1");
    let output = debian.run(&install).await.unwrap();
    assert!(output.contains("start the server with `systemctl enable --now quorate`"), "{output}");
    // The service must not start on install: an empty server could take over the clients of an existing etcd.
    assert!(debian.run("systemctl is-active quorate").await.is_err());
    debian.run("systemctl enable --now quorate").await.unwrap();
    debian.run("etcdctl put greeting hello").await.unwrap();
    assert_eq!(debian.run("dpkg --verify quorate").await.unwrap(), "");

    debian.run("apt-get purge --yes quorate").await.unwrap();
    assert!(debian.run("systemctl is-active quorate").await.is_err());
    // Simulate the owner and mode that a `cp` by root leaves behind.
    debian.run("chown --recursive root: /var/lib/quorate && chmod 755 /var/lib/quorate").await.unwrap();
    debian.run(&install).await.unwrap();
    debian.run("systemctl enable --now quorate").await.unwrap();
    assert_eq!(debian.run("etcdctl get greeting").await.unwrap(), "greeting\nhello\n");
    assert_eq!(debian.run("stat --format '%U %a' /var/lib/quorate").await.unwrap(), "quorate 700\n");
}
