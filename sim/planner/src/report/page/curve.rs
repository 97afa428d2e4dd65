//! Renders the curve of cost against wait around an answer. Its labels are ordinary text of the page, which stays
//! readable on a phone.

use super::super::text::{span, value};
use super::{escape, table};
use crate::question::{Answer, CurvePoint};
use crate::summary::Unit;

/// The margin between the points and each side of the chart, in percent of the width.
const MARGIN: f64 = 6.0;
/// The top of the cost axis, as a multiple of the highest cost.
const ABOVE: f64 = 1.25;

/// Renders the chart and a table of its points. If prices are unknown, only the table is rendered.
pub(super) fn curve(answer: &Answer) -> String {
    if !answer.shows_curve() {
        return String::new();
    }
    let shows = escape(&answer.curve_shows);
    let row = |(at, point): (usize, &CurvePoint)| {
        let cost = point.cost_per_month.map_or("unknown".to_owned(), |cost| answer.dollars(cost));
        let cells = [format!("{}: {}", point_label(at), escape(&point.what)), cost, span(point.wait_seconds)];
        cells.map(|cell| if point.is_answer { format!("<b>{cell}</b>") } else { cell }).to_vec()
    };
    let headings = ["nodes".to_owned(), format!("cost {}", answer.cost_is_for()), shows.clone()];
    let axes =
        ChartAxes { period: answer.cost_is_for(), shows: &shows, format_cost: &|cost| answer.dollars(cost) };
    let chart = chart(&answer.curve, &axes, "nodes").unwrap_or_default();
    chart + &table(&headings, answer.curve.iter().enumerate().map(row))
}

/// Renders the purchases in a table, and in charts of their price against the mean wait and the weighted one.
pub(super) fn render_purchases(answer: &Answer) -> String {
    let purchases = answer.list_shown_purchases();
    let mut rows = answer.tabulate_comparison().into_iter();
    let headings = Vec::from_iter(rows.next().iter().flatten().map(|heading| escape(heading)));
    let rows = rows.zip(&purchases).enumerate().map(|(at, (mut row, purchase))| {
        let mark = if purchase.is_advised { " (advised)" } else { "" };
        row[0] = format!("{}: {}{mark}", point_label(at), row[0]);
        let cells = row.iter().map(|cell| escape(cell));
        cells.map(|cell| if purchase.is_advised { format!("<b>{cell}</b>") } else { cell }).collect()
    });
    let mut html = table(&headings, rows);

    let names = ["mean wait".to_owned(), format!("mean wait weighted by {}", answer.name_work())];
    for (at, shows) in names.iter().enumerate() {
        // A purchase with an unknown price comes last, so the others keep their letters.
        let priced = purchases.iter().filter(|purchase| purchase.dollars_per_month.is_some());
        let points = Vec::from_iter(priced.map(|purchase| CurvePoint {
            what: purchase.what.clone(),
            cost_per_month: purchase.dollars_per_month,
            wait_seconds: purchase.find_mean_waits()[at],
            is_answer: purchase.is_advised,
        }));
        let axes =
            ChartAxes { period: "a month", shows, format_cost: &|cost| value(Unit::Dollars, cost.round()) };
        html += &chart(&points, &axes, "offers").unwrap_or_default();
    }
    html
}

struct ChartAxes<'a> {
    /// The time that costs cover, such as `a month`.
    period: &'a str,
    /// The name of the wait, as HTML.
    shows: &'a str,
    format_cost: &'a dyn Fn(f64) -> String,
}

/// Returns the letter that labels point `at`. A number could be mistaken for a number of nodes.
fn point_label(at: usize) -> char {
    ('A'..='Z').nth(at).unwrap_or('Z')
}

/// Renders the chart of the curve, or returns `None` if a price is unknown or an axis would have no extent. The wait
/// axis is logarithmic, since one node fewer often multiplies the wait.
fn chart(points: &[CurvePoint], axes: &ChartAxes<'_>, line_class: &str) -> Option<String> {
    let ChartAxes { period, shows, format_cost } = axes;
    let costs: Vec<f64> = points.iter().map(|point| point.cost_per_month).collect::<Option<_>>()?;
    let top = Some(costs.iter().copied().fold(0.0, f64::max) * ABOVE).filter(|top| *top > 0.0)?;
    let log = |seconds: f64| libm::log(seconds + 60.0);
    let waits = || points.iter().map(|point| point.wait_seconds);
    let longest = waits().reduce(f64::max)?;
    let shortest = waits().reduce(f64::min)?;
    let width = Some(log(longest) - log(shortest)).filter(|width| *width > 0.0)?;
    let mut path = String::new();
    let mut dots = String::new();
    for (at, (point, cost)) in points.iter().zip(costs).enumerate() {
        let x = MARGIN + (100.0 - 2.0 * MARGIN) * (log(point.wait_seconds) - log(shortest)) / width;
        let y = 100.0 - 100.0 * cost / top;
        path.push_str(&format!("{}{x:.1} {y:.1}", if at == 0 { 'M' } else { 'L' }));
        let class = if point.is_answer { " class=\"chosen\"" } else { "" };
        dots.push_str(&format!("<b{class} style=\"left:{x:.1}%;top:{y:.1}%\">{}</b>", point_label(at)));
    }
    let [top, half] = [top, top / 2.0].map(format_cost);
    Some(format!(
        "<h3>Cost {period} against {shows}</h3>\n<div class=\"chart\"><div class=\"high\"><span>{top}</span><span>{half}</span>\
         <span>$0</span></div><div class=\"curve\"><svg viewBox=\"0 0 100 100\" preserveAspectRatio=\"none\" role=\"img\" \
         aria-label=\"Cost against wait; the table has the figures\"><path class=\"{line_class}\" d=\"{path}\"/></svg>{dots}</div>\
         <div class=\"long\"><span>{}</span><span>logarithmic</span><span>{}</span></div></div>\n",
        span(shortest),
        span(longest)
    ))
}
