//! The questions that were asked, with what to buy.

use super::super::PlanReport;
use super::super::words::{span, value};
use super::{escape, headings, table};
use crate::question::{Answer, Choice};
use crate::summary::Unit;

pub(super) fn answers(report: &PlanReport) -> String {
    report.answers.iter().map(answer).collect()
}

fn answer(answer: &Answer) -> String {
    let question = escape(&answer.question.to_string());
    let mut text = format!("<section><h2>{question}</h2>\n");
    match &answer.best {
        Some(best) => {
            text.push_str(&format!("<p class=\"good\"><b>{}</b></p>\n", escape(&best.what)));
            let commands: Vec<String> = best.commands.iter().map(|command| escape(command)).collect();
            if commands.is_empty() {
                text.push_str("<p>That is what there is: nothing has to change.</p>\n")
            } else {
                text.push_str(&format!("<pre>{}</pre>\n", commands.join("\n")))
            }
        }
        None => {
            let why = answer.why_none.as_deref().unwrap_or("the search found nothing");
            text.push_str(&format!("<p class=\"warning\">Nothing gives that: {}.</p>\n", escape(why)));
        }
    }
    let named = [("best", &answer.best), ("one less", &answer.one_less), ("today", &answer.today)];
    let named = named.into_iter().filter_map(|(name, choice)| Some((name, choice.as_ref()?)));
    let rows = named.chain(answer.others.iter().map(|choice| ("or", choice))).map(row);
    text.push_str(&table(
        &headings(["", "nodes", "90th percentile of waits", "cost a week", "seeds that keep it"]),
        rows,
    ));
    let notes: String = answer.notes.iter().map(|note| format!("<li>{}</li>", escape(note))).collect();
    text + &format!("<ul>{notes}</ul></section>\n")
}

fn row((name, choice): (&str, &Choice)) -> Vec<String> {
    let figures = &choice.figures;
    let cost = figures.cost.map_or_else(|| "unknown".to_owned(), |cost| value(Unit::Dollars, cost.p50));
    vec![
        name.to_owned(),
        escape(&choice.what),
        span(figures.p90_wait.p50),
        cost,
        format!("{} of {}", figures.met, figures.seeds),
    ]
}
