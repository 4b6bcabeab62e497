//! What a rule can limit.

use std::collections::BTreeMap;
use std::ops::{Index, IndexMut};

use crate::{Kind, Rule};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Maximum {
    Keys,
    Bytes,
    HistoryBytes,
    DbBytes,
    Reads,
    Writes,
    ExpensiveRanges,
    Watchers,
    Leases,
    Connections,
}

impl Maximum {
    const ALL: [Self; 10] = {
        use Maximum::*;
        [Keys, Bytes, HistoryBytes, DbBytes, Reads, Writes, ExpensiveRanges, Watchers, Leases, Connections]
    };

    pub fn all(kind: Kind) -> impl Iterator<Item = Self> {
        Self::ALL.into_iter().filter(move |maximum| maximum.kind() == kind)
    }

    pub fn kind(self) -> Kind {
        if matches!(self, Self::Keys | Self::Bytes | Self::HistoryBytes | Self::DbBytes) {
            Kind::Quota
        } else {
            Kind::Limit
        }
    }

    /// Returns the name in flags, messages and the store.
    pub fn name(self) -> &'static str {
        match self {
            Self::Keys => "max-keys",
            Self::Bytes => "max-bytes",
            Self::HistoryBytes => "max-history-bytes",
            Self::DbBytes => "max-db-bytes",
            Self::Reads => "reads-per-second",
            Self::Writes => "writes-per-second",
            Self::ExpensiveRanges => "max-expensive-ranges",
            Self::Watchers => "max-watchers",
            Self::Leases => "max-leases",
            Self::Connections => "max-connections",
        }
    }

    pub fn value_in(self, rule: &Rule) -> Option<u64> {
        rule.maxima.get(self.name()).copied()
    }

    pub fn usage_in(self, rule: &Rule) -> Option<u64> {
        rule.usage.get(self.name()).copied()
    }

    /// Returns whether the messages of the Policy service have this maximum.
    pub fn is_v1(self) -> bool {
        !matches!(self, Self::DbBytes | Self::Watchers | Self::Leases | Self::Connections)
    }
}

/// An optional value for each [`Maximum`].
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Maxima([Option<u64>; Maximum::ALL.len()]);

impl Maxima {
    pub fn iter(self) -> impl Iterator<Item = (Maximum, u64)> {
        Maximum::ALL.into_iter().filter_map(move |maximum| Some((maximum, self[maximum]?)))
    }

    pub fn by_name(self) -> BTreeMap<String, u64> {
        self.iter().map(|(maximum, value)| (maximum.name().to_owned(), value)).collect()
    }
}

/// A later value replaces an earlier one.
impl FromIterator<(Maximum, u64)> for Maxima {
    fn from_iter<I: IntoIterator<Item = (Maximum, u64)>>(values: I) -> Self {
        let mut maxima = Self::default();
        values.into_iter().for_each(|(maximum, value)| maxima[maximum] = Some(value));
        maxima
    }
}

impl Index<Maximum> for Maxima {
    type Output = Option<u64>;

    fn index(&self, maximum: Maximum) -> &Option<u64> {
        &self.0[maximum as usize]
    }
}

impl IndexMut<Maximum> for Maxima {
    fn index_mut(&mut self, maximum: Maximum) -> &mut Option<u64> {
        &mut self.0[maximum as usize]
    }
}
