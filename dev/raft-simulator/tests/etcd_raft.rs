//! Simulations with nodes of etcd's Raft library.

use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};

use quorate_raft_simulator::{Counts, Library, simulate};

fn run(seeds: RangeInclusive<u64>, counts: &mut Counts) {
    let default = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../bin/tools");
    let library = Library::spawn(&std::env::var_os("QUORATE_TOOLS").map_or(default, PathBuf::from).join("raft-nodes"));
    for seed in seeds {
        println!("seed {seed}");
        simulate(seed, Some(&library), false, counts);
    }
}

#[test]
fn clusters_with_etcd_nodes_are_safe_under_faults_and_recover() {
    let mut counts = Counts::new();
    run(1..=300, &mut counts);
    let kinds = ["App", "ReadIndexResp", "Snap", "TimeoutNow", "PreVote", "Vote"];
    let messages = kinds.map(|kind| [format!("{kind} from Etcd to Quorate"), format!("{kind} from Quorate to Etcd")]);
    let others = ["Add", "AddLearner", "Promote", "Remove", "crashes that lose writes", "reads"].map(String::from);
    for event in messages.iter().flatten().chain(&others) {
        assert!(counts.get(event) >= Some(&10), "too rare: {event} in {counts:#?}");
    }
}

#[test]
fn seed_repeats_exactly_whatever_ran_before() {
    let (mut together, mut apart) = (Counts::new(), Counts::new());
    run(1..=10, &mut together);
    (1..=10).for_each(|seed| run(seed..=seed, &mut apart));
    assert_eq!(together, apart);
}
