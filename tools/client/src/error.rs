//! RPC errors, with the same messages as etcd's Go client.

// A transport error's own message is uninformative without its causes.
pub(crate) use quorate_format::short_error_chain as chain;
use quorate_proto::go_status::{describe, too_large};
use tonic::{Code, Status};

use crate::failure::{ExitKind, Failure};
use crate::go;

/// An error from configuring the client or sending an RPC.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The server refused the call or the connection broke.
    #[error("{}", status_message(.0))]
    Status(Status),
    /// The deadline expired. Contains the last connection error, if there was one.
    #[error("context deadline exceeded")]
    Deadline(Option<String>),
    #[error("rpc error: code = ResourceExhausted desc = trying to send message larger than max ({bytes} vs. {limit})")]
    TooLarge { bytes: usize, limit: usize },
    /// The server doesn't have one of Quorate's own RPCs.
    #[error(
        "the server doesn't have this feature, because it is etcd or a gRPC proxy: connect to a member that runs \
         this release of Quorate"
    )]
    Unsupported,
    /// Logging in with the user's password failed.
    #[error("{0}")]
    Login(Box<Error>),
    #[error("etcdclient: no available endpoints")]
    NoEndpoint,
    #[error("gRPC message recv limit ({recv_bytes} bytes) must be greater than send limit ({send_bytes} bytes)")]
    Limits { recv_bytes: usize, send_bytes: usize },
    #[error("KeyFile and CertFile must both be present[key: {key}, cert: {cert}]")]
    IncompleteKeyPair { cert: String, key: String },
    #[error("{}", tls_message(.0))]
    Tls(quorate_tls::Error),
    #[error("failed to find the endpoints of --discovery-srv={domain}: {reason}")]
    Discovery { domain: String, reason: String },
    #[error("empty string is passed to {0} option")]
    EmptyFlag(&'static str),
    #[error("the authentication token is not made of printable ASCII characters")]
    BadToken,
    #[error("could not read the password: {0}")]
    Password(std::io::Error),
}

/// Converts a gRPC status, and reports all connection failures as `Unavailable`. tonic gives them various codes. They
/// are recognized by their `source()` error, which a status sent by the server doesn't have.
impl From<Status> for Error {
    fn from(status: Status) -> Self {
        match std::error::Error::source(&status) {
            Some(source) => Self::Status(Status::unavailable(format!("{}: {}", status.message(), chain(source)))),
            // A proxy has ended the stream, for example at its idle timeout. hyper hides that reset from tonic.
            None if status.message().starts_with("protocol error: missing grpc-status trailer") => {
                Self::Status(Status::unavailable(status.message()))
            }
            None => Self::Status(too_large(&status).unwrap_or(status)),
        }
    }
}

impl Error {
    /// Returns whether another endpoint, or a later attempt, may succeed.
    pub(crate) fn is_unavailable(&self) -> bool {
        matches!(self, Self::Status(status) if status.code() == Code::Unavailable)
    }

    /// Returns whether the member can't serve requests because of its own data, disk or role, so that only another
    /// member can help.
    pub(crate) fn is_member_local_fault(&self) -> bool {
        // Quorate's errors contain "this member" when its disk is full or it is waiting to be replaced.
        self.is_unavailable()
            && (self.is_from_learner() || self.message().is_some_and(|text| text.contains("this member")))
    }

    /// Returns whether the member rejected the RPC before executing it, because it is a shadow, can't start yet or
    /// can't write its audit log. Even a write may then be repeated elsewhere.
    pub(crate) fn is_refused_by_member(&self) -> bool {
        self.is_unavailable()
            && (self.is_from_learner()
                || self.message().is_some_and(|text| text.starts_with("etcdserver: this member ")))
    }

    /// Returns whether a learner rejected the RPC. The code depends on the server.
    pub fn is_from_learner(&self) -> bool {
        self.message() == Some("etcdserver: rpc not supported for learner")
    }

    /// Returns whether the member rejected the RPC because it has no leader.
    pub fn is_no_leader(&self) -> bool {
        self.message() == Some("etcdserver: no leader")
    }

    /// Returns whether the server doesn't have the RPC.
    pub fn is_unimplemented(&self) -> bool {
        match self {
            Self::Status(status) => status.code() == Code::Unimplemented,
            other => matches!(other, Self::Unsupported),
        }
    }

    /// Returns whether the RPC timed out or the member was unavailable, so that a later attempt may succeed.
    pub fn is_transient(&self) -> bool {
        self.is_unavailable() || matches!(self, Self::Deadline(_))
    }

    /// Returns the server's error message.
    pub fn message(&self) -> Option<&str> {
        match self {
            Self::Status(status) => Some(status.message()),
            _ => None,
        }
    }

    /// Returns the message to log, with the status code, and with the connection error that caused a timeout.
    pub(crate) fn detail(&self) -> String {
        match self {
            Self::Status(status) => describe(status),
            Self::Deadline(Some(last)) => {
                format!(
                    "rpc error: code = DeadlineExceeded desc = latest balancer error: connection error: desc = {last:?}"
                )
            }
            Self::Deadline(None) => "rpc error: code = DeadlineExceeded desc = context deadline exceeded".to_owned(),
            other => other.to_string(),
        }
    }

