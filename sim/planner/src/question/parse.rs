//! Parses a question that a person has typed.

use std::fmt;
use std::str::FromStr;

use tidegate_scheduler::allowance::Period;
use tidegate_scheduler::resources::Tier;

use super::duration;
use super::forms::{Question, QuestionKind, QuotaChange, ServerChange, list_of_forms};
use super::target::{JobsOf, Statistic, Target, TargetLimit};

/// The maximum amount of money in a question: a trillion dollars.
const MAX_MONEY: f64 = 1e12;

/// The error returned when a text is not a valid question. Its message lists all valid forms.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub struct QuestionError {
    /// The part of the text that could not be parsed.
    pub part: String,
    pub reason: String,
}

impl fmt::Display for QuestionError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "`{}`: {}. These can be asked:\n{}", self.part, self.reason, list_of_forms())
    }
}

impl FromStr for Question {
    type Err = QuestionError;

    fn from_str(text: &str) -> Result<Question, QuestionError> {
        let mut kind = QuestionKind::Targets;
        let mut targets = Vec::new();
        for part in with_plain_commas(text).split(',').map(str::trim) {
            let refuse = |reason: &str| QuestionError { part: part.to_owned(), reason: reason.to_owned() };
            match read_part(part).map_err(refuse)? {
                Part::Target(target) => targets.push(target),
                Part::Kind(_) if kind != QuestionKind::Targets => {
                    return Err(refuse("a question asks for one thing; ask this separately"));
                }
                Part::Kind(parsed) => kind = parsed,
            }
        }
        let takes_targets =
            matches!(kind, QuestionKind::Targets | QuestionKind::Buy | QuestionKind::LowPriority);
        if !takes_targets && !targets.is_empty() {
            let reason = "this has no target; ask for the target alone".to_owned();
            return Err(QuestionError { part: text.to_owned(), reason });
        }
        Ok(Question { kind, targets })
    }
}

/// Normalises `text` so that commas appear only between its parts. Removes the comma in `1,500`, and replaces the
/// question mark after `what should we buy?` with a comma.
fn with_plain_commas(text: &str) -> String {
    let is_in_number = |at: usize| {
        let digits = text[at + 1..].chars().take_while(char::is_ascii_digit).count();
        digits == 3 && text[..at].ends_with(|c: char| c.is_ascii_digit())
    };
    let kept = text.char_indices().filter(|(at, c)| *c != ',' || !is_in_number(*at));
    kept.map(|(_, c)| c).collect::<String>().trim_end().replace("? ", ",")
}

enum Part {
    Kind(QuestionKind),
    Target(Target),
}

