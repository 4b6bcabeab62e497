//! Number of server threads, from `GOMAXPROCS` as in etcd.

/// Upper bound on the thread count. More would only add contention.
const MAX_THREADS: usize = 1024;

/// With at most this many cores, the default is a single thread, because handing work between threads costs more than
/// it gains.
const MAX_SINGLE_THREAD_CORES: usize = 2;

/// Returns the number of threads. An invalid `GOMAXPROCS` is ignored, as in Go.
pub fn threads(variables: &[(String, String)], cores: usize) -> usize {
    let requested =
        variables.iter().find(|(name, _)| name == "GOMAXPROCS").and_then(|(_, value)| value.parse::<i32>().ok());
    match requested.and_then(|count| usize::try_from(count).ok()) {
        None | Some(0) if cores <= MAX_SINGLE_THREAD_CORES => 1,
        None | Some(0) => cores,
        Some(count) => count.min(MAX_THREADS),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn threads_for(value: &str, cores: usize) -> usize {
        threads(&[("GOMAXPROCS".to_owned(), value.to_owned())], cores)
    }

    #[test]
    fn gomaxprocs_overrides_core_count() {
        assert_eq!([threads_for("1", 8), threads_for("2", 1), threads_for("+7", 2)], [1, 2, 7]);
        assert_eq!(threads_for("2147483647", 2), MAX_THREADS);
    }

    #[test]
    fn default_is_one_thread_up_to_two_cores_else_one_per_core() {
        for value in ["", "0", "-1", "4.0", " 4", "four", "2147483648"] {
            assert_eq!([threads_for(value, 1), threads_for(value, 2), threads_for(value, 3)], [1, 1, 3], "{value:?}");
        }
        assert_eq!([threads(&[], 2), threads(&[], 3)], [1, 3]);
    }
}
