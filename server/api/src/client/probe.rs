//! Implements the member state behind health checks, `/version` and `/debug/vars`.

use quorate_member::takeover::EtcdVersion;
use quorate_proto::served::etcdserverpb as pb;
use serde_json::json;

use super::member::Member;
use crate::admin;

impl admin::Probe for Member {
    fn corruption(&self) -> Option<String> {
        self.store().corruption().reason().map(|corruption| format!("the store is corrupt: {corruption}"))
    }

    fn alarms(&self) -> Vec<admin::Alarm> {
        let is_full = self.raft().refuses_growth() || self.raft().has_full_disk();
        let alarms = self.store().alarms();
        let raised = alarms.iter().filter_map(|alarm| match pb::AlarmType::try_from(alarm.alarm) {
            Ok(pb::AlarmType::Nospace) => Some(admin::Alarm::NoSpace),
            Ok(pb::AlarmType::Corrupt) => Some(admin::Alarm::Corrupt),
            Ok(pb::AlarmType::None) | Err(_) => None,
        });
        raised.chain(is_full.then_some(admin::Alarm::NoSpace)).collect()
    }

    fn leader(&self) -> Option<u64> {
        Some(self.raft().leader()).filter(|leader| *leader != 0)
    }

    fn is_learner(&self) -> bool {
        self.raft().is_learner()
    }

    fn versions(&self) -> admin::Versions {
        admin::Versions { cluster: self.store().cluster_version(), storage: self.storage_version() }
    }

    fn etcd_version(&self) -> Option<EtcdVersion> {
        self.raft().capabilities().etcd_version
    }

    fn vars(&self) -> Vec<(&'static str, serde_json::Value)> {
        let status = self.raft().status();
        let raft = json!({
            "id": format!("{:x}", self.raft().identity().member_id),
            "term": status.term,
            "commit": self.raft().engine().committed(),
            "applied": self.raft().applied(),
            "lead": format!("{:x}", status.leader),
        });
        vec![("raft.status", raft)]
    }

    async fn serializable_read(&self) -> Result<(), String> {
        read_one_key(self).await
    }

    async fn linearizable_read(&self) -> Result<(), String> {
        self.raft().read_barrier().await.map_err(|error| crate::status::raft(error).message().to_owned())?;
        read_one_key(self).await
    }
}

async fn read_one_key(member: &Member) -> Result<(), String> {
    let request = pb::RangeRequest { key: bytes::Bytes::from_static(b"\0"), limit: 1, ..Default::default() };
    if member.store().try_range(&request).is_some() {
        return Ok(());
    }
    let read = member.read_store(move |store| store.range(&request).map(drop)).await;
    read.map_err(|status| status.message().to_owned())?.map_err(|error| error.to_string())
}
