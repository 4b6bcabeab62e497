//! What a trial consists of. It is written as words, such as `tls bursts dns-down kill-leader`.

use std::fmt;
use std::str::FromStr;

use clap::ValueEnum;
use clap::builder::PossibleValue;

/// Without any word, three native members with default flags serve steady writes, reads and watches.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Trial(pub(super) Vec<Word>);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Word {
    Deployment(Deployment),
    Workload(Workload),
    Condition(Condition),
    Event(Event),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Deployment {
    /// One voter.
    OneMember,
    /// Five voters.
    FiveMembers,
    /// One more member is a learner.
    Learner,
    /// etcd bootstraps the cluster, and stays on the last voter.
    Mixed,
    /// etcd bootstraps the cluster, and stays on the leader.
    EtcdLeader,
    /// etcd bootstraps the cluster, and all members are swapped.
    Unfinalized,
    /// Peer URLs have host names.
    HostNames,
    /// TLS for clients, and mTLS for peers.
    Tls,
    /// Clients log in with a password.
    Auth,
    /// The WAL has its own volume, which never hangs or fills up.
    WalVolume,
    /// Peer URLs lead to a TCP proxy.
    Proxy,
    /// Peer URLs lead to a port that NAT forwards.
    ForwardedPort,
    /// Half the default heartbeat interval and election timeout.
    ShortTimeouts,
    /// Five times the default heartbeat interval and election timeout.
    LongTimeouts,
    /// GOMAXPROCS=1.
    OneThread,
    /// GOMAXPROCS=8.
    EightThreads,
    /// A snapshot every 50 entries, which keeps 10 of them.
    FrequentSnapshots,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Workload {
    /// No requests before the first event.
    Idle,
    /// 100 concurrent puts every 2 s.
    Bursts,
    /// A put of 800 kB every 2 s.
    LargeValues,
    /// A page of 500 keys every second, out of 20 MB.
    Lists,
    /// Leases that are renewed, and leases that expire.
    Leases,
    /// Sessions that compete for locks.
    Locks,
    /// Writes and reads through the JSON gateway.
    Gateway,
    /// Watches that the client doesn't read.
    StuckWatchers,
    /// A load balancer's TCP health checks.
    TcpChecks,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, ValueEnum)]
pub enum Condition {
    /// DNS doesn't respond.
    DnsDown,
    /// A lookup takes 1.2 s.
    DnsSlow,
    /// A member that restarts gets a new address, and DNS keeps the old one.
    DnsStale,
    /// All fsyncs take 1.1 s.
    SlowDisks,
    /// The leader's data volume accepts no writes.
    HungLeaderDisk,
    /// The last voter's data volume accepts no writes.
    HungFollowerDisk,
    /// All data volumes have 150 MiB free.
    NearlyFullDisks,
    /// The page cache is empty, and a disk does 300 reads per second.
    ColdPageCache,
    /// A member sends 10 Mbit/s to its peers.
    LowBandwidth,
    /// A firewall drops peer connections that are idle for 6 s.
    IdleDrops,
    /// The peer certificates have expired.
    ExpiredCertificates,
    /// A member gets 15 ms of CPU time in 100 ms.
    CpuThrottling,
    /// `GOMEMLIMIT` is 64 MiB.
    SmallMemoryBudget,
}

