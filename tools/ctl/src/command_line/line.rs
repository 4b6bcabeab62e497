//! Parses a command line into subcommand path, flags and positional arguments.

use std::ffi::{OsStr, OsString};

use clap::{Arg, ArgMatches, Command, CommandFactory, FromArgMatches, error::ErrorKind};

use super::{
    define, find,
    flag_parser::FlagParser,
    help,
    usage_error::{UsageError, describe},
};

/// Result of reading a command line.
#[derive(Debug)]
pub enum ParseOutcome {
    Command(CommandLine),
    /// The help text to print.
    Help(String),
}

/// A command with its flags and arguments.
#[derive(Clone, Debug)]
pub struct CommandLine {
    /// Names of the nested commands, the outermost first.
    path: Vec<String>,
    /// The flags with their full names and values.
    flags: Vec<(String, OsString)>,
    args: Vec<OsString>,
    /// Number of arguments before `--`.
    separator: Option<usize>,
}

impl CommandLine {
    /// Parses the arguments that follow the binary's name.
    pub fn read(root: &Command, mut words: Vec<OsString>) -> Result<ParseOutcome, UsageError> {
        let found = find::commands(root, &mut words);
        if let (true, true, Some(at)) = (found.is_empty(), root.has_subcommands(), find::first_positional(root, &words))
        {
            return Err(UsageError::unknown_command(root, &words[at]));
        }
        let command = found.last().copied().unwrap_or(root);
        let refuse = |text| Err(UsageError::new(command, text));
        let (FlagParser { flags, args, separator, wants_help, .. }, syntax_error) = FlagParser::read(command, words);
        let path = found.iter().map(|command| command.get_name().to_owned()).collect();
        let mut line = Self { path, flags, args: Vec::new(), separator: None };
        // Report the first error on the command line, as pflag does. Parsing stops at a syntax error, so any parsed
        // flag with an invalid value came before it.
        if let Some(text) = line.bad_value(root).or(syntax_error) {
            return refuse(text);
        }
        if wants_help || command.has_subcommands() {
            return Ok(ParseOutcome::Help(help::render(command)));
        }
        let min = command.get_positionals().filter(|arg| arg.is_required_set()).count();
        let max = command.get_positionals().count();
        if min > 0 && !(min..=max).contains(&args.len()) {
            let expected = if min == max { min.to_string() } else { format!("between {min} and {max}") };
            return refuse(format!("accepts {expected} arg(s), received {}", args.len()));
        }
        let required = command.get_opts().filter(|flag| flag.is_required_set()).filter_map(Arg::get_long);
        let mut missing: Vec<_> =
            required.filter(|name| !line.has_flag(name)).map(|name| format!("\"{name}\"")).collect();
        if !missing.is_empty() {
            missing.sort();
            return refuse(format!("required flag(s) {} not set", missing.join(", ")));
        }
        // Like etcd's tools, ignores arguments if the command doesn't take any.
        if command.get_positionals().next().is_some() {
            (line.args, line.separator) = (args, separator);
        }
        Ok(ParseOutcome::Command(line))
    }

    /// Parses a stdin line of `txn` or `watch` with the definition `C`. `--help` is an error there.
    pub fn read_input<C: CommandFactory + FromArgMatches>(words: Vec<OsString>) -> Result<C, UsageError> {
        let definition = define(C::command());
        match Self::read(&definition, words)? {
            ParseOutcome::Command(line) => line.parse(&definition),
            ParseOutcome::Help(usage) => {
                Err(UsageError { message: "pflag: help requested".to_owned(), usage: Some(usage) })
            }
        }
    }

    /// Converts the command line to the clap type `C`.
    pub fn parse<C: FromArgMatches>(&self, root: &Command) -> Result<C, UsageError> {
        self.matches(root, &self.path)
            .and_then(|matches| C::from_arg_matches(&matches))
            .map_err(|error| UsageError::new(self.command(root), describe(self.command(root), &error)))
    }

    /// Returns whether the flag with this long name is given.
    pub fn has_flag(&self, flag: &str) -> bool {
        self.flags.iter().any(|(name, _)| name == flag)
    }

    /// Returns whether the last word is `--`.
    pub fn ends_in_separator(&self) -> bool {
        self.separator == Some(self.args.len())
    }

    /// Returns the flags that the command inherits from its parents.
    pub fn inherited_flags<'a>(&self, root: &'a Command) -> impl Iterator<Item = &'a Arg> {
        self.command(root).get_opts().filter(|flag| flag.is_global_set())
    }

    /// Returns all values that were given for a flag, or its default.
    pub fn values_of<'a>(&'a self, flag: &'a Arg) -> Vec<&'a OsStr> {
        let given = self.flags.iter().filter(|(name, _)| Some(name.as_str()) == flag.get_long());
        let given: Vec<_> = given.map(|(_, value)| value.as_os_str()).collect();
        if given.is_empty() { flag.get_default_values().iter().map(AsRef::as_ref).collect() } else { given }
    }

    /// Sets a flag. Returns an error if the value is invalid.
    pub fn set(&mut self, root: &Command, flag: &str, value: OsString) -> Result<(), String> {
        let flags = vec![(flag.to_owned(), value)];
        let alone = Self { path: self.path.clone(), flags, args: Vec::new(), separator: None };
        if let Some(reason) = alone.bad_value(root) {
            return Err(reason);
        }
        self.flags.extend(alone.flags);
        Ok(())
    }

    /// Returns the error for the first flag with an invalid value. Ignores missing arguments.
    fn bad_value(&self, root: &Command) -> Option<String> {
        // Parsing copies the definition, which takes milliseconds for the root. The command has all flags too.
        let command = self.command(root);
        let error = self.matches(command, &[]).err().filter(|error| error.kind() == ErrorKind::ValueValidation)?;
        Some(describe(command, &error))
    }

    fn command<'a>(&self, root: &'a Command) -> &'a Command {
        self.path.iter().fold(root, |command, name| command.find_subcommand(name).unwrap_or(command))
    }

    fn matches(&self, root: &Command, path: &[String]) -> Result<ArgMatches, clap::Error> {
        let mut words = vec![OsString::from(root.get_name())];
        words.extend(path.iter().map(OsString::from));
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
        root.clone().try_get_matches_from(words)
    }
}
