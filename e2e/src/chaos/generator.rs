//! Chooses trials: the least tried pairs of condition and event, with a random deployment and workload.

use std::collections::BTreeMap;

use clap::ValueEnum;
use rand::rngs::StdRng;
use rand::seq::{IndexedRandom, SliceRandom};
use rand::{RngExt, SeedableRng};

use super::trial::{Condition, Event, Trial, Word};

pub type Pair = (Condition, Event);

/// The same seed gives the same sequence of trials.
pub struct Generator {
    random: StdRng,
    tries: BTreeMap<Pair, u32>,
}

impl Generator {
    pub fn new(seed: u64) -> Self {
        Self { random: StdRng::seed_from_u64(seed), tries: all_pairs().map(|pair| (pair, 0)).collect() }
    }

    /// The trial has one of the `wanted` words, unless they all conflict with its faults.
    pub fn trial(&mut self, wanted: &[Word]) -> Trial {
        let mut trial = self.faults();
        pairs(&trial).for_each(|pair| *self.tries.entry(pair).or_default() += 1);
        if !trial.has_any(wanted) {
            let possible: Vec<Word> = wanted.iter().copied().filter(|&word| trial.conflict(word).is_none()).collect();
            trial.0.extend(possible.choose(&mut self.random).copied());
        }
        if self.random.random_bool(0.2) {
            let event = Event::value_variants().choose(&mut self.random).copied().map(Word::from);
            trial.0.extend(event.filter(|&event| trial.conflict(event).is_none()));
        }
        let mut words: Vec<Word> = Word::all().collect();
        words.shuffle(&mut self.random);
        for word in words {
            let probability = match word {
                Word::Deployment(_) => 0.2,
                Word::Workload(_) => 0.3,
                Word::Condition(_) | Word::Event(_) => 0.0,
            };
            if self.random.random_bool(probability) && !trial.has(word) && trial.conflict(word).is_none() {
                trial.0.push(word);
            }
        }
        // Events keep their order.
        let position = |word: &Word| Word::all().position(|other| other == *word || matches!(other, Word::Event(_)));
        trial.0.sort_by_key(position);
        trial
    }

    /// Returns an event with one or two conditions.
    fn faults(&mut self) -> Trial {
        let mut pairs: Vec<Pair> = all_pairs().collect();
        pairs.shuffle(&mut self.random);
        pairs.sort_by_key(|pair| self.tries[pair]);
        let (condition, event) = pairs[0];
        let mut trial = Trial(vec![condition.into(), event.into()]);
        // A second condition can stop both servers, and so hide the effect of the first.
        if self.random.random_bool(0.7) {
            let mut others = pairs.iter().filter(|pair| pair.1 == event).map(|pair| Word::from(pair.0));
            trial.0.extend(others.find(|&other| trial.conflict(other).is_none()));
        }
        trial
    }
}

pub fn all_pairs() -> impl Iterator<Item = Pair> {
    let conditions = Condition::value_variants().iter();
    conditions.flat_map(|&condition| Event::value_variants().iter().map(move |&event| (condition, event)))
}

/// Returns the pairs that a trial covers. A second event doesn't count, because the first may have stopped the cluster.
pub fn pairs(trial: &Trial) -> impl Iterator<Item = Pair> {
    trial.conditions().filter_map(|condition| Some((condition, trial.events().next()?)))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn each_trial_covers_a_new_pair_until_all_are_covered() {
        let (mut generator, mut untried) = (Generator::new(1), all_pairs().collect::<BTreeSet<_>>());
        while !untried.is_empty() {
            let trial = generator.trial(&[]);
            assert_ne!(pairs(&trial).filter(|pair| untried.remove(pair)).count(), 0, "{trial}");
        }
    }

    #[test]
    fn every_trial_has_a_wanted_word() {
        let wanted = ["mixed", "etcd-leader", "unfinalized"].map(|name| name.parse::<Word>().unwrap());
        let mut generator = Generator::new(3);
        for trial in (0..200).map(|_| generator.trial(&wanted)) {
            assert!(trial.is_mixed() && trial.to_string().parse::<Trial>().is_ok(), "{trial}");
        }
    }

    #[test]
    fn trials_use_every_word_and_are_replayed_from_their_text() {
        let mut generator = Generator::new(2);
        let trials: Vec<Trial> = (0..200).map(|_| generator.trial(&[])).collect();
        trials.iter().for_each(|trial| assert_eq!(trial.to_string().parse().as_ref(), Ok(trial)));
        Word::all().for_each(|word| assert!(trials.iter().any(|trial| trial.has(word)), "{word}"));
    }
}
