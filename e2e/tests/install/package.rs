//! Tests the Debian package.

use quorate_e2e::binaries::released;
use quorate_e2e::environment::debian::Debian;

use super::ARCHITECTURE;

#[tokio::test]
async fn the_service_serves_when_it_is_enabled_and_its_data_stays_when_it_is_removed() {
    let debian = Debian::start().await.unwrap();
    let package = debian.receive(&released("quorate_", &format!("_{ARCHITECTURE}.deb")).unwrap()).unwrap();
    let install = format!("apt-get install --yes {package} 2>&1");
    let told = debian.run(&install).await.unwrap();
    assert!(told.contains("start the server with `systemctl enable --now quorate`"), "{told}");
    // An empty server must not take the place of an etcd that has served on the machine.
    assert!(debian.run("systemctl is-active quorate").await.is_err());
    debian.run("systemctl enable --now quorate").await.unwrap();
    debian.run("etcdctl put greeting hello").await.unwrap();
    assert_eq!(debian.run("dpkg --verify quorate").await.unwrap(), "");

    debian.run("apt-get purge --yes quorate").await.unwrap();
    assert!(debian.run("systemctl is-active quorate").await.is_err());
    // As after `cp` by an administrator.
    debian.run("chown --recursive root: /var/lib/quorate && chmod 755 /var/lib/quorate").await.unwrap();
    debian.run(&install).await.unwrap();
    debian.run("systemctl enable --now quorate").await.unwrap();
    assert_eq!(debian.run("etcdctl get greeting").await.unwrap(), "greeting\nhello\n");
    assert_eq!(debian.run("stat --format '%U %a' /var/lib/quorate").await.unwrap(), "quorate 700\n");
}
