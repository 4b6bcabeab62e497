//! Members, and the rules for changing them. Both engines use these.

pub(crate) mod change;
pub(crate) mod convert;
pub(crate) mod logging;
pub(crate) mod rules;
pub(crate) mod strict;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Member {
    pub id: u64,
    pub peer_urls: Vec<String>,
    /// Whether the member was added as a learner. False for a voter that awaits automatic promotion.
    pub is_learner: bool,
}
