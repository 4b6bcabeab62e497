//! Median of a few measurements.

/// Returns the median. For an even number of values it is the mean of the middle two, and without values it is NaN.
pub fn median(mut values: Vec<f64>) -> f64 {
    values.sort_by(f64::total_cmp);
    match values.len() {
        0 => f64::NAN,
        n if n % 2 == 1 => values[n / 2],
        n => f64::midpoint(values[n / 2 - 1], values[n / 2]),
    }
}

/// Reads the number of measurements from the command line.
pub fn rounds(text: &str) -> Result<usize, &'static str> {
    text.parse().ok().filter(|rounds| *rounds > 0).ok_or("it must be a whole number, 1 or more")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_median_of_an_even_number_lies_between_the_middle_two() {
        assert_eq!(median(vec![9.0, 1.0, 3.0]), 3.0);
        assert_eq!(median(vec![4.0, 1.0, 3.0, 9.0]), 3.5);
    }

    #[test]
    fn a_median_needs_a_round() {
        assert_eq!(["0", "1", "x"].map(|text| rounds(text).ok()), [None, Some(1), None]);
    }
}