fn read_part(part: &str) -> Result<Part, &'static str> {
    let part = [" under ", " below "].iter().fold(part.to_owned(), |part, token| part.replace(token, " < "));
    let part = part.trim_end_matches('?');
    let (subject, limit) = part.split_once('<').unwrap_or((part, ""));
    let (limit, of) = limit.split_once(" for ").unwrap_or((limit, ""));
    // Also accept spellings such as `<= 1 h` and `500 / week`.
    let limit: String = limit.trim_start_matches('=').split_whitespace().collect();
    let mut tokens: Vec<&str> = subject.split_whitespace().collect();
    if part.contains('<') {
        tokens.extend(["<", &limit]);
    }
    if !of.is_empty() {
        tokens.push("for");
        tokens.extend(of.split_whitespace());
    }
    let (tokens, jobs) = match tokens.as_slice() {
        [tokens @ .., "for", "team", team] => (tokens, JobsOf::Team((*team).to_owned())),
        [tokens @ .., "for" | "in", "pool", pool] => (tokens, JobsOf::Pool((*pool).to_owned())),
        tokens => (tokens, JobsOf::All),
    };
    let lower: Vec<String> = tokens.iter().map(|token| token.to_lowercase()).collect();
    let lower: Vec<&str> = lower.iter().map(String::as_str).collect();
    let limit = match lower.as_slice() {
        [] => return Err("there is no question"),
        ["nodes"] if jobs == JobsOf::All => return Ok(Part::Kind(QuestionKind::Nodes)),
        ["how", "much", "low-priority"] if jobs == JobsOf::All => {
            return Ok(Part::Kind(QuestionKind::LowPriority));
        }
        ["what", "should", "we" | "i", "buy"] | ["what", "to", "buy"] | ["buy"] if jobs == JobsOf::All => {
            return Ok(Part::Kind(QuestionKind::Buy));
        }
        ["which", "policy" | "policies"] if jobs == JobsOf::All => {
            return Ok(Part::Kind(QuestionKind::Policies));
        }
        [count, kind] if kind.starts_with("own:") => return parse_servers(count, tokens[1], jobs),
        [nodes, "node" | "nodes"] => return parse_node_change(nodes, jobs),
        [vcpu, "vcpu" | "vcpus", "of", _] => return parse_quota(vcpu, Tier::Dedicated, tokens[3], jobs),
        [vcpu, "low-priority", "vcpu" | "vcpus", "of", _] => {
            return parse_quota(vcpu, Tier::LowPriority, tokens[4], jobs);
        }
        ["cost", "<", amount] => parse_cost(amount)?,
        [statistic, measure @ ("wait" | "delay"), "<", below] => {
            let known = Statistic::ALL.iter().find(|(_, name)| name == statistic);
            let (statistic, _) = *known.ok_or("begin with median, p90, p95, p99, worst, mean or weighted")?;
            let below = duration::read(below).ok_or("write the time like 90s, 10min, 1.5 hours or 2d")?;
            match *measure {
                "wait" => TargetLimit::Wait { statistic, below },
                _ => TargetLimit::Delay { statistic, below },
            }
        }
        _ => return Err("the planner does not know this question"),
    };
    Ok(Part::Target(Target { limit, jobs }))
}

fn parse_node_change(nodes: &str, jobs: JobsOf) -> Result<Part, &'static str> {
    let is_change =
        |change: &i32| nodes.starts_with(['+', '-']) && (1..=100_000).contains(&change.unsigned_abs());
    let nodes =
        nodes.parse().ok().filter(is_change).ok_or("begin with the change in nodes, such as +2 or -1")?;
    match jobs {
        JobsOf::All => Ok(Part::Kind(QuestionKind::MoreNodes(nodes, None))),
        JobsOf::Pool(pool) => Ok(Part::Kind(QuestionKind::MoreNodes(nodes, Some(pool)))),
        JobsOf::Team(_) => Err("a pool has nodes, not a team"),
    }
}

fn parse_servers(count: &str, kind: &str, jobs: JobsOf) -> Result<Part, &'static str> {
    let count = count.strip_prefix('+').and_then(|count| count.parse().ok());
    let count = count
        .filter(|count| (1..=1000).contains(count))
        .ok_or("begin with the servers to add, from +1 to +1000")?;
    let pool = match jobs {
        JobsOf::All => None,
        JobsOf::Pool(pool) => Some(pool),
        JobsOf::Team(_) => return Err("a pool has servers, not a team"),
    };
    Ok(Part::Kind(QuestionKind::MoreServers(ServerChange { count, kind: kind.to_owned(), pool })))
}

fn parse_quota(vcpu: &str, tier: Tier, family: &str, jobs: JobsOf) -> Result<Part, &'static str> {
    let reason = "begin with the change in vCPU, such as +8 or -16";
    let team = match jobs {
        JobsOf::All => None,
        JobsOf::Team(team) => Some(team),
        JobsOf::Pool(_) => return Err("a region or a team has quota, not a pool"),
    };
    if !vcpu.starts_with(['+', '-']) {
        return Err(reason);
    }
    let vcpu: i64 = vcpu.parse::<i32>().map_err(|_| reason)?.into();
    match vcpu {
        0 => Err(reason),
        _ => Ok(Part::Kind(QuestionKind::Quota(QuotaChange { vcpu, tier, family: family.to_owned(), team }))),
    }
}

