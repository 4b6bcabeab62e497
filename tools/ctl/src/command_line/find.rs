//! Resolves subcommands and flags as cobra does.

use std::{
    ffi::{OsStr, OsString},
    os::unix::ffi::OsStrExt,
};

use clap::{Arg, ArgAction, Command};

/// Maximum Levenshtein distance for a "Did you mean this?" suggestion.
const EDIT_DISTANCE_MAX: usize = 2;

/// Our own commands that would make an abbreviation of one of etcd's ambiguous, such as `au` for `auth`.
const NEVER_ABBREVIATED: [&str; 5] = ["audit", "du", "leader-priority", "takeover", "top"];

/// Resolves the subcommand path, outermost first, and removes its names from `words`.
pub(super) fn commands<'a>(root: &'a Command, words: &mut Vec<OsString>) -> Vec<&'a Command> {
    let mut path = Vec::new();
    let mut command = root;
    while let Some((at, next)) =
        first_positional(command, words).and_then(|at| Some((at, subcommand(command, &words[at])?)))
    {
        words.remove(at);
        path.push(next);
        command = next;
    }
    path
}

/// Returns the length of the subcommand path in `words`.
pub fn depth(root: &Command, words: &[OsString]) -> usize {
    commands(root, &mut words.to_vec()).len()
}

/// Returns the position of the first word that is neither a flag nor a flag's value. An unknown flag is assumed to have
/// a value.
pub(super) fn first_positional(command: &Command, words: &[OsString]) -> Option<usize> {
    let mut at = 0;
    while let Some(word) = words.get(at) {
        let has_value = match word.as_bytes() {
            b"--" => return None,
            [b'-', b'-', name @ ..] if !name.contains(&b'=') => !long(command, name).is_some_and(is_bool),
            [b'-', letter] => !short(command, *letter).is_some_and(is_bool),
            [] | [b'-', ..] => false,
            _ => return Some(at),
        };
        at += if has_value { 2 } else { 1 };
    }
    None
}

/// Finds a subcommand by its name, or by a prefix that no other subcommand has.
fn subcommand<'a>(command: &'a Command, name: &OsStr) -> Option<&'a Command> {
    command.find_subcommand(name).or_else(|| {
        let name = name.to_str()?;
        let is_candidate = |full: &str| full.starts_with(name) && !NEVER_ABBREVIATED.contains(&full);
        let mut candidates = command.get_subcommands().filter(|command| is_candidate(command.get_name()));
        candidates.next().filter(|_| candidates.next().is_none())
    })
}

/// Formats suggestions for an unknown command: commands that start with it or are within two edits of it.
pub(super) fn suggestions(root: &Command, typed: &str) -> String {
    let typed = typed.to_lowercase();
    let names = root.get_subcommands().map(Command::get_name).filter(|name| *name != "help");
    // Two edits lead from most short words to these commands, where etcd's etcdctl suggests nothing.
    let max_edits = |name: &str| if matches!(name, "du" | "top") { 1 } else { EDIT_DISTANCE_MAX };
    let names: Vec<&str> =
        names.filter(|name| name.starts_with(&typed) || strsim::levenshtein(name, &typed) <= max_edits(name)).collect();
    if names.is_empty() { String::new() } else { format!("\n\nDid you mean this?\n\t{}\n", names.join("\n\t")) }
}

pub(super) fn long<'a>(command: &'a Command, name: &[u8]) -> Option<&'a Arg> {
    command.get_arguments().find(|arg| arg.get_long().is_some_and(|long| long.as_bytes() == name))
}

pub(super) fn short(command: &Command, letter: u8) -> Option<&Arg> {
    command.get_arguments().find(|arg| arg.get_short() == Some(char::from(letter)))
}

/// Returns whether the flag needs no value.
pub(super) fn is_bool(flag: &Arg) -> bool {
    flag.is_require_equals_set() || matches!(flag.get_action(), ArgAction::Help)
}
