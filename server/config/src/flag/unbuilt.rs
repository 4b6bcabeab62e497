//! Features of etcd that this server doesn't support yet. The server refuses to start if one of them is configured, and
//! names the flag.
//!
//! This is the only list. To enable a finished feature, delete its line here.

use crate::error::Error;

/// Flags that are refused unless they have their default value, each with the missing feature.
const FLAGS: &[(&str, &str)] = &[("proxy", "the v2 proxy")];

/// Refuses a flag in the list. Call it only for flags whose value isn't the default.
pub fn check_flag(name: &str) -> Result<(), Error> {
    match FLAGS.iter().find(|(flag, _)| *flag == name) {
        Some((_, what)) => Err(Error::Unbuilt { flag: name.to_owned(), what }),
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::flag::{legacy, table};

    #[test]
    fn every_name_is_a_flag() {
        for (name, _) in FLAGS {
            assert!(table::find(name).is_some() || legacy::find(name).is_some(), "{name}");
        }
    }
}
