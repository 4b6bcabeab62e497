//! Replays the transcripts in `server/raft/testdata/`, under the same checks as the seeds. After each command, the
//! nodes run until they are idle. The indented lines are what they do, and `make fix` regenerates them.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::fmt::Write as _;
use std::path::Path;
use std::rc::Rc;

use quorate_raft::message::Message;
use quorate_wal::EntryKind;

use crate::change::Change;
use crate::cluster::{Cluster, Options};
use crate::node::Input;

const NODES: u64 = 5;
/// More than any command takes.
const ROUNDS: usize = 50;

struct Scenario {
    cluster: Cluster<'static>,
    /// The commands that are in effect until `heal`.
    faults: BTreeSet<String>,
}

impl Scenario {
    fn new(words: &[&str], output: Rc<RefCell<String>>) -> Self {
        let ["voters", voters, flags @ ..] = words else { panic!("a transcript starts with `voters N`") };
        let options = Options {
            voters: voters.parse().unwrap(),
            pre_vote: flags.contains(&"pre-vote"),
            has_large_entries: flags.contains(&"large-entries"),
            saves_commit: false,
        };
        let mut cluster = Cluster::new(options, &[None; NODES as usize]);
        cluster.history.trace = Some(Box::new(move |line| writeln!(output.borrow_mut(), "  {line}").unwrap()));
        Self { cluster, faults: BTreeSet::new() }
    }

    fn run(&mut self, words: &[&str]) {
        let (cluster, number) = (&mut self.cluster, |word: &str| word.parse::<u64>().unwrap());
        let change = |change: Change, id| Input::Propose(EntryKind::ConfChange, change.encode(number(id)));
        match *words {
            [id, "ticks", count] => {
                (0..number(count)).for_each(|_| cluster.give(number(id), Input::Tick { random: 0 }))
            }
            [id, "writes"] => cluster.give(number(id), Input::Propose(EntryKind::Normal, "xy".into())),
            [id, "reads"] => {
                let context = cluster.history.start_read();
                cluster.give(number(id), Input::Read(context));
            }
            [id, "adds", "learner", other] => cluster.give(number(id), change(Change::AddLearner, other)),
            [id, "promotes", other] => cluster.give(number(id), change(Change::Promote, other)),
            [id, "removes", other] => cluster.give(number(id), change(Change::Remove, other)),
            [id, "transfers", "to", other] => cluster.give(number(id), Input::Transfer(number(other))),
            [id, "purges"] => cluster.give(number(id), Input::Purge),
            [id, "crashes"] => cluster.crash(number(id)),
            ["isolate", _] | ["stall", "disk" | "apply", _] | ["lose", "entry", _] => {
                self.faults.insert(words.join(" "));
            }
            ["heal"] => self.faults.clear(),
            _ => panic!("unknown command: {words:?}"),
        }
        (0..ROUNDS).flat_map(|_| 1..=NODES).for_each(|id| self.run_node(id));
    }

    fn run_node(&mut self, id: u64) {
        if !self.has("stall disk", id) {
            self.cluster.machine(id).node.sync(usize::MAX);
        }
        if !self.has("stall apply", id) {
            self.cluster.give(id, Input::Apply(u64::MAX));
        }
        for message in self.cluster.run(id) {
            if !self.is_lost(&message) {
                self.cluster.give(message.to, Input::Step(message));
            }
        }
    }

    fn is_lost(&self, Message { from, to, entries, .. }: &Message) -> bool {
        self.has("isolate", *from)
            || self.has("isolate", *to)
            || entries.iter().any(|entry| self.has("lose entry", entry.index()))
    }

    fn has(&self, fault: &str, number: u64) -> bool {
        self.faults.contains(&format!("{fault} {number}"))
    }
}

/// Returns the transcript with regenerated output. A command that ends in `quietly` has none.
fn replay(transcript: &str) -> String {
    let (mut text, output, mut scenario) = (String::new(), Rc::<RefCell<String>>::default(), None::<Scenario>);
    for line in transcript.lines().filter(|line| !line.starts_with(' ')) {
        let words: Vec<_> = line.trim_end_matches(" quietly").split_whitespace().collect();
        match &mut scenario {
            _ if line.is_empty() || line.starts_with('#') => {}
            Some(scenario) => scenario.run(&words),
            None => scenario = Some(Scenario::new(&words, output.clone())),
        }
        let output = output.take();
        text.extend([line, "\n", if line.ends_with(" quietly") { "" } else { &output }]);
    }
    text
}

#[test]
fn transcripts_show_current_rules() {
    for file in Path::new(env!("CARGO_MANIFEST_DIR")).join("../../server/raft/testdata").read_dir().unwrap() {
        let file = file.unwrap().path();
        let transcript = std::fs::read_to_string(&file).unwrap();
        let now = replay(&transcript);
        if std::env::var_os("QUORATE_WRITE_TRANSCRIPTS").is_some() {
            std::fs::write(&file, now).unwrap();
        } else {
            assert!(now == transcript, "{} is outdated. `make fix` writes this:\n{now}", file.display());
        }
    }
}
