//! User-facing errors, with hints.

use quorate_format::short_error_chain;

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("no access to Kubernetes is configured")]
    Configuration(#[source] Box<dyn std::error::Error + Send + Sync>),
    #[error("the API server at {url} can't be reached")]
    Unreachable { url: String, source: Box<dyn std::error::Error + Send + Sync> },
    #[error("the API server at {url} doesn't accept your credentials: {message}")]
    Credentials { url: String, message: String },
    #[error("you may not {verb} {resource} in namespace {namespace}")]
    Forbidden { verb: &'static str, resource: String, namespace: String },
    #[error("the EtcdCluster CRD is not installed in this Kubernetes cluster")]
    NotInstalled,
    #[error("there is no EtcdCluster {name} in namespace {namespace}")]
    NoCluster {
        name: String,
        namespace: String,
        existing: Vec<String>,
        elsewhere: Vec<String>,
        retained_pvcs: Vec<String>,
    },
    #[error("{cluster} has no member {name}")]
    NoMember { name: String, cluster: String, existing: Vec<String> },
    #[error("the API server refuses to {verb} {resource}: {message}")]
    Refused { verb: &'static str, resource: String, message: String },
    #[error("{what}")]
    Precondition { what: String, hint: String },
    #[error("{command} failed for the member {pod}: {message}")]
    Command { pod: String, command: String, message: String },
    #[error("{what} took longer than {limit_s} s; last status from the operator: {last}")]
    Timeout { what: String, limit_s: i64, last: String },
    #[error("{what} can't be prepared")]
    Preparation { what: String, source: std::io::Error },
    #[error("{0}")]
    Console(String),
    /// The subprocess has already printed its error.
    #[error("the command exited with code {0}")]
    Exit(u8),
    #[error("writing the output failed")]
    Output(#[source] std::io::Error),
    #[error("failed to write the report as JSON")]
    Json(#[source] serde_json::Error),
}

impl Error {
    /// Returns an error for a command that isn't possible in the current state. `hint` is the suggested fix.
    pub fn precondition(what: impl Into<String>, hint: impl Into<String>) -> Self {
        Self::Precondition { what: what.into(), hint: hint.into() }
    }

    /// Returns the error with its causes, and the hint on the next line.
    pub fn with_hint(&self) -> String {
        let text = short_error_chain(self);
        match self.hint() {
            Some(hint) => format!("{text}\n  {hint}"),
            None => text,
        }
    }

    fn hint(&self) -> Option<String> {
        Some(match self {
            Self::Configuration(_) => {
                "set KUBECONFIG or give --kubeconfig; `kubectl config get-contexts` lists the contexts".into()
            }
            Self::Unreachable { .. } => "see whether `kubectl version` works; --context chooses another cluster".into(),
            Self::Credentials { .. } => "log in again; `kubectl auth whoami` shows your user name".into(),
            Self::Forbidden { verb, resource, namespace } => {
                format!(
                    "request an RBAC role with this permission; check with `kubectl auth can-i {verb} {resource} -n \
                     {namespace}`"
                )
            }
            Self::NotInstalled => "install the operator with its CRDs, or choose another --context".into(),
            Self::NoCluster { name, retained_pvcs, .. } if !retained_pvcs.is_empty() => format!(
                "a deleted one has left its PVCs ({}): a new EtcdCluster {name} starts from them, \
                 see docs/operator/restore.md#from-the-volumes-of-a-deleted-cluster",
                retained_pvcs.join(", ")
            ),
            Self::NoCluster { name, existing, elsewhere, .. } if existing.is_empty() && elsewhere.is_empty() => {
                format!(
                    "this namespace has no EtcdCluster at all; `kubectl get etcdclusters -A` looks for {name} in all"
                )
            }
            Self::NoCluster { elsewhere, .. } if !elsewhere.is_empty() => {
                format!("there is one in {}; choose it by --namespace", elsewhere.join(", "))
            }
            Self::NoCluster { existing, .. } | Self::NoMember { existing, .. } if !existing.is_empty() => {
                format!("there are: {}", existing.join(", "))
            }
            Self::Precondition { hint, .. } => hint.clone(),
            Self::Timeout { .. } => {
                "it continues without this command; `kubectl quorate status` shows the progress".into()
            }
            Self::NoCluster { .. }
            | Self::NoMember { .. }
            | Self::Refused { .. }
            | Self::Command { .. }
            | Self::Preparation { .. }
            | Self::Console(_)
            | Self::Exit(_)
            | Self::Output(_)
            | Self::Json(_) => return None,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn errors_include_cause_and_hint() {
        let names = |names: &[&str]| names.iter().map(|name| (*name).to_owned()).collect::<Vec<_>>();
        let no_cluster = |existing: &[&str], elsewhere: &[&str]| Error::NoCluster {
            name: "smaple".into(),
            namespace: "db".into(),
            existing: names(existing),
            elsewhere: names(elsewhere),
            retained_pvcs: Vec::new(),
        };
        for (error, text) in [
            (
                no_cluster(&["sample", "other"], &[]),
                "there is no EtcdCluster smaple in namespace db\n  there are: sample, other",
            ),
            (
                no_cluster(&["other"], &["prod", "test"]),
                "there is no EtcdCluster smaple in namespace db\n  there is one in prod, test; choose it by --namespace",
            ),
            (
                no_cluster(&[], &[]),
                "there is no EtcdCluster smaple in namespace db\n  this namespace has no EtcdCluster at all; \
                 `kubectl get etcdclusters -A` looks for smaple in all",
            ),
            (
                Error::NoCluster {
                    name: "sample".into(),
                    namespace: "db".into(),
                    existing: names(&["other"]),
                    elsewhere: Vec::new(),
                    retained_pvcs: names(&["data-sample-x", "data-sample-y"]),
                },
                "there is no EtcdCluster sample in namespace db\n  a deleted one has left its PVCs (data-sample-x, data-sample-y): a \
                 new EtcdCluster sample starts from them, see \
                 docs/operator/restore.md#from-the-volumes-of-a-deleted-cluster",
            ),
            (
                Error::NoMember {
                    name: "a".into(),
                    cluster: "sample".into(),
                    existing: names(&["sample-x", "sample-y"]),
                },
                "sample has no member a\n  there are: sample-x, sample-y",
            ),
            (
                Error::Forbidden { verb: "create", resource: "pods/exec".into(), namespace: "db".into() },
                "you may not create pods/exec in namespace db\n  request an RBAC role with this permission; check with \
                 `kubectl auth can-i create pods/exec -n db`",
            ),
            (Error::precondition("sample is paused", "unpause it first"), "sample is paused\n  unpause it first"),
        ] {
            assert_eq!(error.with_hint(), text);
        }
    }

    #[test]
    fn error_source_is_printed_once() {
        let cause = std::io::Error::other("disk full");
        assert_eq!(Error::Output(cause).with_hint(), "writing the output failed: disk full");
    }
}
