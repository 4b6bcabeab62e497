//! Compares the users, roles and leases of Quorate members with those of etcd, while clients change them.
//!
//! etcd can't read them at a revision. So each read of etcd lies between two linearizable reads of Quorate, and an item
//! counts only if those two agree on it. It may still have changed and changed back, so a difference must persist for
//! [`ROUNDS`] such reads at random intervals.

use std::collections::BTreeSet;
use std::time::Duration;

use futures::future::join_all;
use quorate_client::Client;
use quorate_client::output::InventoryComparison;
use tokio::time::{Instant, sleep, timeout_at};

use super::gather::explain;
use super::inventory::{self, Etcd, Inventory, Item};

const ROUNDS: usize = 12;
/// For how many users, roles and leases each the details are read. Each takes one request to etcd.
const MAX_DETAILS: usize = 500;
/// How many differences are named per member.
const MAX_NAMED: usize = 10;
/// A longer `--command-timeout` replaces this.
const TIMEOUT: Duration = Duration::from_secs(30);

/// A Quorate member under comparison.
pub(super) struct Candidate {
    name: String,
    client: Client,
    progress: Progress,
    pub failure: Option<String>,
}

impl Candidate {
    pub(super) async fn read(name: String, mut client: Client) -> Self {
        let read = inventory::of_quorate(&mut client).await;
        let failure = read.as_ref().err().map(explain);
        Self { name, client, progress: Progress { own: read.unwrap_or_default(), ..Progress::default() }, failure }
    }

    fn is_undecided(&self) -> bool {
        self.failure.is_none() && self.progress.suspects.as_ref().is_none_or(|suspects| !suspects.is_empty())
    }

    async fn read_again(&mut self, etcd: &Inventory) {
        match inventory::of_quorate(&mut self.client).await {
            Ok(own) => self.progress.advance(etcd, own),
            Err(error) => self.failure = Some(explain(&error)),
        }
    }

    fn conclude(self, etcd: &Inventory, result: &mut InventoryComparison) {
        let Self { name, progress: Progress { own, suspects, changed }, failure, client: _ } = self;
        if let Some(reason) = failure {
            result.skipped.push(format!("the users, roles and leases of {name}: {reason}"));
            return;
        }
        if changed > 0 {
            result.skipped.push(format!("{changed} of the items on {name}, which changed meanwhile"));
        }
        let suspects = suspects.unwrap_or_default();
        for item in suspects.iter().take(MAX_NAMED) {
            let (ours, theirs) = (describe(&own, item), describe(etcd, item));
            result.differences.push(format!("{item} {ours} on {name}, but {theirs} on {}", result.etcd));
        }
        if suspects.len() > MAX_NAMED {
            result.differences.push(format!("{} more on {name}", suspects.len() - MAX_NAMED));
        } else if suspects.is_empty() {
            result.agreeing.push(name);
        }
    }
}

pub(super) async fn run(mut etcd: Etcd, mut candidates: Vec<Candidate>) -> Result<InventoryComparison, String> {
    let deadline = etcd.client.deadline().max(Instant::now() + TIMEOUT);
    let first = candidates.iter().find(|candidate| candidate.failure.is_none());
    let (mut detailed, skipped) = first.map(|first| sample(&first.progress.own, etcd.is_leader)).unwrap_or_default();
    let mut theirs = Inventory::new();
    for _ in 0..ROUNDS {
        let read = timeout_at(deadline, etcd.read(&detailed)).await.map_err(|_| "the comparison timed out")?;
        theirs = read.map_err(|error| format!("{}: {}", etcd.name, explain(&error)))?;
        let reads: Vec<_> =
            candidates.iter_mut().filter(|one| one.is_undecided()).map(|one| one.read_again(&theirs)).collect();
        join_all(reads).await;
        if !candidates.iter().any(Candidate::is_undecided) {
            break;
        }
        detailed.retain(|item| candidates.iter().flat_map(|one| &one.progress.suspects).any(|set| set.contains(item)));
        sleep(Duration::from_millis(rand::random_range(10..100))).await;
    }
    let mut result = InventoryComparison { etcd: etcd.name, skipped, ..Default::default() };
    candidates.into_iter().for_each(|candidate| candidate.conclude(&theirs, &mut result));
    Ok(result)
}

