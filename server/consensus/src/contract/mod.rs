//! Tests of the behaviour of openraft that this crate relies on. `docs/adr/0001-consensus-openraft.md` lists it.

mod follower;
mod leadership;
mod replication;
mod requests;
mod scripted;

const THIRD_ID: u64 = 3;
const TERM: u64 = 5;

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    #[test]
    fn adr_lists_exactly_these_tests() {
        let (_, table) =
            include_str!("../../../../docs/adr/0001-consensus-openraft.md").split_once("## Assumptions").unwrap();
        let rows = table.lines().filter(|line| line.starts_with('|')).skip(2);
        let cells = rows.map(|row| row.rsplit('|').nth(1).unwrap());
        let listed: BTreeSet<_> =
            cells.flat_map(|cell| cell.split(',')).map(|name| name.trim_matches([' ', '`'])).collect();

        let sources = concat!(
            include_str!("follower.rs"),
            include_str!("leadership.rs"),
            include_str!("replication.rs"),
            include_str!("requests.rs")
        );
        let tests = sources.split("\n#[").filter(|item| item.starts_with("test") || item.starts_with("tokio::test"));
        let defined: BTreeSet<_> =
            tests.map(|test| test.split_once("fn ").unwrap().1.split_once('(').unwrap().0).collect();
        let unmatched: Vec<_> = listed.symmetric_difference(&defined).collect();
        assert!(unmatched.is_empty(), "only in the ADR, or only in the tests: {unmatched:?}");
    }
}
