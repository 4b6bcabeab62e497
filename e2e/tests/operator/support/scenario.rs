//! Runs scenarios, which are tests that share a Kubernetes cluster.

use std::panic::AssertUnwindSafe;
use std::time::Instant;

use futures::future::LocalBoxFuture;
use futures::{FutureExt, StreamExt, stream};

/// Environment variable that selects one scenario of a test by the name of its function.
const SELECTOR: &str = "QUORATE_E2E_SCENARIO";

/// Starts the scenarios in order, at most `at_once` at a time, and panics with the errors of those that failed. Each
/// runs to completion, so that one failure doesn't hide another.
pub async fn run(at_once: usize, mut scenarios: Vec<(&str, LocalBoxFuture<'_, ()>)>) {
    if let Ok(selected) = std::env::var(SELECTOR) {
        let names: Vec<&str> = scenarios.iter().map(|(name, _)| *name).collect();
        scenarios.retain(|(name, _)| *name == selected || name.ends_with(&format!("::{selected}")));
        assert!(!scenarios.is_empty(), "{SELECTOR}={selected} matches none of this test's scenarios: {names:#?}");
    }
    let outcomes = scenarios.into_iter().map(|(name, scenario)| async move {
        let start = Instant::now();
        let panic = AssertUnwindSafe(scenario).catch_unwind().await.err();
        println!("{name} {} after {} s", if panic.is_none() { "passed" } else { "failed" }, start.elapsed().as_secs());
        // The test report keeps only the last panic.
        panic.map(|panic| format!("{name}: {}\n", panic.downcast_ref::<String>().map_or("", String::as_str)))
    });
    let outcomes: Vec<Option<String>> = stream::iter(outcomes).buffer_unordered(at_once).collect().await;
    let failed: String = outcomes.into_iter().flatten().collect();
    assert!(failed.is_empty(), "these scenarios failed; set {SELECTOR} to run only one:\n{failed}");
}
