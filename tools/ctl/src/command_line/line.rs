//! Parses a command line into subcommand path, flags and positional arguments.

use std::ffi::{OsStr, OsString};

use clap::{Arg, ArgMatches, Command, CommandFactory, FromArgMatches, error::ErrorKind};

use super::{
    define, find, help,
    mistake::{Mistake, describe},
    words::Words,
};

/// Result of reading a command line.
#[derive(Debug)]
pub enum Read {
    Line(Line),
    /// The help text to print.
    Help(String),
}

/// A command with its flags and arguments.
#[derive(Clone, Debug)]
pub struct Line {
    /// Names of the nested commands, the outermost first.
    path: Vec<String>,
    /// The flags with their full names and values.
    flags: Vec<(String, OsString)>,
    args: Vec<OsString>,
    /// Number of arguments before `--`.
    separator: Option<usize>,
}

impl Line {
    /// Parses the arguments that follow the binary's name.
    pub fn read(program: &Command, mut words: Vec<OsString>) -> Result<Read, Mistake> {
        let found = find::commands(program, &mut words);
        if let (true, true, Some(at)) = (found.is_empty(), program.has_subcommands(), find::first(program, &words)) {
            return Err(Mistake::unknown_command(program, &words[at]));
        }
        let command = found.last().copied().unwrap_or(program);
        let refuse = |text| Err(Mistake::new(command, text));
        let (Words { flags, args, separator, wants_help, .. }, stopped) = Words::read(command, words);
        let path = found.iter().map(|command| command.get_name().to_owned()).collect();
        let mut line = Self { path, flags, args: Vec::new(), separator: None };
        // Report the leftmost error: an invalid flag value precedes the argument at which parsing stopped.
        if let Some(text) = line.bad_value(program).or(stopped) {
            return refuse(text);
        }
        if wants_help || command.has_subcommands() {
            return Ok(Read::Help(help::text(command)));
        }
        let wanted = command.get_positionals().filter(|arg| arg.is_required_set()).count();
        if wanted > 0 && args.len() != wanted {
            return refuse(format!("accepts {wanted} arg(s), received {}", args.len()));
        }
        let required = command.get_opts().filter(|flag| flag.is_required_set()).filter_map(Arg::get_long);
        let mut missing: Vec<_> = required.filter(|name| !line.has(name)).map(|name| format!("\"{name}\"")).collect();
        if !missing.is_empty() {
            missing.sort();
            return refuse(format!("required flag(s) {} not set", missing.join(", ")));
        }
        // Like etcd's tools, ignores arguments if the command doesn't take any.
        if command.get_positionals().next().is_some() {
            (line.args, line.separator) = (args, separator);
        }
        Ok(Read::Line(line))
    }

    /// Parses a stdin line of `txn` or `watch` with the definition `C`. `--help` is an error there.
    pub fn read_input<C: CommandFactory + FromArgMatches>(words: Vec<OsString>) -> Result<C, Mistake> {
        let definition = define(C::command());
        match Self::read(&definition, words)? {
            Read::Line(line) => line.parse(&definition),
            Read::Help(usage) => Err(Mistake { text: "pflag: help requested".to_owned(), usage: Some(usage) }),
        }
    }

    /// Converts the command line to the clap type `C`.
    pub fn parse<C: FromArgMatches>(&self, program: &Command) -> Result<C, Mistake> {
        self.matches(program)
            .and_then(|matches| C::from_arg_matches(&matches))
            .map_err(|error| Mistake::new(self.command(program), describe(self.command(program), &error)))
    }

    /// Returns whether the flag with this long name is given.
    pub fn has(&self, flag: &str) -> bool {
        self.flags.iter().any(|(name, _)| name == flag)
    }

    /// Returns whether the last word is `--`.
    pub fn ends_in_separator(&self) -> bool {
        self.separator == Some(self.args.len())
    }

    /// Returns the flags that the command inherits from its parents.
    pub fn inherited_flags<'a>(&self, program: &'a Command) -> impl Iterator<Item = &'a Arg> {
        self.command(program).get_opts().filter(|flag| flag.is_global_set())
    }

    /// Returns all values that were given for a flag, or its default.
    pub fn values_of<'a>(&'a self, flag: &'a Arg) -> Vec<&'a OsStr> {
        let given = self.flags.iter().filter(|(name, _)| Some(name.as_str()) == flag.get_long());
        let given: Vec<_> = given.map(|(_, value)| value.as_os_str()).collect();
        if given.is_empty() { flag.get_default_values().iter().map(AsRef::as_ref).collect() } else { given }
    }

    /// Sets a flag. Returns an error if the value is invalid.
    pub fn set(&mut self, program: &Command, flag: &str, value: OsString) -> Result<(), String> {
        let flags = vec![(flag.to_owned(), value)];
        let alone = Self { path: self.path.clone(), flags, args: Vec::new(), separator: None };
        if let Some(reason) = alone.bad_value(program) {
            return Err(reason);
        }
        self.flags.extend(alone.flags);
        Ok(())
    }

    /// Returns the error for the first flag with an invalid value. Ignores missing arguments.
    fn bad_value(&self, program: &Command) -> Option<String> {
        let error = self.matches(program).err().filter(|error| error.kind() == ErrorKind::ValueValidation)?;
        Some(describe(self.command(program), &error))
    }

    fn command<'a>(&self, program: &'a Command) -> &'a Command {
        self.path.iter().fold(program, |command, name| command.find_subcommand(name).unwrap_or(command))
    }

    fn matches(&self, program: &Command) -> Result<ArgMatches, clap::Error> {
        let mut words = vec![OsString::from(program.get_name())];
        words.extend(self.path.iter().map(OsString::from));
        for (name, value) in &self.flags {
            let mut word = OsString::from(format!("--{name}="));
            word.push(value);
            words.push(word);
        }
        let (before, after) = self.args.split_at(self.separator.unwrap_or(self.args.len()));
        words.extend_from_slice(before);
        if self.separator.is_some() {
            words.push("--".into());
        }
        words.extend_from_slice(after);
        program.clone().try_get_matches_from(words)
    }
}
