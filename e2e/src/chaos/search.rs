//! Runs new trials until a deadline. A difference becomes a finding if it repeats, and its trial is then reduced.

use std::collections::BTreeSet;
use std::num::NonZero;
use std::time::{Duration, Instant};

use parking_lot::Mutex;

use super::compare::{Differences, Symptom};
use super::generator::{self, Generator, Pair};
use super::side_by_side::SideBySide;
use super::trial::{Trial, Word};
use crate::Error;

/// How often a difference must show again.
const REPEATS: usize = 4;
/// After this many failures of the harness, the host is unlikely to support it.
const MAX_ERRORS: usize = 5;

#[derive(clap::Args)]
#[group(conflicts_with = "trial")]
pub struct Options {
    /// How long new trials begin.
    #[arg(long, default_value = "60")]
    minutes: NonZero<u32>,
    /// Chooses the sequence of trials [default: random].
    #[arg(long)]
    seed: Option<u64>,
    /// How many trials run at once [default: three for each CPU, at most 8].
    #[arg(long)]
    jobs: Option<NonZero<usize>>,
    /// Puts at least one of these words into each new trial.
    #[arg(long, value_name = "WORDS", value_delimiter = ',')]
    with: Vec<Word>,
    /// Leaves these words out of all trials.
    #[arg(long, value_name = "WORDS", value_delimiter = ',')]
    without: Vec<Word>,
    /// Reports each difference, without repeating or reducing its trial.
    #[arg(long)]
    no_repeat: bool,
}

impl Options {
    /// Returns an error if `--without` removes a word of `--with`.
    pub fn validate(&self) -> Result<(), Error> {
        let Some(word) = self.with.iter().find(|&&word| !self.allows(word)) else { return Ok(()) };
        Err(Error::Unexpected { what: format!("--with {word}"), detail: "--without excludes it".into() })
    }

    fn allows(&self, word: Word) -> bool {
        self.without.iter().all(|&out| word != out && word.needs() != Some(out))
    }
}

pub struct Search<'a> {
    sides: &'a SideBySide,
    started: Instant,
    options: Options,
    state: Mutex<State>,
}

struct State {
    generator: Generator,
    covered: BTreeSet<Pair>,
    trials: usize,
    errors: usize,
    /// Differences that wait to be repeated.
    suspects: Vec<Finding>,
    /// The symptoms that are being repeated or reduced. Their findings may explain waiting suspects.
    examined: BTreeSet<Symptom>,
    findings: Vec<Finding>,
}

struct Finding {
    trial: Trial,
    differences: Differences,
    /// How many runs have shown them.
    runs: usize,
}

impl<'a> Search<'a> {
    pub fn new(sides: &'a SideBySide, options: Options) -> Self {
        let seed = options.seed.unwrap_or_else(rand::random);
        println!("seed {seed}");
        Self { sides, started: Instant::now(), options, state: Mutex::new(State::new(seed)) }
    }

    /// Prints the results. Returns the numbers of findings and of harness failures.
    pub fn run(self) -> (usize, usize) {
        let cpus = std::thread::available_parallelism().map_or(1, NonZero::get);
        let jobs = self.options.jobs.map_or(8.min(3 * cpus), NonZero::get);
        std::thread::scope(|scope| (0..jobs).for_each(|_| drop(scope.spawn(|| self.work()))));
        let State { covered, trials, errors, findings, .. } = &*self.state.lock();
        findings.iter().for_each(|finding| println!("\n{}", self.describe(finding)));
        let pairs = format!("{} of {} pairs of condition and event", covered.len(), generator::all_pairs().count());
        println!("\n{trials} trials, {pairs}, {} findings, {errors} failures of the harness", findings.len());
        (findings.len(), *errors)
    }

    fn work(&self) {
        while !*self.sides.interrupted.borrow() && self.state.lock().errors < MAX_ERRORS {
            let suspect = self.state.lock().take_suspect();
            match suspect {
                Some((symptom, suspect)) => {
                    self.examine(symptom, suspect);
                    self.state.lock().examined.remove(&symptom);
                }
                None if self.has_time() => self.explore(),
                None => return,
            }
        }
    }

    fn explore(&self) {
        let mut trial = self.state.lock().generator.trial(&self.options.with);
        trial.0.retain(|&word| self.options.allows(word));
        if !self.options.with.is_empty() && !trial.has_any(&self.options.with) {
            return;
        }
        let Some(differences) = self.differences(&trial) else { return };
        self.log(&format!("{trial}: {}", differences.values().next().map_or("ok", String::as_str)));
        let mut state = self.state.lock();
        state.trials += 1;
        state.covered.extend(generator::pairs(&trial));
        state.suspects.push(Finding { trial, differences, runs: 1 });
    }

    /// Repeats the trial once, or reduces it after the last repeat.
    fn examine(&self, symptom: Symptom, mut finding: Finding) {
        if self.options.no_repeat {
            return self.state.lock().findings.push(finding);
        }
        // A violated guarantee is never noise.
        if symptom != Symptom::Violation && finding.runs <= REPEATS {
            finding.keep_repeated(self.differences(&finding.trial).unwrap_or_default());
            if !finding.differences.contains_key(&symptom) {
                self.log(&format!("{}: did not repeat in run {}", finding.trial, finding.runs));
            }
            return self.state.lock().suspects.insert(0, finding);
        }
        let mut last_run = finding.trial.clone();
        finding.trial = reduce(finding.trial.clone(), symptom, |smaller| {
            let differences = self.has_time().then(|| self.differences(smaller)).flatten();
            let Some(repeated) = differences.filter(|differences| differences.contains_key(&symptom)) else {
                return false;
            };
            finding.keep_repeated(repeated);
            last_run = smaller.clone();
            true
        });
        // Implied words are removed without a run. If the target exists, it has logs of the same trial.
        let _ = std::fs::rename(self.sides.logs(&last_run), self.sides.logs(&finding.trial));
        self.log(&self.describe(&finding));
        self.state.lock().findings.push(finding);
    }

