//! Checks that the etcd members of a mixed cluster consider it healthy, and can still be maintained.

use etcd_client::MemberAddOptions;
use quorate_e2e::binaries::Flavour;
use quorate_e2e::port::Port;
use quorate_e2e::wait::{self, Check};

use super::super::{Mixed, TIMEOUT, or_applied, retry};
use super::SHADOW;

/// Asserts that each etcd member has only active peers, no alarm, and a database that grew by at most 10 percent.
pub async fn assert_healthy(mixed: &Mixed, initial_db_bytes: i64) {
    for (&at, id) in mixed.ids.iter().filter(|&(&at, _)| mixed.member(at).flavour() == Flavour::Upstream) {
        let member = mixed.member(at);
        for peer in mixed.ids.values().filter(|&peer| peer != id) {
            let active = format!(r#"etcd_network_active_peers{{Local="{id:x}",Remote="{peer:x}"}} 1"#);
            let check = async || {
                let is_active = member.get("/metrics").await.is_ok_and(|(_, metrics)| metrics.contains(&active));
                Ok(Check::from_result(is_active.then_some(()).ok_or("inactive")))
            };
            wait::slowly_until(&format!("{active} on m{at}"), TIMEOUT, check).await.unwrap();
        }
        let status = retry("the status", async || member.status().await).await;
        assert!(status.errors().is_empty(), "m{at}: {status:?}");
        let bytes = status.db_size();
        assert!(bytes * 10 <= initial_db_bytes * 11, "the database of m{at} grew from {initial_db_bytes} to {bytes}");
    }
}

pub async fn compact_and_defragment(mixed: &Mixed, at: usize) {
    let revision = mixed.member(at).status().await.unwrap().header().unwrap().revision();
    mixed.etcdctl(at, &format!("compaction --physical {revision}")).await.success().unwrap();
    mixed.etcdctl(at, "defrag").await.success().unwrap();
}

/// Sends both requests to member `at`, so that its strict check decides. The new member never starts.
pub async fn add_and_remove_member(mixed: &Mixed, at: usize) {
    let (mut client, port) = (mixed.client(at).await, Port::reserve().unwrap());
    let urls = [format!("https://{}", port.address())];
    // etcd allows one learner, so a voter is added beside a shadow.
    let options = || (!mixed.ids.contains_key(&SHADOW)).then(|| MemberAddOptions::new().with_is_learner());
    // etcd refuses until all voters have been connected for five seconds.
    let add = async || {
        let error = client.member_add(&urls, options()).await.err();
        let list = client.member_list().await.ok();
        let id = list.and_then(|list| list.members().iter().find(|one| one.peer_urls() == urls).map(|one| one.id()));
        Ok(Check::from_result(id.ok_or(format!("{error:?}"))))
    };
    let id = wait::slowly_until(&format!("member add on m{at}"), TIMEOUT, add).await.unwrap();
    retry("member remove", async || or_applied(client.member_remove(id).await, "member not found")).await;
}
