//! Parses the flags and arguments after a command's name.

use std::ffi::{OsStr, OsString};
use std::os::unix::ffi::{OsStrExt, OsStringExt};
use std::vec;

use clap::{Arg, ArgAction, Command};
use quorate_client::go;

use super::find::{is_bool, long, short};

/// A pflag-compatible parser, holding the flags and arguments parsed before the first error.
pub(super) struct FlagParser<'a> {
    command: &'a Command,
    remaining: vec::IntoIter<OsString>,
    /// The flags with their full names and values.
    pub flags: Vec<(String, OsString)>,
    pub args: Vec<OsString>,
    /// Number of arguments before `--`.
    pub separator: Option<usize>,
    pub wants_help: bool,
}

impl<'a> FlagParser<'a> {
    /// Parses `words` up to the first error, and returns that error too.
    pub(super) fn read(command: &'a Command, words: Vec<OsString>) -> (Self, Option<String>) {
        let remaining = words.into_iter();
        let mut read =
            Self { command, remaining, flags: Vec::new(), args: Vec::new(), separator: None, wants_help: false };
        let error = read.parse_all().err();
        (read, error)
    }

    fn parse_all(&mut self) -> Result<(), String> {
        while let Some(word) = self.remaining.next() {
            match word.as_bytes() {
                b"--" => {
                    self.separator = Some(self.args.len());
                    self.args.extend(self.remaining.by_ref());
                }
                [b'-', b'-', flag @ ..] => self.parse_long(flag)?,
                [b'-', letters @ ..] if !letters.is_empty() => self.parse_short(letters)?,
                _ => self.args.push(word),
            }
        }
        Ok(())
    }

    fn parse_long(&mut self, text: &[u8]) -> Result<(), String> {
        let end = text.iter().position(|byte| *byte == b'=');
        let (name, value) = text.split_at(end.unwrap_or(text.len()));
        let shown = String::from_utf8_lossy(name);
        if name.is_empty() || name.starts_with(b"-") {
            return Err(format!("bad flag syntax: --{}", String::from_utf8_lossy(text)));
        }
        let flag = long(self.command, name).ok_or_else(|| format!("unknown flag: --{shown}"))?;
        let value = match value {
            [_, value @ ..] => OsStr::from_bytes(value).to_owned(),
            [] if is_bool(flag) => "true".into(),
            [] => self.remaining.next().ok_or_else(|| format!("flag needs an argument: --{shown}"))?,
        };
        self.set(flag, value)
    }

    /// Parses shorthand flags. Several can be combined, and the last one can have a value.
    fn parse_short(&mut self, mut letters: &[u8]) -> Result<(), String> {
        while let [letter, after @ ..] = letters {
            let shown = || format!("'{}' in -{}", char::from(*letter), String::from_utf8_lossy(letters));
            let flag = short(self.command, *letter).ok_or_else(|| format!("unknown shorthand flag: {}", shown()))?;
            let (value, rest): (OsString, &[u8]) = match after {
                [b'=', value @ ..] if !value.is_empty() => (OsStr::from_bytes(value).to_owned(), &[]),
                _ if is_bool(flag) => ("true".into(), after),
                [] => (self.remaining.next().ok_or_else(|| format!("flag needs an argument: {}", shown()))?, &[]),
                value => (OsString::from_vec(value.to_vec()), &[]),
            };
            self.set(flag, value)?;
            letters = rest;
        }
        Ok(())
    }

    fn set(&mut self, flag: &Arg, value: OsString) -> Result<(), String> {
        if matches!(flag.get_action(), ArgAction::Help) {
            let value = value.to_string_lossy();
            let refused =
                |reason| format!("invalid argument {} for \"-h, --help\" flag: {reason}", go::quote(value.as_bytes()));
            self.wants_help = go::parse_bool(&value).map_err(refused)?;
        } else {
            self.flags.push((flag.get_long().unwrap_or_default().to_owned(), value));
        }
        Ok(())
    }
}
