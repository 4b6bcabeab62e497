//! The benchmarks of the page, with their arguments.

use quorate_e2e::Error;

/// One run of a benchmark.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Entry {
    /// Names the result, and its region of the page.
    pub name: &'static str,
    pub bench: &'static str,
    arguments: &'static str,
    quick_arguments: &'static str,
    /// Estimated duration on two cores.
    pub minutes: u32,
    /// An extra runs only on request, and the page doesn't wait for it.
    pub is_extra: bool,
    /// Overrides `TMPDIR`, where the members keep their data.
    pub temp_dir: Option<&'static str>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Size {
    Full,
    /// Too small for meaningful figures.
    Quick,
}

/// The entries in the order in which they run. Those of the summary come first.
pub const ENTRIES: [Entry; 30] = [
    part("low-rate", "one-by-one", 3, "--only goals", "--only goals --rounds 2 --millis 100"),
    entry("side-by-side", 2, "--rounds 3 --scale 0.3", "--rounds 1 --scale 0.01"),
    entry("failover", 3, "--kills 9", "--kills 1"),
    entry("kubernetes", 30, "--nodes 5000 --only-largest", "--nodes 100 --seconds 5"),
    entry("capacity", 22, "--gib 16", "--gib 0.02"),
    part("low-rate", "rates", 3, "--only rates --rounds 3 --millis 1500", "--only rates --rounds 1 --millis 100"),
    part("low-rate", "commands", 1, "--only commands", "--only commands --rounds 1"),
    entry("fan-out", 1, "--rounds 3 --scale 0.3", "--rounds 1 --scale 0.02"),
    entry("watches", 5, "", "--rounds 1 --scale 0.02"),
    entry("consistent-lists", 4, "", "--seconds 1"),
    entry("search", 15, "", "--seeds 1"),
    entry("leases", 3, "--leases 50000", "--leases 1000 --rounds 1"),
    entry("growth", 6, "", "--keys 10000 --rounds 1"),
    entry("large-store", 5, "", "--keys 2000 --rounds 1"),
    entry("catch-up", 4, "--mib 1024", "--mib 8 --rate 200 --rounds 1"),
    entry("restore", 1, "--rounds 3", "--mib 8 --rounds 2"),
    entry("rolling-swap", 2, "--rounds 3", "--rounds 1"),
    entry("takeover", 1, "--mib 1024", "--mib 8"),
    Entry {
        // On a disk, fsyncs would hide how long a put waits for the server.
        temp_dir: Some("/dev/shm"),
        ..entry("large-answers", 3, "--keys 200000 --rounds 3", "--only range --mib 8 --rounds 1")
    },
    entry("surface-marks", 2, "--rounds 3 --seconds 2", "--rounds 1 --seconds 1 --logins 4"),
    entry("tenants", 3, "--scale 0.3", "--rounds 1 --seconds 1 --scale 0.01 --keys 2000"),
    part("hardship", "distance", 2, "--only between --rounds 1", "--only 130 --rounds 1"),
    part("hardship", "faults", 12, "--only faults --rounds 1", "--only paused --rounds 1"),
    extra("backup-marks", 30, "--mib 8192 --rounds 1", "--mib 16 --rounds 1"),
    extra("operator-marks", 5, "--rounds 2", "--rounds 1"),
    extra("console", 7, "--rounds 1", "--keys 2000 --rounds 1"),
    extra("memory-limit", 10, "", "--only lists --mib 16 --lists 4"),
    extra("large-swap", 20, "", "--mib 8"),
    extra("operator-scale", 30, "--minutes 2", "--clusters 2 --minutes 1"),
    extra("soak", 60, "", "--minutes 1 --rates 20"),
];

const fn entry(name: &'static str, minutes: u32, arguments: &'static str, quick_arguments: &'static str) -> Entry {
    Entry { name, bench: name, arguments, quick_arguments, minutes, is_extra: false, temp_dir: None }
}

const fn part(bench: &'static str, name: &'static str, minutes: u32, full: &'static str, quick: &'static str) -> Entry {
    Entry { bench, ..entry(name, minutes, full, quick) }
}

const fn extra(name: &'static str, minutes: u32, full: &'static str, quick: &'static str) -> Entry {
    Entry { is_extra: true, ..entry(name, minutes, full, quick) }
}

impl Entry {
    pub fn arguments(&self, size: Size) -> &'static str {
        match size {
            Size::Full => self.arguments,
            Size::Quick => self.quick_arguments,
        }
    }

    /// Returns the command that runs the benchmark alone.
    pub fn command(&self, size: Size) -> String {
        let variable = self.temp_dir.map(|dir| format!("TMPDIR={dir} ")).unwrap_or_default();
        match self.arguments(size) {
            "" => format!("{variable}make bench BENCH={}", self.bench),
            arguments => format!("{variable}make bench BENCH={} ARGS=\"{arguments}\"", self.bench),
        }
    }
}

/// Returns the entries in `only`. If it is empty, returns all that the page needs, or all including the extras.
pub fn select(only: &[String], with_extras: bool) -> Result<Vec<Entry>, Error> {
    let names = ENTRIES.map(|entry| entry.name);
    if let Some(unknown) = only.iter().find(|name| !names.contains(&name.as_str())) {
        let detail = format!("choose from {}", names.join(", "));
        return Err(Error::Unexpected { what: format!("the page has no benchmark named {unknown:?}"), detail });
    }
    let is_selected = |entry: &Entry| match only {
        [] => with_extras || !entry.is_extra,
        names => names.iter().any(|name| name == entry.name),
    };
    Ok(ENTRIES.into_iter().filter(is_selected).collect())
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[test]
    fn benchmarks_accept_arguments_of_all_entries() {
        for (entry, size) in ENTRIES.iter().flat_map(|entry| [(entry, Size::Full), (entry, Size::Quick)]) {
            let words = ["quorate-bench", entry.bench].into_iter().chain(entry.arguments(size).split_whitespace());
            assert!(crate::Command::try_parse_from(words).is_ok(), "{}", entry.command(size));
        }
    }

    #[test]
    fn extras_run_only_on_request() {
        let has_soak = |only: &[String], extras| select(only, extras).unwrap().iter().any(|entry| entry.name == "soak");
        assert_eq!([has_soak(&[], false), has_soak(&[], true), has_soak(&["soak".into()], false)], [false, true, true]);
        assert_eq!(select(&["soak".into(), "rates".into()], false).unwrap().len(), 2);
        assert!(select(&["sock".into()], false).is_err());
    }
}
