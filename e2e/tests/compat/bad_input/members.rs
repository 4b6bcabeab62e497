//! Membership RPCs with unknown member IDs and invalid peer URLs.

use quorate_proto::etcdserverpb as pb;

use super::{Recorder, assert_matches_etcd};

const ADD: &str = "etcdserverpb.Cluster/MemberAdd";
const REMOVE: &str = "etcdserverpb.Cluster/MemberRemove";
const UPDATE: &str = "etcdserverpb.Cluster/MemberUpdate";
const PROMOTE: &str = "etcdserverpb.Cluster/MemberPromote";
const BAD_URLS: &str = "InvalidArgument: etcdserver: given member URLs are invalid";
const URL_COUNT: usize = 300;

fn invalid_url_lists() -> Vec<(&'static str, Vec<String>)> {
    let list = |urls: &[&str]| urls.iter().map(|url| (*url).to_owned()).collect();
    vec![
        ("no URL", list(&[])),
        ("an empty URL", list(&[""])),
        ("no scheme", list(&["127.0.0.1:1"])),
        ("another scheme", list(&["ftp://127.0.0.1:1"])),
        ("no port", list(&["http://127.0.0.1"])),
        ("no host and port", list(&["http://"])),
        ("a path", list(&["http://127.0.0.1:1/path"])),
        ("a NUL byte", list(&["http://\0:1"])),
        ("a non-numeric port", list(&["http://127.0.0.1:port"])),
        ("a good one and a bad one", list(&["http://127.0.0.1:1", "nowhere"])),
        ("100,000 empty ones", vec![String::new(); 100_000]),
    ]
}

async fn send_cases(recorder: &mut Recorder) {
    let own = recorder.members().await.remove(0);
    for (name, peer_ur_ls) in invalid_url_lists() {
        for is_learner in [false, true] {
            let request = pb::MemberAddRequest { peer_ur_ls: peer_ur_ls.clone(), is_learner };
            recorder.call(ADD, name, request).await;
        }
        // etcd accepts these URLs, and in a multi-member cluster they crash a member.
        let request = pb::MemberUpdateRequest { id: own.id, peer_ur_ls };
        recorder.call_quorate_only(UPDATE, name, request, BAD_URLS).await;
    }
    for is_learner in [false, true] {
        let request = pb::MemberAddRequest { peer_ur_ls: own.peer_ur_ls.clone(), is_learner };
        recorder.call(ADD, "another member's URL", request).await;
    }
    recorder.call(PROMOTE, "a voter", pb::MemberPromoteRequest { id: own.id }).await;
    recorder.call(REMOVE, "the last voter", pb::MemberRemoveRequest { id: own.id }).await;

    let many: Vec<String> = (0..URL_COUNT).map(|at| format!("http://127.0.0.1:{}", 1 + at % (URL_COUNT / 2))).collect();
    recorder.call(ADD, "many URLs, each twice", pb::MemberAddRequest { peer_ur_ls: many, is_learner: true }).await;
    let learner = recorder.members().await.into_iter().find(|member| member.is_learner).unwrap().id;
    let peer_ur_ls = vec!["http://127.0.0.1:9999".to_owned()];
    let another = pb::MemberAddRequest { peer_ur_ls: peer_ur_ls.clone(), is_learner: true };
    recorder.call(ADD, "a second learner", another).await;
    recorder.call(PROMOTE, "a learner that never started", pb::MemberPromoteRequest { id: learner }).await;
    let taken = pb::MemberUpdateRequest { id: learner, peer_ur_ls: own.peer_ur_ls.clone() };
    recorder.call(UPDATE, "another member's URL", taken).await;
    recorder.call(REMOVE, "a learner", pb::MemberRemoveRequest { id: learner }).await;
    for (name, id) in [("a removed member", learner), ("0", 0), ("1", 1), ("the largest", u64::MAX)] {
        recorder.call(REMOVE, name, pb::MemberRemoveRequest { id }).await;
        recorder.call(PROMOTE, name, pb::MemberPromoteRequest { id }).await;
        recorder.call(UPDATE, name, pb::MemberUpdateRequest { id, peer_ur_ls: peer_ur_ls.clone() }).await;
    }
}

#[tokio::test]
async fn invalid_membership_requests_match_etcd() {
    assert_matches_etcd(30, send_cases).await;
}
