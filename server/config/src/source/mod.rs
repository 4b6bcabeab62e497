//! The sources of settings: the command line, environment variables and the configuration file.

pub(crate) mod args;
pub(crate) mod env;
pub(crate) mod file;
pub(crate) mod flag_values;
pub(crate) mod yaml;
