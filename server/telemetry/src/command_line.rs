//! The process's command line with secrets redacted, for the log and the debug endpoints.

use std::ffi::OsString;

use quorate_format::secret;

/// Logs the arguments, including `argv[0]`, with secrets redacted.
pub fn log(arguments: impl IntoIterator<Item = OsString>) {
    tracing::info!(args = ?redacted(arguments), "Running: ");
}

pub fn redacted(arguments: impl IntoIterator<Item = OsString>) -> Vec<String> {
    secret::arguments(arguments.into_iter().map(|argument| argument.to_string_lossy().into_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::capture;

    #[test]
    fn arguments_are_logged_without_passwords() {
        let arguments = [
            "etcd",
            "--name=a@b",
            "--discovery-user=me:secret",
            "-discovery-password",
            "secret",
            "--discovery-passwords=secret",
            "--discovery-proxy=http://me:secret@proxy:3128",
            "--debug",
        ];
        let lines = capture::lines(|| log(arguments.map(OsString::from)));
        assert_eq!(
            lines,
            [concat!(
                r#"{"level":"info","msg":"Running: ","args":["etcd","--name=a@b","--discovery-user=me:***","#,
                r#""-discovery-password","***","--discovery-passwords=***","#,
                r#""--discovery-proxy=http://***@proxy:3128","--debug"]}"#
            )]
        );
    }
}