    /// Returns `None` if the harness failed.
    fn differences(&self, trial: &Trial) -> Option<Differences> {
        let result = self.sides.run(trial);
        let mut state = self.state.lock();
        match result {
            Ok((_, differences)) => {
                if let Some(violation) = differences.get(&Symptom::Violation) {
                    let differences = [(Symptom::Violation, violation.clone())].into();
                    state.suspects.push(Finding { trial: trial.clone(), differences, runs: 1 });
                }
                Some(differences)
            }
            Err(error) => {
                self.log(&format!("{trial}: {}", error.with_causes()));
                state.errors += 1;
                None
            }
        }
    }

    fn describe(&self, Finding { trial, differences, .. }: &Finding) -> String {
        let lines: String = differences.values().map(|figures| format!("  {figures}\n")).collect();
        let replay = format!("make chaos ARGS=\"--server '{}' --trial '{trial}'\"", self.sides.server.display());
        format!("FINDING: {trial}\n{lines}  logs: {}\n  replay: {replay}", self.sides.logs(trial).display())
    }

    fn has_time(&self) -> bool {
        self.started.elapsed() < Duration::from_mins(self.options.minutes.get().into())
            && !*self.sides.interrupted.borrow()
    }

    fn log(&self, line: &str) {
        let seconds = self.started.elapsed().as_secs();
        println!("{:3}:{:02} {line}", seconds / 60, seconds % 60);
    }
}

impl State {
    fn new(seed: u64) -> Self {
        let (covered, trials, errors, suspects, examined, findings) = Default::default();
        Self { generator: Generator::new(seed), covered, trials, errors, suspects, examined, findings }
    }

    /// Returns a suspect with its most severe symptom that no finding explains.
    fn take_suspect(&mut self) -> Option<(Symptom, Finding)> {
        self.suspects.retain_mut(|Finding { trial, differences, .. }| {
            differences.retain(|symptom, _| !self.findings.iter().any(|finding| finding.explains(trial, symptom)));
            !differences.is_empty()
        });
        let symptoms = self.suspects.iter().filter_map(|suspect| suspect.differences.keys().next().copied());
        let (at, symptom) = symptoms.enumerate().find(|(_, symptom)| !self.examined.contains(symptom))?;
        self.examined.insert(symptom);
        Some((symptom, self.suspects.remove(at)))
    }
}

impl Finding {
    fn explains(&self, trial: &Trial, symptom: &Symptom) -> bool {
        self.differences.contains_key(symptom) && self.trial.0.iter().all(|&word| trial.has(word))
    }

    fn keep_repeated(&mut self, mut again: Differences) {
        again.retain(|symptom, _| self.differences.contains_key(symptom));
        (self.differences, self.runs) = (again, self.runs + 1);
    }
}

/// Removes the words without which the trial still shows the symptom. Most don't matter, so it tries many at once.
fn reduce(mut trial: Trial, symptom: Symptom, mut shows: impl FnMut(&Trial) -> bool) -> Trial {
    // What a word needs may matter although the word doesn't.
    let needed: Vec<Word> =
        trial.0.iter().filter_map(|word| word.needs()).filter(|word| !trial.0.contains(word)).collect();
    trial.0.splice(0..0, needed);
    let removable = trial.0.iter().copied().filter(|&word| symptom.event().map(Word::from) != Some(word));
    let (faults, others): (Vec<_>, Vec<_>) =
        removable.partition(|word| matches!(word, Word::Condition(_) | Word::Event(_)));
    // Faults are tried first, because trials without them are shorter.
    let mut groups: Vec<Vec<Word>> = [others].into_iter().chain(faults.into_iter().map(|word| vec![word])).collect();
    while let Some(mut group) = groups.pop() {
        let smaller = Trial(trial.0.iter().copied().filter(|word| !group.contains(word)).collect());
        if group.iter().all(|&word| smaller.has(word)) || shows(&smaller) {
            trial = smaller;
        } else if group.len() > 1 {
            let half = group.split_off(group.len() / 2);
            groups.extend([group, half]);
        }
    }
    trial
}

#[cfg(test)]
mod tests {
    use super::*;

    fn finding(words: &str) -> Finding {
        Finding { trial: words.parse().unwrap(), differences: [(Symptom::Violation, String::new())].into(), runs: 1 }
    }

    #[test]
    fn trial_is_reduced_to_the_words_that_matter() {
        let trial = finding("learner auth bursts tcp-checks dns-down expired-certificates kill-leader compact").trial;
        for cause in ["dns-down kill-leader", "tls tcp-checks", ""].map(finding) {
            let shows = |smaller: &Trial| cause.explains(smaller, &Symptom::Violation);
            assert_eq!(reduce(trial.clone(), Symptom::Violation, shows), cause.trial);
        }
    }

    #[test]
    fn suspect_is_skipped_only_if_it_has_all_words_of_a_finding() {
        let mut state = State::new(0);
        state.findings.push(finding("dns-down kill-leader"));
        state.suspects = vec![finding("tls dns-down kill-leader"), finding("dns-slow kill-leader")];
        assert_eq!(state.take_suspect().unwrap().1.trial.to_string(), "dns-slow kill-leader");
        assert!(state.suspects.is_empty());
    }
}
