//! Go's messages for OS errors and signals.

use std::io;

/// Names of Linux's signals, starting with number 1.
const SIGNALS: [&str; 15] = [
    "hangup",
    "interrupt",
    "quit",
    "illegal instruction",
    "trace/breakpoint trap",
    "aborted",
    "bus error",
    "floating point exception",
    "killed",
    "user defined signal 1",
    "segmentation fault",
    "user defined signal 2",
    "broken pipe",
    "alarm clock",
    "terminated",
];

pub fn signal_name(number: i32) -> String {
    let name = usize::try_from(number - 1).ok().and_then(|at| SIGNALS.get(at));
    name.map_or_else(|| format!("signal {number}"), |name| (*name).to_owned())
}

/// Formats an OS error as Go does: without the error number, and starting in lowercase.
pub fn error_message(error: &io::Error) -> String {
    let text = error.to_string();
    let text = text.split(" (os error").next().unwrap_or(&text);
    let mut letters = text.chars();
    letters.next().map(|first| first.to_lowercase().chain(letters).collect()).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn signal_names_and_os_errors_match_go() {
        assert_eq!(signal_name(9), "killed");
        assert_eq!(signal_name(40), "signal 40");
        assert_eq!(error_message(&io::Error::from_raw_os_error(libc::ENOENT)), "no such file or directory");
    }
}
