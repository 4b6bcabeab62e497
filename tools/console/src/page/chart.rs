//! Line charts as static SVG, redrawn with each live update of the page.

use jiff::Timestamp;

use crate::html::{Html, html};
use crate::text;

const WIDTH: f64 = 300.0;
const HEIGHT: f64 = 76.0;
/// Number of colours in the style sheet.
const COLOURS: usize = 5;

/// A time series. Its index in the chart selects its colour.
pub(super) struct Line {
    pub name: String,
    pub points: Vec<(Timestamp, f64)>,
}

pub(super) struct Chart<'a> {
    pub title: &'static str,
    pub unit: &'static str,
    /// Lower bound for the top of the y-axis, so that noise looks small.
    pub least: f64,
    pub lines: Vec<Line>,
    /// Times of leader changes.
    pub changes: &'a [Timestamp],
}

/// Returns the CSS class that colours the series at this index.
pub(super) fn colour(place: usize) -> String {
    format!("s{}", place % COLOURS)
}

impl Chart<'_> {
    pub(super) fn draw(&self) -> Html {
        let times = || self.lines.iter().flat_map(|line| line.points.iter().map(|(at, _)| *at));
        let (from, to) = (times().min().unwrap_or_default(), times().max().unwrap_or_default());
        let values = self.lines.iter().flat_map(|line| line.points.iter().map(|(_, value)| *value));
        let frame = Frame { from, to, top: values.fold(self.least, f64::max) * 1.1 };
        let is_inside = |at: &&Timestamp| **at > from && **at <= to;
        let legend = |(place, line): (usize, &Line)| {
            // The series of an unreachable member stops early, so its last value is stale.
            let last = line.points.last().filter(|(at, _)| *at == to);
            let last = last.map_or_else(|| "–".to_owned(), |(_, value)| short(*value));
            html!("<span><span class=\"dot {}\"></span>{} <b>{}</b></span>", colour(place), line.name, last)
        };
        let is_single = self.lines.len() == 1;
        html!(
            "<section class=\"card chart\"><header><h2>{}</h2><span class=\"muted\">{}</span></header><svg \
             aria-hidden=\"true\">{}<svg viewBox=\"0 0 300 76\" preserveAspectRatio=\"none\" width=\"100%\" \
             height=\"76\"><line class=\"base\" x1=\"0\" x2=\"300\" y1=\"76\" y2=\"76\"/>{}{}</svg></svg><div \
             class=\"times muted\">{}</div><div class=\"legend\">{}</div></section>",
            self.title,
            self.unit,
            frame.scale(),
            self.lines.iter().enumerate().map(|(place, line)| frame.line(place, line, is_single)).collect::<Html>(),
            self.changes.iter().filter(is_inside).map(|at| frame.change(*at)).collect::<Html>(),
            (to > from).then(|| html!("<span>{}</span><span>{}</span>", text::clock(from), text::clock(to))),
            self.lines.iter().enumerate().map(legend).collect::<Html>(),
        )
    }
}

/// The ranges of a chart's time axis and value axis.
struct Frame {
    from: Timestamp,
    to: Timestamp,
    top: f64,
}

impl Frame {
    fn x(&self, at: Timestamp) -> f64 {
        let since = |at: Timestamp| (at.as_millisecond() - self.from.as_millisecond()) as f64;
        since(at) / since(self.to).max(1.0) * WIDTH
    }

    fn y(&self, value: f64) -> f64 {
        HEIGHT - value / self.top * HEIGHT
    }

    /// Draws a labelled grid line at a round value.
    fn scale(&self) -> Html {
        let value = round_below(self.top);
        let y = self.y(value);
        let (line, label) = (format!("{y:.1}"), format!("{:.1}", y + 11.0));
        html!(
            "<line class=\"base\" x1=\"0\" x2=\"100%\" y1=\"{}\" y2=\"{}\"/><text x=\"0\" y=\"{}\">{}</text>",
            line,
            line,
            label,
            short(value)
        )
    }

    /// Draws a line, and the area below it if `is_filled`.
    fn line(&self, place: usize, line: &Line, is_filled: bool) -> Html {
        let point = |(at, value): &(Timestamp, f64)| format!("{:.1},{:.1}", self.x(*at), self.y(*value));
        let points = line.points.iter().map(point).collect::<Vec<_>>().join(" ");
        let area = line.points.last().filter(|_| is_filled).map(|(last, _)| {
            let end = format!("{:.1}", self.x(*last));
            html!("<polygon class=\"{}\" points=\"0,76 {} {},76\"/>", colour(place), points, end)
        });
        html!("{}<polyline class=\"{}\" points=\"{}\"/>", area, colour(place), points)
    }

    /// Draws the marker of a leader change.
    fn change(&self, at: Timestamp) -> Html {
        let x = format!("{:.1}", self.x(at));
        html!("<line class=\"change\" x1=\"{}\" x2=\"{}\" y1=\"0\" y2=\"76\"/>", x, x)
    }
}

/// Returns the largest of the values 1, 2, 5, 10, 20 and so on that isn't above `top`, which is positive.
fn round_below(top: f64) -> f64 {
    let power = 10_f64.powf(top.log10().floor());
    [5.0, 2.0].into_iter().map(|factor| factor * power).find(|value| *value <= top).unwrap_or(power)
}

/// Formats a number compactly: `0.8`, `12`, `1,204`.
pub(super) fn short(value: f64) -> String {
    if value < 10.0 && value.fract() != 0.0 { format!("{value:.1}") } else { text::grouped(value.round()) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn chart_scales_series_and_marks_leader_changes() {
        let at = |second| Timestamp::from_second(second).unwrap();
        let points = vec![(at(0), 0.0), (at(50), 100.0), (at(100), 1204.0)];
        let lines = vec![Line { name: "m0".to_owned(), points }];
        let changes = [at(0), at(50), at(200)];
        let chart =
            Chart { title: "Writes", unit: "a second", least: 1.0, lines, changes: &changes }.draw().into_string();
        assert!(chart.contains("points=\"0.0,76.0 150.0,70.3 300.0,6.9\""), "{chart}");
        assert_eq!(chart.matches("class=\"change\"").count(), 1);
        assert!(chart.contains("y=\"29.6\">1,000</text>") && chart.contains("<polygon"), "{chart}");
        assert!(chart.contains("m0 <b>1,204</b>"));
        let nothing = Chart { title: "Writes", unit: "", least: 1.0, lines: Vec::new(), changes: &[] };
        assert!(nothing.draw().into_string().contains("Writes"));
    }

    #[test]
    fn grid_line_is_at_round_value_below_top() {
        assert_eq!([1.1, 4.9, 5.0, 19.0, 660.0, 0.3].map(round_below).map(short), ["1", "2", "5", "10", "500", "0.2"]);
        assert_eq!([0.0, 0.84, 12.6, 1204.0].map(short), ["0", "0.8", "13", "1,204"]);
    }
}