/// Chooses the items whose details are compared, and describes the rest. A hash map's order differs in each run.
fn sample(items: &Inventory, is_etcd_leader: bool) -> (Vec<Item>, Vec<String>) {
    let (mut chosen, mut skipped) = (Vec::new(), Vec::new());
    let mut choose = |details: &str, kind: &str, is_kind: fn(&Item) -> bool| {
        let all = items.keys().filter(|item| is_kind(item));
        chosen.extend(all.clone().take(MAX_DETAILS).cloned());
        let count = all.count();
        if count > MAX_DETAILS {
            skipped.push(format!("the {details} of {count} {kind}, except for a random sample of {MAX_DETAILS}"));
        }
    };
    choose("roles", "users", |item| matches!(item, Item::User(_)));
    choose("permissions", "roles", |item| matches!(item, Item::Role(_)));
    if is_etcd_leader {
        choose("TTLs", "leases", |item| matches!(item, Item::Lease(_)));
    } else if items.keys().any(|item| matches!(item, Item::Lease(_))) {
        skipped.push("the TTLs of leases, because etcd reports its own only as the leader".to_owned());
    }
    (chosen, skipped)
}

fn describe<'a>(items: &'a Inventory, item: &Item) -> &'a str {
    items.get(item).map_or("is missing", |details| details.as_deref().unwrap_or("exists"))
}

#[derive(Default)]
struct Progress {
    /// The latest read of the Quorate member.
    own: Inventory,
    /// The items that differed in every round. `None` before the first.
    suspects: Option<BTreeSet<Item>>,
    /// How many items were dropped because they changed.
    changed: usize,
}

impl Progress {
    /// `etcd` was read after `self.own`, and before `own`.
    fn advance(&mut self, etcd: &Inventory, own: Inventory) {
        let differs = |item: &Item| match (own.get(item), etcd.get(item)) {
            (Some(_), Some(None)) => false,
            (ours, theirs) => ours != theirs,
        };
        let mut suspects: BTreeSet<Item> = match &self.suspects {
            Some(suspects) => suspects.iter().filter(|item| differs(item)).cloned().collect(),
            None => own.keys().chain(etcd.keys()).filter(|item| differs(item)).cloned().collect(),
        };
        let count = suspects.len();
        suspects.retain(|item| self.own.get(item) == own.get(item));
        self.changed += count - suspects.len();
        (self.own, self.suspects) = (own, Some(suspects));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn leases(ids: impl IntoIterator<Item = i64>, details: Option<&str>) -> Inventory {
        ids.into_iter().map(|id| (Item::Lease(id), details.map(str::to_owned))).collect()
    }

    #[test]
    fn only_lasting_differences_remain() {
        // 2 and 3 differ. 4 is revoked, 5 is granted, and 6 lives only while etcd is read.
        let mut progress = Progress { own: leases([1, 2, 4], Some("a")), ..Progress::default() };
        progress.advance(&leases([1, 3, 4, 6], None), leases([1, 2, 5], Some("a")));
        progress.advance(&leases([1, 3, 5, 7], None), leases([1, 2, 5], Some("a")));
        assert_eq!(progress.suspects, Some(BTreeSet::from([Item::Lease(2), Item::Lease(3)])));
        assert_eq!(progress.changed, 2);
    }

    #[test]
    fn details_differ_only_if_they_were_read() {
        for (details, expected) in [(None, 0), (Some("a"), 0), (Some("b"), 1)] {
            let mut progress = Progress { own: leases([1], Some("a")), ..Progress::default() };
            progress.advance(&leases([1], details), leases([1], Some("a")));
            assert_eq!(progress.suspects.unwrap().len(), expected);
        }
    }

    #[test]
    fn sample_of_many_leases_is_bounded_and_reported() {
        for (is_etcd_leader, expected) in [(true, MAX_DETAILS), (false, 0)] {
            let (chosen, skipped) = sample(&leases(0..100_000, None), is_etcd_leader);
            assert_eq!((chosen.len(), skipped.len()), (expected, 1));
        }
    }
}
