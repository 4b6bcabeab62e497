//! Parsers for positive command-line numbers. With 0, a benchmark would measure nothing.

use std::str::FromStr;

pub fn count<T: FromStr + PartialOrd + From<u8>>(text: &str) -> Result<T, &'static str> {
    text.parse().ok().filter(|count| *count >= T::from(1)).ok_or("it must be a whole number, 1 or more")
}

pub fn factor(text: &str) -> Result<f64, &'static str> {
    let is_usable = |factor: &f64| factor.is_finite() && *factor > 0.0;
    text.parse().ok().filter(is_usable).ok_or("it must be a number above 0, such as 0.1")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parsers_accept_only_positive_numbers() {
        assert_eq!(["0", "1", "1.5", "x"].map(|text| count::<u32>(text).ok()), [None, Some(1), None, None]);
        assert_eq!(["0", "0.1", "-1", "inf"].map(|text| factor(text).ok()), [None, Some(0.1), None, None]);
    }
}
