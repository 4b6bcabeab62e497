//! The global flags and the client that commands work with.

use quorate_client::failure::Failure;
use quorate_client::globals::Globals;
use quorate_client::output::Output;
use quorate_client::{self as client, Client};

use crate::environment::EnvDiagnostics;

/// The unresolved global flags. As in etcd's etcdctl, discovery and the password prompt run only after the command has
/// validated its arguments.
pub(crate) struct Setup {
    pub globals: Globals,
    pub diagnostics: EnvDiagnostics,
    /// Lines to print first, for `--debug`.
    pub settings: Vec<String>,
}

/// The global flags after endpoint discovery and the password prompt, and the output format.
pub(super) struct Session {
    pub globals: Globals,
    pub output: Output,
}

impl Setup {
    pub(super) async fn session(self) -> Result<Session, Failure> {
        let Self { mut globals, diagnostics, settings } = self;
        diagnostics.print()?;
        for line in settings {
            eprintln!("{line}");
        }
        client::discover_endpoints(&mut globals).await?;
        if globals.auth_jwt_token.is_empty() {
            globals.user = client::complete_user(&globals.user, &globals.password, "Password: ")?;
        }
        Ok(Session { output: globals.output()?, globals })
    }

    /// Returns a session, and a client for its endpoints.
    pub(super) async fn open(self) -> Result<(Session, Client), Failure> {
        let session = self.session().await?;
        let client = Client::open(&session.globals).await?;
        Ok((session, client))
    }
}