/// "The leader" is m0, which leads when the conditions begin, and "a follower" is m1. So both servers lose the same
/// machines.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, ValueEnum)]
pub enum Event {
    /// The leader gets SIGKILL, and starts again later.
    KillLeader,
    /// The leader gets SIGTERM, and starts again later.
    StopLeader,
    /// The leader gets SIGSTOP, and SIGCONT later.
    PauseLeader,
    /// All packets between the leader and its peers are lost.
    IsolateLeader,
    /// Packets from the leader to a follower are lost.
    PartialPartition,
    /// Data to and from the leader arrives 3 s late.
    LateDelivery,
    /// Another program fills the leader's data volume, and frees it later.
    FillDisk,
    /// A follower restarts, with a new address if it has a host name.
    RestartFollower,
    /// All members get SIGKILL, and start again at once.
    RestartAll,
    /// A follower is down until it needs a snapshot.
    SendSnapshot,
    /// A follower restarts without its WAL, and is replaced later.
    LoseWal,
    /// `etcdctl move-leader`.
    TransferLeadership,
    /// A learner joins, and is promoted.
    AddMember,
    /// The leader is removed, and joins as a new member.
    ReplaceLeader,
    /// The last etcd member of a mixed cluster is swapped.
    Swap,
    /// `etcdctl compact`.
    Compact,
    /// `etcdctl defrag`.
    Defragment,
    /// `etcdctl snapshot save`.
    SaveSnapshot,
    /// One key's history exceeds the quota. Then `compact`, `defrag` and `alarm disarm`.
    ExceedQuota,
}

impl Trial {
    /// Returns whether the trial has this word, or another one that needs it.
    pub(super) fn has(&self, word: impl Into<Word>) -> bool {
        let word = word.into();
        self.0.iter().any(|own| *own == word || own.needs() == Some(word))
    }

    pub(super) fn has_any(&self, words: &[Word]) -> bool {
        words.iter().any(|&word| self.has(word))
    }

    pub(super) fn conditions(&self) -> impl Iterator<Item = Condition> {
        self.0.iter().filter_map(|word| if let Word::Condition(condition) = word { Some(*condition) } else { None })
    }

    pub(super) fn events(&self) -> impl Iterator<Item = Event> {
        self.0.iter().filter_map(|word| if let Word::Event(event) = word { Some(*event) } else { None })
    }

    pub(super) fn voters(&self) -> usize {
        let sizes = [(Deployment::OneMember, 1), (Deployment::FiveMembers, 5)];
        sizes.into_iter().find(|(word, _)| self.has(*word)).map_or(3, |(_, size)| size)
    }

    pub(super) fn machines(&self) -> usize {
        self.voters() + usize::from(self.has(Deployment::Learner)) + usize::from(self.has(Event::AddMember))
    }

    pub(super) fn is_mixed(&self) -> bool {
        self.etcd_voter().is_some() || self.has(Deployment::Unfinalized)
    }

    /// Returns the voter of a mixed cluster that runs etcd on both sides.
    pub(super) fn etcd_voter(&self) -> Option<usize> {
        let voters = [(Deployment::EtcdLeader, 0), (Deployment::Mixed, self.voters() - 1)];
        voters.into_iter().find(|(word, _)| self.has(*word)).map(|(_, at)| at)
    }

    /// Returns a word of the trial that can't be combined with `word`.
    pub(super) fn conflict(&self, word: Word) -> Option<Word> {
        let with_needs = |word: Word| [Some(word), word.needs()].into_iter().flatten();
        let conflicts = |a: Word, b: Word| a != b && (a.excludes(b) || b.excludes(a));
        self.0
            .iter()
            .copied()
            .find(|&own| own == word || with_needs(own).any(|a| with_needs(word).any(|b| conflicts(a, b))))
    }

    /// Returns all words with their meanings.
    pub fn help() -> String {
        let lines = Word::all().map(|word| {
            let meaning = word.value().and_then(|value| value.get_help().map(ToString::to_string));
            format!("  {word:22}{}\n", meaning.unwrap_or_default())
        });
        format!("The words of a trial:\n{}", lines.collect::<String>())
    }
}

