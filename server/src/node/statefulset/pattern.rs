//! Maps the ordinals of pods to their peer URLs, and back.

use std::str::FromStr;

use quorate_config::Url;

const PLACEHOLDER: &str = "{ordinal}";

#[derive(Debug, Clone)]
pub struct UrlPattern {
    prefix: String,
    suffix: String,
}

impl UrlPattern {
    pub fn url(&self, ordinal: usize) -> String {
        format!("{}{ordinal}{}", self.prefix, self.suffix)
    }

    /// Returns `None` if `url` doesn't belong to a pod of this StatefulSet.
    pub fn ordinal(&self, url: &str) -> Option<usize> {
        let ordinal = url.strip_prefix(&self.prefix)?.strip_suffix(&self.suffix)?.parse().ok()?;
        (self.url(ordinal) == url).then_some(ordinal)
    }
}

impl FromStr for UrlPattern {
    type Err = String;

    fn from_str(pattern: &str) -> Result<Self, String> {
        let (prefix, suffix) = pattern.split_once(PLACEHOLDER).ok_or(format!("it must contain {PLACEHOLDER}"))?;
        let pattern = Self { prefix: prefix.to_owned(), suffix: suffix.to_owned() };
        Url::parse(&pattern.url(0)).map_err(|error| error.to_string())?;
        Ok(pattern)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_urls_of_own_pods_have_an_ordinal() {
        let pattern: UrlPattern = "http://a-{ordinal}.a:2380".parse().unwrap();
        assert_eq!(pattern.ordinal("http://a-12.a:2380"), Some(12));
        for url in ["http://a-01.a:2380", "http://a-b-1.a:2380", "https://a-1.a:2380", "http://a-1.b:2380"] {
            assert_eq!(pattern.ordinal(url), None, "{url}");
        }
    }

    #[test]
    fn pattern_must_be_a_url_with_the_placeholder() {
        for pattern in ["http://a-0.a:2380", "a-{ordinal}"] {
            assert!(pattern.parse::<UrlPattern>().is_err(), "{pattern}");
        }
    }
}
