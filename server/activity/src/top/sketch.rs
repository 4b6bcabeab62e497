//! Streaming algorithms that find heavy hitters in bounded memory.

use std::borrow::Borrow;
use std::collections::HashMap;
use std::hash::Hash;

const CAPACITY: usize = 1024;

/// A weighted Misra-Gries sketch with a value per key. When it is full, it evicts the lighter half of its keys, so
/// updates take amortised constant time.
///
/// A value has missed updates of at most `floor` in weight. Raising `floor` by one uses up a unit of weight in half of
/// the entries, so `floor` never exceeds `2 / CAPACITY` of the total weight. Every heavier key is in the sketch.
pub(super) struct Sketch<K, V> {
    /// Each value has an upper bound of its key's weight.
    entries: HashMap<K, (u64, V)>,
    /// Upper bound of the weight of any absent key.
    floor: u64,
}

impl<K: Hash + Eq, V: Default> Sketch<K, V> {
    pub fn new() -> Self {
        Self { entries: HashMap::new(), floor: 0 }
    }

    pub fn update<Q>(&mut self, key: &Q, weight: u64, update: impl FnOnce(&mut V))
    where
        K: Borrow<Q>,
        Q: ToOwned<Owned = K> + Hash + Eq + ?Sized,
    {
        let (bound, value) = match self.entries.get_mut(key) {
            Some(entry) => entry,
            None => self.insert(key.to_owned()),
        };
        *bound += weight;
        update(value);
    }

    fn insert(&mut self, key: K) -> &mut (u64, V) {
        if self.entries.len() == CAPACITY {
            let mut bounds: Vec<u64> = self.entries.values().map(|(bound, _)| *bound).collect();
            self.floor = *bounds.select_nth_unstable(CAPACITY / 2).1;
            self.entries.retain(|_, (bound, _)| *bound > self.floor);
        }
        self.entries.entry(key).or_insert((self.floor, V::default()))
    }

    pub fn into_entries(self) -> impl Iterator<Item = (K, V)> {
        self.entries.into_iter().map(|(key, (_, value))| (key, value))
    }
}

/// A weighted Boyer-Moore majority vote. Without a second pass it can miss a majority, but never reports a false one.
#[derive(Default)]
pub(super) struct Majority<T> {
    candidate: T,
    lead: u64,
    /// The candidate's weight since it took the lead.
    weight: u64,
}

impl<T: Clone + PartialEq> Majority<T> {
    pub fn vote(&mut self, item: &T, weight: u64) {
        if *item == self.candidate {
            self.lead += weight;
            self.weight += weight;
        } else if weight <= self.lead {
            self.lead -= weight;
        } else {
            *self = Self { candidate: item.clone(), lead: weight - self.lead, weight };
        }
    }

    pub fn winner(self, total_weight: u64) -> Option<T> {
        (self.weight > total_weight / 2).then_some(self.candidate)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use rand::rngs::StdRng;
    use rand::{RngExt, SeedableRng};

    use super::*;

    #[test]
    fn sketch_stays_within_its_capacity_and_error_bound() {
        let mut random = StdRng::seed_from_u64(1);
        let (mut sketch, mut exact) = (Sketch::<u32, u64>::new(), HashMap::<u32, u64>::new());
        for step in 0..200_000_u32 {
            // The distribution is skewed and shifts, so new heavy keys must displace old ones.
            let bits = random.random_range(0..20_u32);
            let key = step / 50_000 * 1000 + random.random_range(0..1_u32 << bits);
            let weight = random.random_range(0..100_u64);
            sketch.update(&key, weight, |sum| *sum += weight);
            *exact.entry(key).or_default() += weight;
            assert!(sketch.entries.len() <= CAPACITY);
        }
        let floor = sketch.floor;
        assert!((1..=exact.values().sum::<u64>() * 2 / CAPACITY as u64).contains(&floor));
        let sums: HashMap<u32, u64> = sketch.into_entries().collect();
        for (key, weight) in exact {
            let sum = sums.get(&key).copied().unwrap_or_default();
            assert!((sum..=sum + floor).contains(&weight), "{key} has {sum} instead of {weight}");
        }
    }

    proptest! {
        #[test]
        fn vote_finds_three_quarters_and_never_a_minority(votes in prop::collection::vec((0..3_usize, 0..9_u64), 0..9)) {
            let (mut majority, mut weights) = (Majority::<usize>::default(), [0_u64; 3]);
            for (item, weight) in votes {
                majority.vote(&item, weight);
                weights[item] += weight;
            }
            let total: u64 = weights.iter().sum();
            match majority.winner(total) {
                Some(item) => prop_assert!(weights[item] * 2 > total),
                None => prop_assert!(weights.iter().all(|weight| weight * 4 <= total * 3)),
            }
        }
    }
}
