//! `tidegate usage --totals` adds up usage by team, user and GPU model.

use serde::Serialize;
use std::collections::BTreeMap;
use tidegate_api::UsageView;
use tidegate_console::error::CliError;
use tidegate_console::output::OutputFormat;
use tidegate_console::table::table;

#[derive(Default, Serialize)]
struct UsageSum {
    attempts: u64,
    seconds: f64,
    vcpu_hours: f64,
    gpu_hours: f64,
    gpu_models: BTreeMap<String, f64>,
}

impl UsageSum {
    fn add(&mut self, item: &UsageView) {
        self.attempts += item.attempts;
        self.seconds += item.seconds;
        self.vcpu_hours += item.vcpu_hours;
        self.gpu_hours += item.gpu_hours;
        for (model, hours) in &item.gpu_models {
            *self.gpu_models.entry(model.clone()).or_default() += hours;
        }
    }

    fn format_row(&self, name: String) -> [String; 5] {
        let [hours, vcpu, gpu] =
            [self.seconds / 3600.0, self.vcpu_hours, self.gpu_hours].map(|hours| format!("{hours:.2}"));
        [name, self.attempts.to_string(), hours, vcpu, gpu]
    }
}

#[derive(Default, Serialize)]
struct UsageWithTotals {
    items: Vec<UsageView>,
    teams: BTreeMap<String, UsageSum>,
    users: BTreeMap<String, UsageSum>,
    total: UsageSum,
}

pub(super) fn show(format: OutputFormat, items: Vec<UsageView>) -> Result<(), CliError> {
    let mut report = UsageWithTotals::default();
    for item in &items {
        report.total.add(item);
        report.users.entry(item.user.clone()).or_default().add(item);
        if let Some(team) = &item.team {
            report.teams.entry(team.clone()).or_default().add(item);
        }
    }
    format.print(&UsageWithTotals { items, ..report }, |UsageWithTotals { items, teams, users, total }| {
        let teams = teams.iter().map(|(team, sum)| sum.format_row(format!("team {team}")));
        let users = users.iter().map(|(user, sum)| sum.format_row(format!("user {user}")));
        let rows = teams.chain(users).chain([total.format_row("all".to_owned())]);
        let mut tables = vec![
            super::format_items(items),
            table(["TOTAL", "ATTEMPTS", "HOURS", "VCPU HOURS", "GPU HOURS"], rows),
        ];
        if !total.gpu_models.is_empty() {
            let rows = total.gpu_models.iter().map(|(model, hours)| [model.clone(), format!("{hours:.2}")]);
            tables.push(table(["GPU MODEL", "GPU HOURS"], rows));
        }
        tables.join("\n\n")
    })
}
