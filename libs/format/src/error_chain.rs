use std::error::Error;

/// Returns an error and its causes as one line.
pub fn error_chain(error: &dyn Error) -> String {
    join(error, true)
}

/// Like [`error_chain`], but skips causes whose message is already included. Errors of other crates often embed their
/// cause.
pub fn short_error_chain(error: &dyn Error) -> String {
    join(error, false)
}

fn join(error: &dyn Error, with_repeated: bool) -> String {
    let mut line = error.to_string();
    let mut source = error.source();
    while let Some(cause) = source {
        let message = cause.to_string();
        if with_repeated || !line.contains(&message) {
            line.push_str(": ");
            line.push_str(&message);
        }
        source = cause.source();
    }
    line
}

#[cfg(test)]
mod tests {
    use std::io;

    use super::*;

    #[derive(Debug, thiserror::Error)]
    #[error("no connection")]
    struct Outer(#[source] Middle);

    #[derive(Debug, thiserror::Error)]
    #[error("dialing: refused")]
    struct Middle(#[source] io::Error);

    #[test]
    fn short_chain_omits_repeated_causes() {
        let error = Outer(Middle(io::Error::other("refused")));
        assert_eq!(error_chain(&error), "no connection: dialing: refused: refused");
        assert_eq!(short_error_chain(&error), "no connection: dialing: refused");
    }
}
