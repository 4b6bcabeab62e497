//! The members of a new cluster in the syntax of `--initial-cluster`: `NAME=URL,NAME=URL`.

use std::collections::BTreeMap;
use std::fmt::Display;

/// An invalid item in `--initial-cluster`.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    #[error("{0:?} must have the form NAME=URL")]
    Form(String),
    #[error("{reason} (in {item:?})")]
    Url { item: String, reason: String },
}

/// Returns the sorted URLs of each member. A name may occur several times. Ignores empty items, and spaces around names
/// and URLs.
///
/// `parse_url` parses one URL, because the server rejects some URLs that the tools accept. Duplicates are kept, so that
/// callers can report them.
pub fn parse<U: Ord, E: Display>(
    list: &str,
    parse_url: impl Fn(&str) -> Result<U, E>,
) -> Result<BTreeMap<String, Vec<U>>, Error> {
    let mut members: BTreeMap<String, Vec<U>> = BTreeMap::new();
    for item in list.split(',').map(str::trim).filter(|item| !item.is_empty()) {
        let named = item.split_once('=').map(|(name, url)| (name.trim(), url.trim()));
        let Some((name, url)) = named.filter(|(name, url)| !name.is_empty() && !url.is_empty()) else {
            return Err(Error::Form(item.to_owned()));
        };
        let url = parse_url(url).map_err(|reason| Error::Url { item: item.to_owned(), reason: reason.to_string() })?;
        members.entry(name.to_owned()).or_default().push(url);
    }
    members.values_mut().for_each(|urls| urls.sort());
    Ok(members)
}

/// Formats the list as etcd does, in ascending order of its items.
pub fn print<N, L>(members: impl IntoIterator<Item = (N, L)>) -> String
where
    N: Display,
    L: IntoIterator,
    L::Item: Display,
{
    let mut items = Vec::new();
    for (name, urls) in members {
        items.extend(urls.into_iter().map(|url| format!("{name}={url}")));
    }
    items.sort();
    items.join(",")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse_url(url: &str) -> Result<String, &'static str> {
        if url.contains("://") { Ok(url.to_ascii_lowercase()) } else { Err("no URL") }
    }

    #[test]
    fn urls_are_grouped_by_name_and_sorted() {
        let cluster = parse("b=http://h:2,a=https://[::1]:1,,b=HTTP://h:1,b=http://h:2", parse_url).unwrap();
        assert_eq!(cluster["a"], ["https://[::1]:1"]);
        assert_eq!(cluster["b"], ["http://h:1", "http://h:2", "http://h:2"]);
        assert_eq!(print(&cluster), "a=https://[::1]:1,b=http://h:1,b=http://h:2,b=http://h:2");
        assert!(parse("", parse_url).unwrap().is_empty());
    }

    #[test]
    fn whitespace_around_items_is_ignored() {
        let cluster = parse("m2=http://h:2,\n  m1 = http://h:1 , ", parse_url).unwrap();
        assert_eq!(print(&cluster), "m1=http://h:1,m2=http://h:2");
    }

    #[test]
    fn error_quotes_invalid_item() {
        for (item, message) in [
            ("http://h:1", r#""http://h:1" must have the form NAME=URL"#),
            ("b=", r#""b=" must have the form NAME=URL"#),
            ("=http://h:1", r#""=http://h:1" must have the form NAME=URL"#),
            ("b=h:1", r#"no URL (in "b=h:1")"#),
        ] {
            assert_eq!(parse(&format!("a=http://h:1, {item}"), parse_url).unwrap_err().to_string(), message);
        }
    }
}
