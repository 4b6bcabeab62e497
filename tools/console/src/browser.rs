//! Opens a browser, if the user has one.

use std::env;
use std::io::{self, Write};
use std::path::Path;
use std::process::Stdio;

use tempfile::NamedTempFile;
use tokio::process::Command;

use super::page::frame::redirection;

/// Opens the address. All users can see the arguments of a process, so the browser gets the address in a file that only
/// this user can read. Dropping the result removes the file.
pub(crate) fn open(address: &str) -> io::Result<NamedTempFile> {
    if !["DISPLAY", "WAYLAND_DISPLAY"].iter().any(|name| env::var_os(name).is_some_and(|value| !value.is_empty())) {
        return Err(io::ErrorKind::NotFound.into());
    }
    // Ubuntu's browsers see the user's own files, but neither the directory for temporary files nor hidden ones.
    let file = match env::var_os("HOME").map(|home| lead(Path::new(&home), address)) {
        Some(Ok(file)) => file,
        _ => lead(&env::temp_dir(), address)?,
    };
    Command::new("xdg-open")
        .arg(file.path())
        .stdin(Stdio::null())
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        // Ctrl-C ends the processes of the console's group, and must not end the user's browser.
        .process_group(0)
        .spawn()?;
    Ok(file)
}

/// Writes a page that leads to the address.
fn lead(folder: &Path, address: &str) -> io::Result<NamedTempFile> {
    let mut file = tempfile::Builder::new().prefix("etcd-console-").suffix(".html").tempfile_in(folder)?;
    file.write_all(redirection(address).as_str().as_bytes())?;
    Ok(file)
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    #[test]
    fn only_the_user_can_read_the_address() {
        let folder = tempfile::tempdir().unwrap();
        let file = lead(folder.path(), "http://127.0.0.1:1/?token=a").unwrap();
        assert_eq!(fs::metadata(file.path()).unwrap().permissions().mode() & 0o777, 0o600);
        assert!(fs::read_to_string(file.path()).unwrap().contains("url=http://127.0.0.1:1/?token=a"));
    }
}
