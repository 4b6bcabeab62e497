//! The part of a `NoSpace` message from which the operator learns how far to expand a volume. Its wording must stay,
//! because the worker and the operator may be of different releases.

const FREE: &str = " bytes free, and ";
const NEEDED: &str = " are needed";

pub fn describe(free_bytes: u64, required_bytes: u64) -> String {
    format!("{free_bytes}{FREE}{required_bytes}{NEEDED}")
}

/// Returns how many bytes are missing, if `message` contains a text from [`describe`].
pub fn missing_bytes(message: &str) -> Option<u64> {
    let (before, after) = message.split_once(FREE)?;
    let free_bytes: u64 = before.rsplit(' ').next()?.parse().ok()?;
    after.split_once(NEEDED)?.0.parse::<u64>().ok()?.checked_sub(free_bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn missing_bytes_are_read_from_messages_of_all_releases() {
        let released = "/data has 30 bytes free, and 100 are needed: enlarge the volume";
        assert!(released.contains(&describe(30, 100)));
        assert_eq!([released, "No space left on device"].map(missing_bytes), [Some(70), None]);
    }
}
