//! The curve of cost against wait around an answer. Its labels are text of the page, which stays readable on a phone.

use super::super::text::span;
use super::{escape, table};
use crate::question::{Answer, CurvePoint};

/// The points keep this much of the width, in percent, away from each side.
const MARGIN: f64 = 6.0;
/// The axis of costs ends at so many times the highest one.
const ABOVE: f64 = 1.25;

/// The chart, and a table of its points. Without prices there is only the table.
pub(super) fn curve(answer: &Answer) -> String {
    if answer.curve.len() < 2 {
        return String::new();
    }
    let shows = escape(&answer.curve_shows);
    let row = |(at, point): (usize, &CurvePoint)| {
        let cost = point.cost_per_month.map_or("unknown".to_owned(), |cost| answer.dollars(cost));
        let cells = [format!("{}: {}", point_label(at), escape(&point.what)), cost, span(point.wait_seconds)];
        cells.map(|cell| if point.is_answer { format!("<b>{cell}</b>") } else { cell }).to_vec()
    };
    let headings = ["nodes".to_owned(), format!("cost {}", answer.cost_is_for()), shows.clone()];
    chart(answer, &shows).unwrap_or_default() + &table(&headings, answer.curve.iter().enumerate().map(row))
}

/// The name of a point. A number would be taken for one of nodes.
fn point_label(at: usize) -> char {
    ('A'..='Z').nth(at).unwrap_or('Z')
}

/// Waits are on a logarithmic axis, since a node less often multiplies them.
fn chart(answer: &Answer, shows: &str) -> Option<String> {
    let points = &answer.curve;
    let period = answer.cost_is_for();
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
    let [top, half] = [top, top / 2.0].map(|cost| answer.dollars(cost));
    Some(format!(
        "<h3>Cost {period} against {shows}</h3>\n<div class=\"chart\"><div class=\"high\"><span>{top}</span><span>{half}</span>\
         <span>$0</span></div><div class=\"curve\"><svg viewBox=\"0 0 100 100\" preserveAspectRatio=\"none\" role=\"img\" \
         aria-label=\"Cost against wait; the table below has the figures\"><path class=\"nodes\" d=\"{path}\"/></svg>{dots}</div>\
         <div class=\"long\"><span>{}</span><span>logarithmic</span><span>{}</span></div></div>\n",
        span(shortest),
        span(longest)
    ))
}
