//! The server's exit reason, written as the first line of its container's termination log. The operator acts on this
//! line, not on the message that follows.

const PREFIX: &str = "reason: ";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Reason {
    /// The member's data is missing or corrupt, or the cluster has removed the member. No restart helps.
    DataLost,
    /// The data may be intact.
    Other,
}

impl Reason {
    /// Formats a termination log: the reason line, then `message`.
    pub fn before(self, message: &str) -> String {
        let name = match self {
            Self::DataLost => "DataLost",
            Self::Other => "Other",
        };
        format!("{PREFIX}{name}\n{message}")
    }

    /// Parses the reason from a termination log. An unknown reason counts as [`Reason::Other`].
    pub fn of(log: &str) -> Option<Self> {
        let name = log.lines().next()?.strip_prefix(PREFIX)?;
        Some(if name == "DataLost" { Self::DataLost } else { Self::Other })
    }
}
