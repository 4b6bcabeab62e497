//! The fault scenarios to measure.

/// A fault, and the cluster on which it is measured. Each is a line of the table.
#[derive(Clone, Copy, Debug)]
pub struct Scenario {
    /// Name in the table.
    pub name: &'static str,
    pub members: usize,
    /// Flags for every member, in addition to those of the test harness.
    pub flags: &'static [&'static str],
    pub fault: Fault,
    /// Duration of the measurement, from the start of the fault.
    pub seconds: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    /// Each fsync takes `delay_ms` longer.
    SlowFsyncs { of: Members, delay_ms: u64 },
    /// The leader's process is suspended, and resumed after `seconds`.
    PausedLeader { seconds: u64 },
    /// The leader can communicate with only one other member. The other members can communicate with each other.
    LeaderReachesOne,
    /// All packets from the leader to other members are lost. Packets to the leader arrive.
    LostFromLeader,
    /// All packets from other members to the leader are lost. Packets from the leader arrive.
    LostToLeader,
    /// A follower is killed.
    FollowerDown,
    /// A follower with slow fsyncs restarts after the entries it missed were compacted from the Raft log, so it needs a
    /// snapshot with `mib` MiB of values.
    CatchUp { mib: usize, delay_ms: u64 },
    /// `expiring` out of `all` leases expire at once, each with one key.
    ExpiringLeases { all: usize, expiring: usize },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Members {
    All,
    Leader,
}

pub const SCENARIOS: [Scenario; 13] = [
    slow_fsyncs("syncs of all members take 50 ms", Members::All, 50),
    slow_fsyncs("syncs of all members take 100 ms", Members::All, 100),
    slow_fsyncs("syncs of all members take 350 ms", Members::All, 350),
    slow_fsyncs("syncs of the leader take 50 ms", Members::Leader, 50),
    slow_fsyncs("syncs of the leader take 100 ms", Members::Leader, 100),
    slow_fsyncs("syncs of the leader take 350 ms", Members::Leader, 350),
    row("the leader is paused for 5 s", Fault::PausedLeader { seconds: 5 }),
    Scenario {
        members: 4,
        ..row("partial partition: the leader of four reaches one of the others", Fault::LeaderReachesOne)
    },
    row("packets from the leader are lost", Fault::LostFromLeader),
    row("packets to the leader are lost", Fault::LostToLeader),
    row("one of three members is down", Fault::FollowerDown),
    Scenario {
        flags: &["--snapshot-count=100", "--snapshot-catchup-entries=100"],
        seconds: 20,
        ..row("a member with syncs of 100 ms gets a snapshot of 128 MiB", Fault::CatchUp { mib: 128, delay_ms: 100 })
    },
    Scenario {
        seconds: 20,
        ..row("10,000 of 200,000 leases expire at once", Fault::ExpiringLeases { all: 200_000, expiring: 10_000 })
    },
];

const fn row(name: &'static str, fault: Fault) -> Scenario {
    Scenario { name, members: 3, flags: &[], fault, seconds: 15 }
}

const fn slow_fsyncs(name: &'static str, of: Members, delay_ms: u64) -> Scenario {
    row(name, Fault::SlowFsyncs { of, delay_ms })
}
