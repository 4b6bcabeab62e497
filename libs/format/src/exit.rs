//! The reason why a server has ended, as the first line of its container's termination log. The operator decides by it, and not by the
//! message that follows.

const PREFIX: &str = "reason: ";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Reason {
    /// The member's data is missing or damaged, or the cluster has removed the member. No restart helps.
    DataLost,
    /// The data may be intact.
    Other,
}

impl Reason {
    /// Returns the text of a termination log with this message.
    pub fn before(self, message: &str) -> String {
        let name = match self {
            Self::DataLost => "DataLost",
            Self::Other => "Other",
        };
        format!("{PREFIX}{name}\n{message}")
    }

    /// Returns the reason that a termination log names. An unknown name counts as [`Reason::Other`].
    pub fn of(log: &str) -> Option<Self> {
        let name = log.lines().next()?.strip_prefix(PREFIX)?;
        Some(if name == "DataLost" { Self::DataLost } else { Self::Other })
    }
}
