//! Tests the import of data directories that etcd 3.4 to 3.7 wrote, and `etcdutl takeover`.

mod commands;
mod permissions;
mod round_trip;
mod space;

use std::time::Duration;

use quorate_e2e::binaries::{self, Flavour};
use quorate_e2e::client::ctl::{Ctl, Output};
use quorate_e2e::cluster::Cluster;
use quorate_e2e::member::Member;
use quorate_e2e::wait::{self, Check};

const TIMEOUT: Duration = Duration::from_secs(60);
const QUORATE: &str = "Quorate";

/// Starts all members with a release of etcd, or with [`QUORATE`].
pub async fn start(cluster: &mut Cluster, release: &str) {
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

/// Repeats a request that an election may interrupt. The error `applied` shows that an earlier attempt took effect.
async fn retry<T>(applied: Option<&str>, mut request: impl AsyncFnMut() -> Result<T, etcd_client::Error>) {
    let check = async || match request().await.map_err(|error| error.to_string()) {
        Err(error) if applied.is_none_or(|applied| !error.contains(applied)) => Ok(Check::Pending(error)),
        _ => Ok(Check::Ready(())),
    };
    wait::until("a successful request", TIMEOUT, check).await.unwrap();
}

pub async fn takeover(member: &Member, command: &str, flags: &[&str]) -> Output {
    let data_dir = format!("--data-dir={}", member.data_dir().display());
    let arguments = [&["takeover", command, &data_dir], flags].concat();
    Ctl::etcdutl(Flavour::Quorate).unwrap().run(&arguments).await.unwrap()
}

async fn etcdctl(member: &Member, line: &str) -> String {
    let ctl = Ctl::etcdctl(Flavour::Quorate, &[member.endpoint()]).unwrap();
    ctl.run(&line.split(' ').collect::<Vec<_>>()).await.unwrap().success().unwrap()
}
