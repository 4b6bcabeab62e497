//! The process's command line with secrets redacted, for the log and the debug endpoints.

use std::ffi::OsString;

use quorate_format::secret;

/// Logs the arguments, including `argv[0]`, with secrets redacted.
pub fn log(arguments: impl IntoIterator<Item = OsString>) {
    tracing::info!(args = ?redacted(arguments), "Running: ");
}

/// Also hides user names and key prefixes, because the debug endpoints need no login.
pub fn public(arguments: impl IntoIterator<Item = OsString>) -> Vec<String> {
    let names_tenants = |flag: &str| ["user", "prefix", "allowed-cn"].iter().any(|part| flag.contains(part));
    let mut is_hidden = false;
    let hide = |argument: String| match argument.split_once('=') {
        _ if std::mem::take(&mut is_hidden) => secret::HIDDEN.to_owned(),
        Some((flag, _)) if names_tenants(flag) => format!("{flag}={}", secret::HIDDEN),
        Some(_) => argument,
        None => {
            is_hidden = argument.starts_with('-') && names_tenants(&argument);
            argument
        }
    };
    redacted(arguments).into_iter().map(hide).collect()
}

fn redacted(arguments: impl IntoIterator<Item = OsString>) -> Vec<String> {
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

    #[test]
    fn public_arguments_name_no_user_or_prefix() {
        let arguments =
            ["/opt/user/etcd", "--name=a", "--audit-log-users", "ann", "--audit-log-prefixes=/a/", "-debug"];
        assert_eq!(
            public(arguments.map(OsString::from)).join(" "),
            "/opt/user/etcd --name=a --audit-log-users *** --audit-log-prefixes=*** -debug"
        );
    }
}
