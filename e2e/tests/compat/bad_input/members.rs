//! Membership RPCs with unknown member IDs and invalid peer URLs.

use quorate_proto::etcdserverpb as pb;

use super::{Report, agree};

const ADD: &str = "etcdserverpb.Cluster/MemberAdd";
const REMOVE: &str = "etcdserverpb.Cluster/MemberRemove";
const UPDATE: &str = "etcdserverpb.Cluster/MemberUpdate";
const PROMOTE: &str = "etcdserverpb.Cluster/MemberPromote";
const BAD_URLS: &str = "InvalidArgument: etcdserver: given member URLs are invalid";
const MANY: usize = 300;

fn lists() -> Vec<(&'static str, Vec<String>)> {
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

async fn table(report: &mut Report) {
    let own = report.members().await.remove(0);
    for (name, peer_ur_ls) in lists() {
        for is_learner in [false, true] {
            let request = pb::MemberAddRequest { peer_ur_ls: peer_ur_ls.clone(), is_learner };
            report.ask(ADD, name, request).await;
        }
        // etcd accepts these URLs, and in a multi-member cluster they crash a member.
        let request = pb::MemberUpdateRequest { id: own.id, peer_ur_ls };
        report.only_here(UPDATE, name, request, BAD_URLS).await;
    }
    for is_learner in [false, true] {
        let request = pb::MemberAddRequest { peer_ur_ls: own.peer_ur_ls.clone(), is_learner };
        report.ask(ADD, "another member's URL", request).await;
    }
    report.ask(PROMOTE, "a voter", pb::MemberPromoteRequest { id: own.id }).await;
    report.ask(REMOVE, "the last voter", pb::MemberRemoveRequest { id: own.id }).await;

    let many: Vec<String> = (0..MANY).map(|at| format!("http://127.0.0.1:{}", 1 + at % (MANY / 2))).collect();
    report.ask(ADD, "many URLs, each twice", pb::MemberAddRequest { peer_ur_ls: many, is_learner: true }).await;
    let learner = report.members().await.into_iter().find(|member| member.is_learner).unwrap().id;
    let peer_ur_ls = vec!["http://127.0.0.1:9999".to_owned()];
    let another = pb::MemberAddRequest { peer_ur_ls: peer_ur_ls.clone(), is_learner: true };
    report.ask(ADD, "a second learner", another).await;
    report.ask(PROMOTE, "a learner that never started", pb::MemberPromoteRequest { id: learner }).await;
    let taken = pb::MemberUpdateRequest { id: learner, peer_ur_ls: own.peer_ur_ls.clone() };
    report.ask(UPDATE, "another member's URL", taken).await;
    report.ask(REMOVE, "a learner", pb::MemberRemoveRequest { id: learner }).await;
    for (name, id) in [("a removed member", learner), ("0", 0), ("1", 1), ("the largest", u64::MAX)] {
        report.ask(REMOVE, name, pb::MemberRemoveRequest { id }).await;
        report.ask(PROMOTE, name, pb::MemberPromoteRequest { id }).await;
        report.ask(UPDATE, name, pb::MemberUpdateRequest { id, peer_ur_ls: peer_ur_ls.clone() }).await;
    }
}

#[tokio::test]
async fn invalid_membership_requests_match_etcd() {
    agree(30, table).await;
}