fn parse_cost(amount: &str) -> Result<TargetLimit, &'static str> {
    let reason = "write the money like 500/week; the period is hour, day, week, month or year";
    let amount = amount.trim_start_matches('$');
    let (dollars, rest) =
        amount.split_at(amount.find(|c: char| !c.is_ascii_digit() && c != '.').ok_or(reason)?);
    let (thousands, rest) = rest.strip_prefix('k').map_or((1.0, rest), |rest| (1000.0, rest));
    let after = |text: &'_ str, prefixes: &[&str]| {
        prefixes.iter().find_map(|prefix| text.strip_prefix(prefix)).map(str::to_owned)
    };
    let rest = after(rest, &["$", "usd", "dollars"]).unwrap_or_else(|| rest.to_owned());
    let (per, times) = match after(&rest, &["/", "per", "an", "a"]).ok_or(reason)?.as_str() {
        "h" | "hour" => (Period::Day, 24.0),
        "d" | "day" => (Period::Day, 1.0),
        "w" | "week" => (Period::Week, 1.0),
        "mo" | "month" => (Period::Month, 1.0),
        "y" | "yr" | "year" => (Period::Month, 1.0 / 12.0),
        _ => return Err(reason),
    };
    let dollars = dollars.parse::<f64>().map_err(|_| reason)? * thousands * times;
    if (0.01..MAX_MONEY).contains(&dollars) {
        Ok(TargetLimit::Cost { below: (dollars * 1e6).round() as u64, per })
    } else {
        Err(reason)
    }
}

#[cfg(test)]
mod tests {
    use super::super::forms::FORMS;
    use super::*;

    #[test]
    fn each_question_form_round_trips() {
        for form in FORMS {
            let question: Question = form.example.parse().unwrap_or_else(|error| panic!("{error}"));
            assert_eq!(question.to_string(), form.example);
        }
        for (text, written) in [
            ("P99 delay<90m for team Vision", "p99 delay < 1h30min for team Vision"),
            ("cost < $12.50/day", "cost < 12.50/day"),
            ("median wait < 1 hour", "p50 wait < 1h"),
            ("average wait under 1.5 hours?", "mean wait < 1h30min"),
            ("cost < $1,500 a month, max wait < 2 days", "cost < 1500/month, worst wait < 2d"),
            ("cost < 1,200,000/year", "cost < 100000/month"),
            ("cost < 2k USD per week", "cost < 2000/week"),
            ("What should we buy? p95 wait < 10 minutes", "what should we buy, p95 wait < 10min"),
            ("-1 nodes in pool GPU", "-1 node for pool GPU"),
            ("cost<500 / week", "cost < 500/week"),
            ("p90 wait <= 60 min for team a", "p90 wait < 1h for team a"),
            ("worst wait < 2d for pool a100", "worst wait < 2d for pool a100"),
            ("-4 low-priority vCPU of aFamily for team b", "-4 low-priority vcpu of aFamily for team b"),
            ("how much low-priority, p90 delay < 2h", "how much low-priority, p90 delay < 2h"),
        ] {
            assert_eq!(text.parse::<Question>().map(|question| question.to_string()), Ok(written.to_owned()));
        }
    }

    #[test]
    fn an_unknown_question_is_refused_with_a_list_of_valid_forms() {
        for (text, part) in [
            ("", ""),
            ("how long is it?", "how long is it?"),
            ("p90 wait < 1h, soon", "soon"),
            ("p42 wait < 1h", "p42 wait < 1h"),
            ("2 nodes", "2 nodes"),
            ("-1 own:A100:8", "-1 own:A100:8"),
            ("cost < 500", "cost < 500"),
            ("cost < -5/week", "cost < -5/week"),
            ("cost < NaN/week", "cost < NaN/week"),
            ("8 vcpu of f", "8 vcpu of f"),
            ("+0 vcpu of f", "+0 vcpu of f"),
            ("+8 vcpu of f for pool p", "+8 vcpu of f for pool p"),
            ("nodes, +8 vcpu of f", "+8 vcpu of f"),
            ("nodes, p90 wait < 1h", "nodes, p90 wait < 1h"),
        ] {
            let error = text.parse::<Question>().expect_err(text);
            assert_eq!(error.part, part);
            assert!(FORMS.iter().all(|form| error.to_string().contains(form.example)), "{error}");
        }
    }
}
