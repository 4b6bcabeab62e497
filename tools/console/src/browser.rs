//! Opens the console in the user's desktop browser.

use std::env;
use std::io::{self, Write};
use std::path::Path;
use std::process::Stdio;

use tempfile::NamedTempFile;
use tokio::process::Command;

use super::page::layout::redirect_page;

/// Opens `address` through a redirect file that only this user can read. Passing the URL as an argument would expose
/// its token in the process list. Dropping the result removes the file.
pub(crate) fn open(address: &str) -> io::Result<NamedTempFile> {
    if !["DISPLAY", "WAYLAND_DISPLAY"].iter().any(|name| env::var_os(name).is_some_and(|value| !value.is_empty())) {
        return Err(io::ErrorKind::NotFound.into());
    }
    // Ubuntu's sandboxed browsers can read the home directory, but not hidden files or the temporary directory.
    let file = match env::var_os("HOME").map(|home| write_redirect(Path::new(&home), address)) {
        Some(Ok(file)) => file,
        _ => write_redirect(&env::temp_dir(), address)?,
    };
    Command::new("xdg-open")
        .arg(file.path())
        .stdin(Stdio::null())
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        // Ctrl-C signals the console's whole process group, and must not kill the browser.
        .process_group(0)
        .spawn()?;
    Ok(file)
}

/// Writes an HTML file that redirects to `address`.
fn write_redirect(dir: &Path, address: &str) -> io::Result<NamedTempFile> {
    let mut file = tempfile::Builder::new().prefix("etcd-console-").suffix(".html").tempfile_in(dir)?;
    file.write_all(redirect_page(address).as_str().as_bytes())?;
    Ok(file)
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    #[test]
    fn redirect_file_is_readable_only_by_owner() {
        let dir = tempfile::tempdir().unwrap();
        let file = write_redirect(dir.path(), "http://127.0.0.1:1/?token=a").unwrap();
        assert_eq!(fs::metadata(file.path()).unwrap().permissions().mode() & 0o777, 0o600);
        assert!(fs::read_to_string(file.path()).unwrap().contains("url=http://127.0.0.1:1/?token=a"));
    }
}
