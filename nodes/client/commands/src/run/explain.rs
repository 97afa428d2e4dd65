//! `tidegate run explain` explains why a run waits.

use clap::Args;
use tidegate_api::{Explanation, RunState};
use tidegate_client::Client;
use tidegate_console::error::CliError;
use tidegate_console::output::{OutputFormat, note};
use tidegate_console::wait_advice::advice;

#[derive(Debug, Args)]
pub(crate) struct RunExplainArgs {
    /// Name of the run
    pub(super) name: String,
}

impl RunExplainArgs {
    pub(crate) fn run(&self, format: OutputFormat, client: &Client) -> Result<(), CliError> {
        let explanation = client.explain_run(&self.name)?;
        format.print(&explanation, text)?;
        if format == OutputFormat::Table && explanation.state == RunState::Failed {
            note(format_args!(
                "`tidegate logs {}{}` shows what it has printed",
                self.name,
                client.workspace_option()
            ));
        }
        Ok(())
    }
}

fn text(explanation: &Explanation) -> String {
    let notes = if explanation.notes.is_empty() { "" } else { "\n\n" };
    advice(&explanation.summary, &explanation.advice) + notes + &explanation.notes.join("\n")
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;
    use tidegate_api::{AdviceView, EstimateView, PositionView, Reason, RunState, SuggestionView};
    use tidegate_scheduler::command::{After, DependsOn};
    use tidegate_scheduler::forecast::Blocker;

    fn explain_blockers(blocked: &[Blocker]) -> String {
        let reason = |blocked: &Blocker| Reason {
            text: blocked.to_string(),
            hint: None,
            action: None,
            details: json!(blocked),
        };
        text(&Explanation {
            name: "train".into(),
            state: RunState::Queued,
            summary: "train is queued".into(),
            held_up_by: None,
            notes: Vec::new(),
            advice: AdviceView { reasons: blocked.iter().map(reason).collect(), ..AdviceView::default() },
        })
    }

    #[test]
    fn explain_describes_limit_and_dependency_blockers() {
        let runs =
            |names: &[(&str, DependsOn)]| names.iter().map(|(run, on)| After::new(*run, *on)).collect();
        let well = DependsOn::Completed;
        let nlp = || "standardDSv2Family (dedicated, local, workspace lab, team nlp)".to_owned();
        let all = [
            Blocker::Dependency { runs: runs(&[("clean", well)]) },
            Blocker::Dependency { runs: runs(&[("clean", well), ("split", well)]) },
            Blocker::Dependency { runs: runs(&["a", "b", "c", "d"].map(|run| (run, DependsOn::Ended))) },
            Blocker::Dependency { runs: runs(&[("alarm", DependsOn::Failed), ("clean", well)]) },
            Blocker::Concurrency { running: 10, max_concurrent: 10 },
            Blocker::WorkspaceLimit { workspace: "lab".into(), running: 200, max_running: 200, members: 1 },
            Blocker::Quota {
                limit_of: nlp(),
                limit: 8,
                used: 8,
                lacks: 1,
                needed: 4,
                suggestion: "tidegate quota set standardDSv2Family 12 --for-workspace lab --for-team nlp"
                    .into(),
            },
            Blocker::QuotaLent { limit_of: nlp(), all: 64, used: 62, lacks: 1, needed: 4 },
            Blocker::Budget {
                budget_of: nlp(),
                vcpu_hours: 500,
                period: "week".into(),
                resets_in_ms: 3 * 3_600_000,
            },
        ];
        insta::assert_snapshot!(explain_blockers(&all));
    }

    #[test]
    fn standby_is_described_as_the_core_does() {
        assert_eq!(tidegate_console::wait_reason::describe_standby(), Blocker::Standby.to_string());
    }

    #[test]
    fn suggestions_include_their_commands() {
        let reason = Blocker::Queue { pool: "main".into(), ahead: 3 };
        let reasons =
            vec![Reason { hint: None, action: None, text: reason.to_string(), details: json!(reason) }];
        let suggestion = |text: &str, commands: &[&str]| SuggestionView {
            text: text.into(),
            commands: commands.iter().map(|command| (*command).to_owned()).collect(),
            starts_in_ms: 60_000,
            changes: Vec::new(),
            actions: Vec::new(),
            stops: Vec::new(),
            delays: Vec::new(),
        };
        let advice = AdviceView {
            reasons,
            position: Some(PositionView { pool: "main".into(), ahead: 3, waiting: 9 }),
            estimate: Some(EstimateView {
                text: "it should start in about 50 minutes".into(),
                p50_ms: Some(3_000_000),
                p90_ms: Some(3_000_000),
                unsure: None,
                earliest_ms: Some(3_000_000),
                latest_ms: Some(3_000_000),
                depends_on: Vec::new(),
            }),
            suggestions: vec![
                suggestion(
                    "let pool main grow to 3 nodes",
                    &["tidegate pool apply --name small --set max_instances=3"],
                ),
                suggestion("wait: it should start by itself in about 50 minutes", &[]),
            ],
        };
        insta::assert_snapshot!(super::advice("train is queued", &advice), @r"
        train is queued:
          - 3 are ahead of it in the queue of pool main

        It is number 4 of 9 in the queue. It should start in about 50 minutes.

        Each of these would start it:
          - let pool main grow to 3 nodes
              tidegate pool apply --name small --set max_instances=3
          - wait: it should start by itself in about 50 minutes
        ");
    }
}
