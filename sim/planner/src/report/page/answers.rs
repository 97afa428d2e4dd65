//! Renders the questions that were asked, with what to buy.

use super::super::PlanReport;
use super::verdicts::{render_paragraphs, with_code};
use super::{curve, escape, table};
use crate::question::Answer;
use crate::report::chart;
use crate::summary::text::span;

/// Renders the top of the page: the main sentence and the curve of each answer.
pub(super) fn headlines(report: &PlanReport) -> String {
    let headline = |answer: &Answer| {
        // The effect of a requested change is not a recommendation, so it is not shown in green.
        let class = match &answer.best {
            None if !answer.tabulate_comparison().is_empty() => "",
            Some(_) if answer.find_advised_server().is_some() => "",
            None => " warning",
            Some(_) if answer.question.is_about_a_change() || !answer.never_start.is_empty() => "",
            Some(_) => " good",
        };
        let sentence = with_code(&answer.headline.sentence);
        let caveat = |caveat: &String| format!("<p class=\"warning\">{}</p>\n", with_code(caveat));
        // The first caveats describe the policies, which the table and the chart show instead.
        let caveats: String =
            answer.caveats.iter().skip(answer.list_policies().count()).map(caveat).collect();
        let comparison = if answer.purchases.is_empty() {
            render_rows(answer.tabulate_comparison()) + &chart_policies(answer)
        } else {
            curve::render_purchases(answer)
        };
        let details = render_paragraphs(&answer.headline.details);
        format!(
            "<section><p class=\"sentence{class}\">{sentence}</p>\n{details}{comparison}{caveats}{}</section>\n",
            curve::curve(answer)
        )
    };
    report.answers.iter().map(headline).collect()
}

pub(super) fn answers(report: &PlanReport) -> String {
    report.answers.iter().map(answer).collect()
}

fn answer(answer: &Answer) -> String {
    let question = escape(&answer.question.to_string());
    let mut text = format!("<section><h2>{question}</h2>\n");
    match answer.best.as_ref().map(|best| &best.commands) {
        Some(commands) if commands.is_empty() => {
            text.push_str("<p>That is what there is: nothing has to change.</p>\n")
        }
        Some(commands) => text.push_str(&format!("<pre>{}</pre>\n", escape(&commands.join("\n")))),
        None => {}
    }
    text.push_str(&render_rows(answer.table()));
    text.push_str(&render_rows(answer.tabulate_ranking()));
    let notes: String = answer
        .list_policies()
        .map(ToString::to_string)
        .chain(answer.remarks())
        .map(|note| format!("<li>{}</li>", with_code(&note)))
        .collect();
    text + &format!("<ul class=\"remarks\">{notes}</ul></section>\n")
}

fn render_rows(rows: Vec<Vec<String>>) -> String {
    let mut rows = rows.into_iter().map(|row| row.iter().map(|cell| escape(cell)).collect::<Vec<_>>());
    rows.next().map(|headings| table(&headings, rows)).unwrap_or_default()
}

/// Renders two bars for each policy, for its short and its long runs. Each reaches the mean, and then the 99th percentile.
fn chart_policies(answer: &Answer) -> String {
    let all = answer.list_policies().flat_map(|effect| [effect.short_runs, effect.long_runs]).flatten();
    let Some(max) = all.map(|times| times.p99.max(times.mean)).reduce(f64::max) else { return String::new() };
    let mut html = String::from(
        r#"<p class="legend"><span><i class="part0"></i>mean</span><span><i class="part1"></i>99th percentile</span></p>"#,
    );
    for effect in answer.list_policies() {
        html += &format!("<div class=\"stack\"><b>{}</b><br>", escape(&effect.format_label()));
        for (name, times) in [("Runs up to 1h", effect.short_runs), ("Longer runs", effect.long_runs)] {
            let Some(times) = times else { continue };
            let bar = chart::bar(&[times.mean, (times.p99 - times.mean).max(0.0)], max);
            html += &format!("<small>{name}: {}, p99 {}</small>{bar}", span(times.mean), span(times.p99));
        }
        html += "</div>\n";
    }
    html
}
