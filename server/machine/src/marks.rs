//! Coverage marks: named rare branches. The simulator reports those that no seed has reached.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};

#[doc(hidden)]
pub use inventory::submit;

/// Records that a rare branch was reached, as in `mark!("wal: torn write is discarded")`. Without debug assertions, it
/// expands to an empty block.
#[macro_export]
macro_rules! mark {
    ($name:literal) => {{
        #[cfg(debug_assertions)]
        {
            use ::std::sync::atomic::{AtomicBool, Ordering};
            static IS_REACHED: AtomicBool = AtomicBool::new(false);
            $crate::marks::submit!($crate::marks::Mark { name: $name, is_reached: &IS_REACHED });
            IS_REACHED.store(true, Ordering::Relaxed);
        }
    }};
}

/// One call of [`mark!`](crate::mark). It is registered before `main`, so it is listed even if it never runs.
pub struct Mark {
    pub name: &'static str,
    pub is_reached: &'static AtomicBool,
}

inventory::collect!(Mark);

/// Returns the name of each mark in this binary, and whether this process has reached a mark of that name.
pub fn coverage() -> BTreeMap<String, bool> {
    let mut coverage = BTreeMap::new();
    for Mark { name, is_reached } in inventory::iter::<Mark> {
        *coverage.entry((*name).to_owned()).or_default() |= is_reached.load(Ordering::Relaxed);
    }
    coverage
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn mark_is_listed_before_it_is_reached() {
        let is_reached = || coverage().get("test: rare branch").copied();
        assert_eq!(is_reached(), cfg!(debug_assertions).then_some(false));
        mark!("test: rare branch");
        assert_eq!(is_reached(), cfg!(debug_assertions).then_some(true));
    }
}