impl Word {
    pub(super) fn all() -> impl Iterator<Item = Word> {
        fn words<T: ValueEnum + Into<Word> + 'static>() -> impl Iterator<Item = Word> {
            T::value_variants().iter().cloned().map(Into::into)
        }
        words::<Deployment>().chain(words::<Workload>()).chain(words::<Condition>()).chain(words::<Event>())
    }

    pub(super) fn needs(self) -> Option<Word> {
        use Condition::*;
        Some(match self {
            Word::Condition(DnsDown | DnsSlow | DnsStale) => Deployment::HostNames.into(),
            Word::Condition(ColdPageCache) => Workload::Lists.into(),
            Word::Condition(ExpiredCertificates) => Deployment::Tls.into(),
            Word::Event(Event::LateDelivery) => Deployment::Proxy.into(),
            Word::Event(Event::SendSnapshot) => Deployment::FrequentSnapshots.into(),
            Word::Event(Event::Swap) => Deployment::Mixed.into(),
            _ => return None,
        })
    }

    fn excludes(self, other: Word) -> bool {
        let has_same_subject = self.subject().is_some() && self.subject() == other.subject();
        has_same_subject || self == Deployment::OneMember.into() && other.needs_peers()
    }

    /// A trial has at most one word for each subject.
    fn subject(self) -> Option<&'static str> {
        use Condition::*;
        use Deployment::*;
        use Event::*;
        Some(match self {
            Word::Deployment(OneMember | FiveMembers) => "size",
            Word::Deployment(Mixed | EtcdLeader | Unfinalized) => "engine",
            Word::Deployment(Proxy | ForwardedPort) => "peer port",
            Word::Deployment(ShortTimeouts | LongTimeouts) => "timing",
            Word::Deployment(OneThread | EightThreads) => "threads",
            Word::Condition(DnsDown | DnsSlow | DnsStale) => "DNS",
            Word::Condition(SlowDisks | HungLeaderDisk | HungFollowerDisk | NearlyFullDisks) => "disk",
            Word::Event(LoseWal | AddMember | ReplaceLeader) => "membership",
            _ => return None,
        })
    }

    fn needs_peers(self) -> bool {
        use Event::*;
        match self {
            Word::Deployment(deployment) => matches!(deployment, Deployment::Mixed | Deployment::EtcdLeader),
            Word::Workload(_) => false,
            Word::Condition(condition) => condition == Condition::HungFollowerDisk,
            Word::Event(event) => {
                !matches!(event, RestartAll | AddMember | Compact | Defragment | SaveSnapshot | ExceedQuota)
            }
        }
    }

    fn value(self) -> Option<PossibleValue> {
        match self {
            Word::Deployment(word) => word.to_possible_value(),
            Word::Workload(word) => word.to_possible_value(),
            Word::Condition(word) => word.to_possible_value(),
            Word::Event(word) => word.to_possible_value(),
        }
    }
}

macro_rules! word_from {
    ($($kind:ident),*) => {$(
        impl From<$kind> for Word {
            fn from(word: $kind) -> Word {
                Word::$kind(word)
            }
        }
    )*};
}
word_from!(Deployment, Workload, Condition, Event);

impl fmt::Display for Word {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.value().unwrap_or_default().get_name())
    }
}

impl fmt::Display for Trial {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0.iter().map(Word::to_string).collect::<Vec<_>>().join(" "))
    }
}

impl FromStr for Word {
    type Err = String;

    fn from_str(name: &str) -> Result<Self, String> {
        let word = Word::all().find(|word| word.to_string() == name);
        word.ok_or_else(|| format!("{name:?} isn't a word of a trial; --help lists them"))
    }
}

impl FromStr for Trial {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let mut trial = Trial::default();
        for name in text.replace(',', " ").split_whitespace() {
            let word: Word = name.parse()?;
            if let Some(other) = trial.conflict(word) {
                return Err(format!("{word} can't be combined with {other}; remove one of them"));
            }
            trial.0.push(word);
        }
        Ok(trial)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unknown_and_conflicting_words_are_rejected() {
        for text in ["dns", "tls tls", "dns-down dns-slow", "one-member kill-leader", "forwarded-port late-delivery"] {
            assert!(text.parse::<Trial>().is_err(), "{text}");
        }
        assert!("proxy, late-delivery".parse::<Trial>().is_ok());
    }
}
