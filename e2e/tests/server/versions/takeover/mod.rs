//! Tests the import of data directories that etcd 3.4 to 3.7 wrote, and `etcdutl takeover`.

mod commands;
mod round_trip;

use quorate_e2e::binaries::{self, Flavour};
use quorate_e2e::client::ctl::{Ctl, Output};
use quorate_e2e::cluster::Cluster;
use quorate_e2e::member::Member;

const QUORATE: &str = "Quorate";

/// Starts all members with a release of etcd, or with [`QUORATE`].
async fn start(cluster: &mut Cluster, release: &str) {
    select(cluster, release);
    cluster.launch_all().await.unwrap();
}

fn select(cluster: &mut Cluster, release: &str) {
    for at in 0..cluster.members().len() {
        match release {
            QUORATE => cluster.member(at).set_flavour(Flavour::Quorate),
            _ => cluster.member(at).set_binary(&binaries::etcd_release(release).unwrap()),
        }
    }
}

async fn takeover(member: &Member, command: &str, flags: &[&str]) -> Output {
    let data_dir = format!("--data-dir={}", member.data_dir().display());
    let arguments = [&["takeover", command, &data_dir], flags].concat();
    Ctl::etcdutl(Flavour::Quorate).unwrap().run(&arguments).await.unwrap()
}

async fn etcdctl(member: &Member, line: &str) -> String {
    let ctl = Ctl::etcdctl(Flavour::Quorate, &[member.endpoint()]).unwrap();
    ctl.run(&line.split(' ').collect::<Vec<_>>()).await.unwrap().success().unwrap()
}
