//! The user's credentials, from `--user`, `--password` and `--auth-jwt-token`.

use std::io::{self, BufRead, IsTerminal, Write};

use super::Error;
use crate::{globals::Globals, log};

/// Credentials for the server.
pub enum Credentials {
    Token(String),
    Password { name: String, password: String },
}

impl Credentials {
    /// Returns the credentials in the flags. A token takes precedence over a user. Without a name or a password,
    /// returns `None`.
    pub fn from_flags(globals: &Globals) -> Option<Self> {
        if !globals.auth_jwt_token.is_empty() {
            return Some(Self::Token(globals.auth_jwt_token.clone()));
        }
        let (name, password) = match globals.user.split_once(':') {
            _ if !globals.password.is_empty() => (globals.user.as_str(), globals.password.as_str()),
            given => given?,
        };
        let is_complete = !name.is_empty() && !password.is_empty();
        is_complete.then(|| Self::Password { name: name.to_owned(), password: password.to_owned() })
    }
}

/// Prompts for the password if `user` comes without one, and returns `NAME:PASSWORD`. Otherwise returns `user`
/// unchanged.
pub fn complete_user(user: &str, password: &str, prompt: &str) -> Result<String, Error> {
    if user.is_empty() || !password.is_empty() || user.contains(':') {
        return Ok(user.to_owned());
    }
    Ok(format!("{user}:{}", prompt_password(prompt).map_err(Error::Password)?))
}

/// Prints a prompt and reads a line from stdin, with terminal echo disabled. Like etcd's etcdctl, prints the prompt
/// even without a terminal.
pub fn prompt_password(prompt: &str) -> io::Result<String> {
    let stdin = io::stdin();
    let mut out = io::stdout();
    out.write_all(prompt.as_bytes())?;
    out.flush()?;
    let mut line = String::new();
    {
        let _echo_guard = if stdin.is_terminal() { Some(EchoGuard::disable_echo()?) } else { None };
        stdin.lock().read_line(&mut line)?;
    }
    // With echo disabled, the terminal didn't show the newline that the user typed.
    writeln!(out)?;
    Ok(trim_password(&line))
}

/// Extracts the password from an input line. Trims surrounding whitespace like etcd's etcdctl, but logs a warning.
pub fn trim_password(line: &str) -> String {
    let line = line.trim_end_matches(['\r', '\n']);
    let password = line.trim();
    if password != line {
        let advice = "removed the spaces around the password; to keep them, give the password in a flag";
        log::warn(advice, Vec::new());
    }
    password.to_owned()
}

/// Turns off the terminal's echo until it is dropped.
struct EchoGuard {
    original: libc::termios,
}

impl EchoGuard {
    fn disable_echo() -> io::Result<Self> {
        // SAFETY: termios is plain data, for which all zeros are a valid value, and tcgetattr fills it. Both calls get
        // a descriptor that this process owns, and pointers that are valid during the call.
        let original = unsafe {
            let mut settings: libc::termios = std::mem::zeroed();
            if libc::tcgetattr(libc::STDIN_FILENO, &mut settings) != 0 {
                return Err(io::Error::last_os_error());
            }
            settings
        };
        let mut no_echo = original;
        no_echo.c_lflag &= !libc::ECHO;
        Self::set(&no_echo)?;
        Ok(Self { original })
    }

    fn set(settings: &libc::termios) -> io::Result<()> {
        // SAFETY: the settings are valid during the call, which only reads them.
        if unsafe { libc::tcsetattr(libc::STDIN_FILENO, libc::TCSANOW, settings) } == 0 {
            Ok(())
        } else {
            Err(io::Error::last_os_error())
        }
    }
}

impl Drop for EchoGuard {
    fn drop(&mut self) {
        // Nothing can be done if this fails, for example because the terminal is closed.
        let _ = Self::set(&self.original);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn password_input_is_trimmed_but_keeps_inner_spaces() {
        for line in ["correct horse", "correct horse\n", "correct horse\r\n", "  correct horse \n"] {
            assert_eq!(trim_password(line), "correct horse", "{line:?}");
        }
        assert_eq!(trim_password("\n"), "");
    }
}
