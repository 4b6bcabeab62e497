//! Upgrades the Debian package.

use quorate_e2e::binaries::{release_artifact, tool};
use quorate_e2e::environment::debian::Debian;

/// File name suffix that selects the package for the host architecture.
const DEB_SUFFIX: &str = if cfg!(target_arch = "aarch64") { "_arm64.deb" } else { "_amd64.deb" };

#[tokio::test]
#[ignore = "needs history"]
async fn deb_upgrade_keeps_data_users_and_settings() {
    let mut debian = Debian::start().await.unwrap();
    let earlier = debian.copy_in(&tool(&format!("quorate_0.0.1-1{DEB_SUFFIX}")).unwrap()).unwrap();
    debian.run(&format!("apt-get install --yes {earlier}")).await.unwrap();
    debian.run("echo ETCD_HEARTBEAT_INTERVAL=123 >>/etc/default/quorate").await.unwrap();
    debian.run("systemctl enable --now quorate").await.unwrap();
    let state = "etcd --version && systemctl show --property MainPID quorate";
    let before = debian.run(state).await.unwrap();
    for command in ["put greeting hello", "user add root:secret", "user grant-role root root", "auth enable"] {
        debian.run(&format!("etcdctl {command}")).await.unwrap();
    }

    let package = debian.copy_in(&release_artifact("quorate_", DEB_SUFFIX).unwrap()).unwrap();
    debian.run(&format!("apt-get install --yes {package}")).await.unwrap();
    debian.until("systemctl is-active quorate").await.unwrap();
    assert_ne!(debian.run(state).await.unwrap(), before);
    assert!(debian.run("etcdctl get greeting").await.is_err(), "authentication is off");
    assert_eq!(debian.run("etcdctl --user root:secret get greeting").await.unwrap(), "greeting\nhello\n");
    let settings =
        debian.run("tail -n 1 /etc/default/quorate; tr '\\0' '\\n' </proc/$(pidof etcd)/environ").await.unwrap();
    assert_eq!(settings.matches("ETCD_HEARTBEAT_INTERVAL=123").count(), 2, "{settings}");
}
