//! The group `smoke`, which `.ci/run` adds to `make test`.

use crate::prerequisite::tools;

/// The groups of tools that its tests need.
pub const TOOLS: [&str; 9] =
    ["etcd", "etcd-3.5", "mixin", "kstatus", "coredns", "helm", "versitygw", "kube-router", tools::QUICK_KUBERNETES];

/// Returns the names of the test functions.
pub fn tests() -> impl Iterator<Item = &'static str> {
    include_str!("../../../../e2e/smoke.txt").lines().filter(|line| !line.is_empty() && !line.starts_with('#'))
}

/// Returns nextest's filterset for the tests.
pub fn filter() -> String {
    format!("test(/(^|::)({})$/)", tests().collect::<Vec<_>>().join("|"))
}

#[cfg(test)]
mod tests {
    use crate::paths::Paths;
    use crate::{files, sources};

    #[test]
    fn every_listed_test_exists() {
        let dir = Paths::find().unwrap().checkout.join("e2e/tests");
        let text: String = sources::list(&dir).unwrap().iter().flat_map(|file| files::read(&dir.join(file))).collect();
        let missing: Vec<_> = super::tests().filter(|name| !text.contains(&format!("fn {name}()"))).collect();
        assert!(missing.is_empty(), "{missing:?}");
    }
}
