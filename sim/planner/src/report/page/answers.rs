//! Renders the questions that were asked, with what to buy.

use super::super::PlanReport;
use super::verdicts::with_code;
use super::{curve, escape, table};
use crate::question::Answer;

/// Renders the top of the page: the main sentence and the curve of each answer.
pub(super) fn headlines(report: &PlanReport) -> String {
    let headline = |answer: &Answer| {
        // The effect of a requested change is not a recommendation, so it is not shown in green.
        let class = match &answer.best {
            None => " warning",
            Some(_) if answer.question.is_about_a_change() || !answer.never_start.is_empty() => "",
            Some(_) => " good",
        };
        let sentence = with_code(&answer.sentence);
        let caveat = |caveat: &String| format!("<p class=\"warning\">{}</p>\n", with_code(caveat));
        let caveats: String = answer.caveats.iter().map(caveat).collect();
        let largest =
            answer.largest_runs().map(|wait| format!("<p>{}</p>\n", escape(&wait))).unwrap_or_default();
        format!(
            "<section><p class=\"sentence{class}\">{sentence}</p>\n{largest}{caveats}{}</section>\n",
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
    let mut rows =
        answer.table().into_iter().map(|row| row.iter().map(|cell| escape(cell)).collect::<Vec<_>>());
    if let Some(headings) = rows.next() {
        text.push_str(&table(&headings, rows));
    }
    let notes: String = answer.remarks().iter().map(|note| format!("<li>{}</li>", with_code(note))).collect();
    text + &format!("<ul class=\"remarks\">{notes}</ul></section>\n")
}
