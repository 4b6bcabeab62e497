//! Rewrites Go-style flags of `etcd gateway`, `etcd grpc-proxy` and `etcd discovery` into syntax that clap accepts.

use clap::{Arg, ArgAction, Command};
use quorate_config::flag::value::parse_bool;

/// Rewrites the arguments for clap, moving the subcommand, such as `start`, to the front.
///
/// - A boolean flag may have a value, as in `--flag=false`.
/// - An empty value counts as unset, unless it overrides a default.
/// - For a repeated flag, the last value wins, but lists are concatenated.
/// - A list may have a trailing comma, and spaces around its items.
pub fn prepare(command: &Command, arguments: &[String]) -> Vec<String> {
    let (mut subcommand, mut flags) = (None, Vec::new());
    let mut words = arguments.iter();
    while let Some(word) = words.next() {
        let Some((flag, value)) = find(command, word) else {
            match command.find_subcommand(word) {
                Some(_) if subcommand.is_none() => subcommand = Some(word.clone()),
                _ => flags.push(word.clone()),
            }
            continue;
        };
        let name = word.split('=').next().unwrap_or(word);
        if !matches!(flag.get_action(), ArgAction::Append) {
            flags.retain(|earlier: &String| earlier.split('=').next() != Some(name));
        }
        if flag.get_action().takes_values() {
            // Leave a missing value for clap to report.
            let value = value.or_else(|| words.next().map(String::as_str));
            let value = value.map(|value| match flag.get_value_delimiter() {
                Some(comma) => trim_list(value, comma),
                None => value.to_owned(),
            });
            if value.as_deref() != Some("") || !flag.get_default_values().is_empty() {
                flags.push(value.map_or_else(|| name.to_owned(), |value| format!("{name}={value}")));
            }
        } else {
            match value.map(parse_bool) {
                Some(Ok(false)) => {}
                Some(Err(_)) => flags.push(word.clone()),
                Some(Ok(true)) | None => flags.push(name.to_owned()),
            }
        }
    }
    subcommand.into_iter().chain(flags).collect()
}

/// Returns a list without the spaces around its items, and without commas at its end.
fn trim_list(list: &str, comma: char) -> String {
    let items: Vec<&str> = list.trim_end_matches([comma, ' ']).split(comma).map(str::trim).collect();
    items.join(&comma.to_string())
}

/// Looks up the flag in a `--name` or `--name=value` argument, and returns it with the value.
fn find<'a, 'w>(command: &'a Command, word: &'w str) -> Option<(&'a Arg, Option<&'w str>)> {
    let text = word.strip_prefix("--")?;
    let (name, value) = text.split_once('=').map_or((text, None), |(name, value)| (name, Some(value)));
    let mut flags = command.get_subcommands().flat_map(Command::get_arguments);
    flags.find(|flag| flag.get_long() == Some(name)).map(|flag| (flag, value))
}
