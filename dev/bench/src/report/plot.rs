//! Plots the results of etcd and Quorate as SVG, on logarithmic axes.

use std::path::PathBuf;

use quorate_e2e::binaries::Flavour;
use serde::{Deserialize, Serialize};

use super::table::{FLAVOURS, column};

/// Number of panels beside each other, and the size of a panel in pixels.
const COLUMNS: usize = 3;
const WIDTH: f64 = 260.0;
const HEIGHT: f64 = 190.0;
/// Space around the axes of a panel. The title is above, the numbers are to the left and below.
const LEFT: f64 = 48.0;
const RIGHT: f64 = 22.0;
const TOP: f64 = 30.0;
const BOTTOM: f64 = 26.0;
/// Height of the legend above all panels.
const LEGEND: f64 = 36.0;

const STYLE: &str = "text { fill: #444 } .title { font-weight: bold } path { stroke: #ccc }
polyline { fill: none; stroke-width: 2 }
polyline.upstream { stroke: #d9730d; stroke-dasharray: 5 3 } polyline.quorate { stroke: #2f7de1 }
circle.upstream { fill: #d9730d } circle.quorate { fill: #2f7de1 }
@media (prefers-color-scheme: dark) { text { fill: #bbb } path { stroke: #444 } }";

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Plot {
    /// Where a benchmark that runs alone writes the plot.
    pub file: PathBuf,
    /// What the horizontal axes count.
    pub across: String,
    pub panels: Vec<Panel>,
}

/// A chart of one metric, with a curve per server.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Panel {
    pub title: String,
    pub unit: String,
    /// Points of each server, in the order of [`FLAVOURS`]. All are finite.
    pub curves: [Vec<(f64, f64)>; 2],
}

impl Plot {
    pub fn svg(&self) -> String {
        let Plot { across, panels, .. } = self;
        let width = WIDTH * COLUMNS as f64;
        let height = LEGEND + HEIGHT * panels.len().div_ceil(COLUMNS) as f64;
        let mut text = format!(
            "<svg xmlns=\"http://www.w3.org/2000/svg\" viewBox=\"0 0 {width} {height}\" font-family=\"sans-serif\" \
             font-size=\"11\">\n<style>{STYLE}</style>\n"
        );
        let mut x = LEFT;
        for flavour in FLAVOURS {
            text += &polyline(flavour, &[(x, 16.0), (x + 30.0, 16.0)]);
            text += &format!("<text x=\"{}\" y=\"20\">{}</text>\n", x + 36.0, column(flavour));
            x += 110.0;
        }
        text += &format!("<text x=\"{x}\" y=\"20\">across: number of {across}; all axes are logarithmic</text>\n");
        for (at, panel) in panels.iter().enumerate() {
            let (column, row) = (at % COLUMNS, at / COLUMNS);
            text +=
                &format!("<g transform=\"translate({} {})\">\n", WIDTH * column as f64, LEGEND + HEIGHT * row as f64);
            text += &panel.draw();
            text += "</g>\n";
        }
        text + "</svg>\n"
    }
}

impl Panel {
    fn draw(&self) -> String {
        let points = || self.curves.iter().flatten();
        let x_axis = Axis::over(points().map(|(x, _)| *x), LEFT, WIDTH - RIGHT);
        let y_axis = Axis::over(points().map(|(_, y)| *y), HEIGHT - BOTTOM, TOP);
        let mut text = format!("<text class=\"title\" x=\"{LEFT}\" y=\"18\">{}, {}</text>\n", self.title, self.unit);
        for value in x_axis.ticks() {
            let x = x_axis.position(value);
            text += &format!("<path d=\"M{x:.1} {:.1}V{:.1}\"/>", y_axis.start, y_axis.end);
            let y = y_axis.start + 15.0;
            text += &format!("<text x=\"{x:.1}\" y=\"{y:.1}\" text-anchor=\"middle\">{}</text>\n", short(value));
        }
        for value in y_axis.ticks() {
            let y = y_axis.position(value);
            text += &format!("<path d=\"M{:.1} {y:.1}H{:.1}\"/>", x_axis.start, x_axis.end);
            let (x, y) = (x_axis.start - 6.0, y + 4.0);
            text += &format!("<text x=\"{x:.1}\" y=\"{y:.1}\" text-anchor=\"end\">{}</text>\n", short(value));
        }
        for (flavour, curve) in FLAVOURS.into_iter().zip(&self.curves) {
            // A logarithmic axis has no zero.
            let drawn = curve.iter().filter(|(x, y)| *x > 0.0 && *y > 0.0);
            let positions: Vec<_> = drawn.map(|(x, y)| (x_axis.position(*x), y_axis.position(*y))).collect();
            text += &polyline(flavour, &positions);
            for (x, y) in positions {
                text += &format!("<circle class=\"{flavour}\" cx=\"{x:.1}\" cy=\"{y:.1}\" r=\"3\"/>\n");
            }
        }
        text
    }
}

fn polyline(flavour: Flavour, points: &[(f64, f64)]) -> String {
    let points: Vec<String> = points.iter().map(|(x, y)| format!("{x:.1},{y:.1}")).collect();
    format!("<polyline class=\"{flavour}\" points=\"{}\"/>\n", points.join(" "))
}

/// A logarithmic axis between two powers of ten.
struct Axis {
    /// Exponents of both ends.
    from: i32,
    to: i32,
    /// Positions of both ends in pixels.
    start: f64,
    end: f64,
}

impl Axis {
    /// Returns an axis that includes all positive values.
    fn over(values: impl Iterator<Item = f64>, start: f64, end: f64) -> Axis {
        let exponents: Vec<f64> = values.filter(|value| *value > 0.0).map(f64::log10).collect();
        let min = exponents.iter().copied().reduce(f64::min).unwrap_or_default();
        let max = exponents.iter().copied().reduce(f64::max).unwrap_or_default();
        let from = min.floor() as i32;
        Axis { from, to: (max.ceil() as i32).max(from + 1), start, end }
    }

    /// Returns the powers of ten on the axis.
    fn ticks(&self) -> impl Iterator<Item = f64> {
        (self.from..=self.to).map(|exponent| 10_f64.powi(exponent))
    }

    fn position(&self, value: f64) -> f64 {
        let share = (value.log10() - f64::from(self.from)) / f64::from(self.to - self.from);
        self.start + share * (self.end - self.start)
    }
}

/// Formats a number with an SI suffix, such as `10k`.
pub fn short(number: f64) -> String {
    if number >= 1e6 {
        format!("{}M", number / 1e6)
    } else if number >= 1e3 {
        format!("{}k", number / 1e3)
    } else {
        number.to_string()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn panel(upstream: &[(f64, f64)], quorate: &[(f64, f64)]) -> Panel {
        Panel { title: "a start".into(), unit: "ms".into(), curves: [upstream.to_vec(), quorate.to_vec()] }
    }

    #[test]
    fn linear_growth_is_drawn_as_diagonal() {
        let drawn = panel(&[], &[(1e4, 1.0), (1e5, 10.0), (1e6, 100.0)]).draw();
        assert!(drawn.contains("points=\"48.0,164.0 143.0,97.0 238.0,30.0\""), "{drawn}");
        for mark in ["10k", "100k", "1M", "1", "10", "100"] {
            assert!(drawn.contains(&format!(">{mark}</text>")), "{mark} in {drawn}");
        }
    }

    #[test]
    fn zero_values_are_omitted() {
        let drawn = panel(&[(1e4, 0.0), (1e5, 0.02)], &[(1e4, 0.0)]).draw();
        assert_eq!(drawn.matches("<circle").count(), 1);
        assert!(drawn.contains(">0.01</text>") && !drawn.contains("NaN") && !drawn.contains("inf"), "{drawn}");
    }

    #[test]
    fn panels_are_laid_out_in_rows() {
        let one = panel(&[(1e4, 1.0)], &[(1e4, 2.0)]);
        let drawn = Plot { file: PathBuf::new(), across: "keys".into(), panels: vec![one; 7] }.svg();
        assert!(drawn.contains("viewBox=\"0 0 780 606\""), "{drawn}");
        assert_eq!(drawn.matches("<g ").count(), 7);
        assert!(drawn.contains("translate(0 416)") && drawn.ends_with("</svg>\n"));
    }
}
