//! Clients that read and write continuously, and the check of their history.

use std::time::Duration;

use quorate_e2e::history::{Committed, Dialer, HistoryStats, Traffic, check};
use quorate_e2e::kubernetes::operator_env::AbortOnDrop;
use quorate_e2e::kubernetes::{Kubernetes, NetnsRuntime, OperatorEnv};

const PREFIX: &str = "history/";
/// Pause between the requests of a client. It is short compared with an election or a restart.
pub const THINK_TIME: Duration = Duration::from_millis(60);

/// Clients of the cluster `sample`.
pub struct Writer {
    netns: NetnsRuntime,
    traffic: Traffic,
    /// Task that reads the clients' certificate again when it changes.
    _reloader: Option<AbortOnDrop>,
}

impl Writer {
    pub async fn start(env: &OperatorEnv) -> Writer {
        let (dial, reloader) = env.dial_with_reload("sample").await.unwrap();
        Writer { _reloader: Some(reloader), ..Writer::start_at(env, dial) }
    }

    pub fn start_at(env: &OperatorEnv, dial: Dialer) -> Writer {
        Writer::start_in(&env.kubernetes, dial)
    }

    pub fn start_in(kubernetes: &Kubernetes, dial: Dialer) -> Writer {
        let netns = kubernetes.netns_runtime().unwrap();
        let traffic = netns.enter(|| Traffic::start_with_pause(dial, PREFIX, 3, 8, rand::random(), Some(THINK_TIME)));
        Writer { netns, traffic, _reloader: None }
    }

    pub async fn stop(self) {
        drop(self.traffic.stop().await.unwrap());
    }

    /// Stops the clients and checks their history. Fails if an acknowledged write is missing or a response was wrong.
    pub async fn check_history(self, env: &OperatorEnv) -> HistoryStats {
        self.check_history_at(env.dial("sample").await.unwrap()).await
    }

    pub async fn check_history_at(self, dial: Dialer) -> HistoryStats {
        let operations = self.traffic.stop().await.unwrap();
        let read = async move { Committed::read(&mut dial.connect(0).await.unwrap(), PREFIX).await.unwrap() };
        let committed = self.netns.run(read).await.unwrap();
        let result = check(&operations, &committed).unwrap();
        println!("{result:?}");
        result
    }
}
