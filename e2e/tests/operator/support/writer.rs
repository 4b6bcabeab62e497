//! Clients that read and write continuously, and the check of their history.

use quorate_e2e::history::{Committed, Traffic, Verdict, check};
use quorate_e2e::kubernetes::operated::AbortOnDrop;
use quorate_e2e::kubernetes::{Inside, Operated};

const PREFIX: &str = "history/";

/// Clients of the cluster `sample`.
pub struct Writer {
    inside: Inside,
    traffic: Traffic,
    /// Task that reads the clients' certificate again when it changes.
    _follows: AbortOnDrop,
}

impl Writer {
    pub async fn start(site: &Operated) -> Writer {
        let inside = site.inside().unwrap();
        let (dial, follows) = site.dial_and_follow("sample").await.unwrap();
        let traffic = inside.enter(|| Traffic::start_light(dial, PREFIX, 3, 8, rand::random()));
        Writer { inside, traffic, _follows: follows }
    }

    pub async fn stop(self) {
        drop(self.traffic.stop().await.unwrap());
    }

    /// Stops the clients and checks their history. Fails if an acknowledged write is missing or a response was wrong.
    pub async fn verdict(self, site: &Operated) -> Verdict {
        let operations = self.traffic.stop().await.unwrap();
        let dial = site.dial("sample").await.unwrap();
        let read = async move { Committed::read(&mut dial.connect(0).await.unwrap(), PREFIX).await.unwrap() };
        let committed = self.inside.run(read).await.unwrap();
        let verdict = check(&operations, &committed).unwrap();
        println!("{verdict:?}");
        verdict
    }
}