    /// Returns a message that names the cause of a timeout. `Display` keeps etcd's message, which scripts rely on.
    pub fn explanation(&self) -> String {
        match self {
            Self::Deadline(Some(last)) => format!("could not connect in time: {last}"),
            Self::Deadline(None) => "the server didn't respond in time".to_owned(),
            Self::Login(error) => format!("could not log in: {}", error.explanation()),
            other => other.to_string(),
        }
    }

    /// Returns whether a write may have been applied despite this error.
    pub fn is_uncertain(&self) -> bool {
        match self {
            Self::Deadline(last) => last.is_none(),
            _ if self.is_from_learner() => false,
            Self::Status(status) => {
                matches!(
                    status.code(),
                    Code::Unavailable | Code::DeadlineExceeded | Code::Cancelled | Code::Internal | Code::Unknown
                )
            }
            _ => false,
        }
    }

    /// Converts the error to a command's failure. Connection and flag errors have fixed exit codes, and all others
    /// get `exit`.
    pub fn into_failure(self, exit: ExitKind) -> Failure {
        let exit = match &self {
            Self::Login(_) | Self::NoEndpoint | Self::Limits { .. } => ExitKind::BadConnection,
            Self::IncompleteKeyPair { .. } | Self::Tls(_) | Self::EmptyFlag(_) | Self::BadToken => ExitKind::BadArgs,
            Self::Discovery { .. } => ExitKind::Error,
            Self::Status(_) | Self::Deadline(_) | Self::TooLarge { .. } | Self::Unsupported | Self::Password(_) => exit,
        };
        if let Self::Status(status) = &self
            && let Some(Ok(rule)) = status.metadata().get(quorate_policy::REFUSAL_HEADER).map(|rule| rule.to_str())
        {
            // Scripts match on the line with etcd's message.
            return Failure::new(exit, format!("{self}\nCause: {rule}"));
        }
        Failure::new(exit, self)
    }
}

/// Most commands exit with code 1 on any server error.
impl From<Error> for Failure {
    fn from(error: Error) -> Self {
        error.into_failure(ExitKind::Error)
    }
}

fn tls_message(error: &quorate_tls::Error) -> String {
    match error {
        quorate_tls::Error::Read { path, source } => format!("open {}: {}", path.display(), go::error_message(source)),
        error => chain(error),
    }
}

/// Returns etcd's own messages unchanged. Adds the status code to others.
fn status_message(status: &Status) -> String {
    if status.message().starts_with("etcdserver: ") {
        return status.message().to_owned();
    }
    match status.code() {
        Code::DeadlineExceeded => "context deadline exceeded".to_owned(),
        Code::Cancelled => "context canceled".to_owned(),
        _ => describe(status),
    }
}

#[cfg(test)]
mod tests {
    use quorate_proto::etcdserverpb::watch_client::WatchClient;

    use super::*;

    #[test]
    fn etcdserver_errors_are_printed_without_grpc_code() {
        let error = Error::from(Status::out_of_range("etcdserver: mvcc: required revision has been compacted"));
        assert_eq!(error.to_string(), "etcdserver: mvcc: required revision has been compacted");
    }

    #[test]
    fn other_errors_are_formatted_like_grpc_go() {
        let error = Error::from(Status::unknown("boom"));
        assert_eq!(error.to_string(), "rpc error: code = Unknown desc = boom");
        assert_eq!(Error::from(Status::cancelled("x")).to_string(), "context canceled");
        let too_large = "Error, decoded message length too large: found 42 bytes, the limit is: 1 bytes";
        assert_eq!(
            Error::from(Status::out_of_range(too_large)).to_string(),
            "rpc error: code = ResourceExhausted desc = grpc: received message larger than max (42 vs. 1)"
        );
    }

    #[test]
    fn timeout_displays_etcd_message_and_explanation_names_cause() {
        let refused = Error::Deadline(Some("Connection refused".to_owned()));
        assert_eq!(refused.to_string(), "context deadline exceeded");
        assert_eq!(refused.explanation(), "could not connect in time: Connection refused");
        assert_eq!(Error::Deadline(None).explanation(), "the server didn't respond in time");
        let login = Error::Login(Box::new(refused));
        assert_eq!(login.explanation(), "could not log in: could not connect in time: Connection refused");
        assert_eq!(Error::NoEndpoint.explanation(), Error::NoEndpoint.to_string());
    }

    #[test]
    fn write_outcome_is_unknown_only_if_sent_and_not_rejected() {
        assert!(Error::Deadline(None).is_uncertain());
        assert!(Error::from(Status::unavailable("etcdserver: request timed out")).is_uncertain());
        assert!(!Error::Deadline(Some("Connection refused".to_owned())).is_uncertain());
        assert!(!Error::from(Status::permission_denied("etcdserver: permission denied")).is_uncertain());
    }

    #[tokio::test]
    async fn stream_that_ends_without_status_is_unavailable() {
        let proxy = tower::service_fn(async |_| Ok::<_, Status>(hyper::Response::new(tonic::body::Body::empty())));
        let mut responses = WatchClient::new(proxy).watch(tokio_stream::pending()).await.unwrap().into_inner();
        assert!(Error::from(responses.message().await.unwrap_err()).is_unavailable());
    }
}
