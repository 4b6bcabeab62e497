//! Line charts as static SVG, redrawn with each live update of the page.

use jiff::Timestamp;

use crate::html::{Html, html};
use crate::text;

const WIDTH: f64 = 300.0;
const HEIGHT: f64 = 76.0;
/// Number of colours in the style sheet.
const COLOURS: usize = 5;

/// A time series. Its index in the chart selects its colour.
pub(super) struct Series {
    pub name: String,
    pub points: Vec<(Timestamp, f64)>,
}

pub(super) struct Chart<'a> {
    pub title: &'static str,
    pub unit: &'static str,
    /// Lower bound for the top of the y-axis, so that noise looks small.
    pub min_top: f64,
    pub lines: Vec<Series>,
    /// Times of leader changes.
    pub leader_changes: &'a [Timestamp],
}

/// Returns the CSS class that colours the series at this index.
pub(super) fn colour(index: usize) -> String {
    format!("s{}", index % COLOURS)
}

impl Chart<'_> {
    pub(super) fn draw(&self) -> Html {
        let times = || self.lines.iter().flat_map(|line| line.points.iter().map(|(at, _)| *at));
        let (from, to) = (times().min().unwrap_or_default(), times().max().unwrap_or_default());
        let values = self.lines.iter().flat_map(|line| line.points.iter().map(|(_, value)| *value));
        let axes = Axes { from, to, top: values.fold(self.min_top, f64::max) * 1.1 };
        let is_inside = |at: &&Timestamp| **at > from && **at <= to;
        let legend = |(index, line): (usize, &Series)| {
            // The series of an unreachable member stops early, so its last value is stale.
            let last = line.points.last().filter(|(at, _)| *at == to);
            let last = last.map_or_else(|| "–".to_owned(), |(_, value)| format_compact(*value));
            html!("<span><span class=\"dot {}\"></span>{} <b>{}</b></span>", colour(index), line.name, last)
        };
        let is_single = self.lines.len() == 1;
        html!(
            "<section class=\"card chart\"><header><h2>{}</h2><span class=\"muted\">{}</span></header><svg \
             aria-hidden=\"true\">{}<svg viewBox=\"0 0 300 76\" preserveAspectRatio=\"none\" width=\"100%\" \
             height=\"76\"><line class=\"base\" x1=\"0\" x2=\"300\" y1=\"76\" y2=\"76\"/>{}{}</svg></svg><div \
             class=\"times muted\">{}</div><div class=\"legend\">{}</div></section>",
            self.title,
            self.unit,
            axes.grid_line(),
            self.lines.iter().enumerate().map(|(index, line)| axes.line(index, line, is_single)).collect::<Html>(),
            self.leader_changes.iter().filter(is_inside).map(|at| axes.leader_marker(*at)).collect::<Html>(),
            (to > from).then(|| html!("<span>{}</span><span>{}</span>", text::local_time(from), text::local_time(to))),
            self.lines.iter().enumerate().map(legend).collect::<Html>(),
        )
    }
}

/// The ranges of a chart's time axis and value axis.
struct Axes {
    from: Timestamp,
    to: Timestamp,
    top: f64,
}

impl Axes {
    fn x(&self, at: Timestamp) -> f64 {
        let since = |at: Timestamp| (at.as_millisecond() - self.from.as_millisecond()) as f64;
        since(at) / since(self.to).max(1.0) * WIDTH
    }

    fn y(&self, value: f64) -> f64 {
        HEIGHT - value / self.top * HEIGHT
    }

    /// Draws a labelled grid line at a round value.
    fn grid_line(&self) -> Html {
        let value = round_below(self.top);
        let y = self.y(value);
        let (line, label) = (format!("{y:.1}"), format!("{:.1}", y + 11.0));
        html!(
            "<line class=\"base\" x1=\"0\" x2=\"100%\" y1=\"{}\" y2=\"{}\"/><text x=\"0\" y=\"{}\">{}</text>",
            line,
            line,
            label,
            format_compact(value)
        )
    }

    /// Draws a line, and the area below it if `is_filled`.
    fn line(&self, index: usize, line: &Series, is_filled: bool) -> Html {
        let point = |(at, value): &(Timestamp, f64)| format!("{:.1},{:.1}", self.x(*at), self.y(*value));
        let points = line.points.iter().map(point).collect::<Vec<_>>().join(" ");
        let area = line.points.last().filter(|_| is_filled).map(|(last, _)| {
            let end = format!("{:.1}", self.x(*last));
            html!("<polygon class=\"{}\" points=\"0,76 {} {},76\"/>", colour(index), points, end)
        });
        html!("{}<polyline class=\"{}\" points=\"{}\"/>", area, colour(index), points)
    }

    /// Draws the marker of a leader change.
    fn leader_marker(&self, at: Timestamp) -> Html {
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
pub(super) fn format_compact(value: f64) -> String {
    if value < 10.0 && value.fract() != 0.0 { format!("{value:.1}") } else { text::grouped(value.round()) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn chart_scales_series_and_marks_leader_changes() {
        let at = |second| Timestamp::from_second(second).unwrap();
        let points = vec![(at(0), 0.0), (at(50), 100.0), (at(100), 1204.0)];
        let lines = vec![Series { name: "m0".to_owned(), points }];
        let leader_changes = [at(0), at(50), at(200)];
        let chart = Chart { title: "Writes", unit: "a second", min_top: 1.0, lines, leader_changes: &leader_changes }
            .draw()
            .into_string();
        assert!(chart.contains("points=\"0.0,76.0 150.0,70.3 300.0,6.9\""), "{chart}");
        assert_eq!(chart.matches("class=\"change\"").count(), 1);
        assert!(chart.contains("y=\"29.6\">1,000</text>") && chart.contains("<polygon"), "{chart}");
        assert!(chart.contains("m0 <b>1,204</b>"));
        let nothing = Chart { title: "Writes", unit: "", min_top: 1.0, lines: Vec::new(), leader_changes: &[] };
        assert!(nothing.draw().into_string().contains("Writes"));
    }

    #[test]
    fn grid_line_is_at_round_value_below_top() {
        assert_eq!(
            [1.1, 4.9, 5.0, 19.0, 660.0, 0.3].map(round_below).map(format_compact),
            ["1", "2", "5", "10", "500", "0.2"]
        );
        assert_eq!([0.0, 0.84, 12.6, 1204.0].map(format_compact), ["0", "0.8", "13", "1,204"]);
    }
}
