//! Prints the report of `tidegate usage --waste` as tables or as CSV.

use tidegate_api::{WasteReport, WasteRow};
use tidegate_console::table::table;

pub(super) fn format_tables(report: &WasteReport) -> String {
    let mut parts = vec![format_table("TEAM", &report.teams), format_table("USER", &report.users)];
    if !report.runs.is_empty() {
        parts.push(format_table("WORST RUNS", &report.runs));
    }
    let advice = report
        .runs
        .iter()
        .flat_map(|row| row.advice.iter().map(move |advice| format!("{}: {advice}", format_name(row))));
    parts.push(advice.collect::<Vec<_>>().join("\n"));
    parts.join("\n\n")
}

fn format_name(row: &WasteRow) -> String {
    match (&row.run, &row.user) {
        (Some(run), Some(user)) => format!("{run} ({user})"),
        _ => row.user.as_deref().or(row.team.as_deref()).unwrap_or("-").to_owned(),
    }
}

fn format_table(kind: &str, rows: &[WasteRow]) -> String {
    let cells = rows.iter().map(|row| {
        let (gpu, vcpu, memory) = (row.gpu_hours, row.vcpu_hours, row.memory_gib_hours);
        let [reserved, used, idle, unknown, vcpus, gib] =
            [gpu.reserved, gpu.used, gpu.idle, gpu.unknown, vcpu.reserved, memory.reserved]
                .map(|hours| format!("{hours:.2}"));
        [
            format_name(row),
            row.workspace.clone(),
            reserved,
            used,
            idle,
            unknown,
            gpu.format_share(),
            vcpus,
            vcpu.format_share(),
            gib,
            memory.format_share(),
        ]
    });
    table(
        [
            kind,
            "WORKSPACE",
            "GPU HOURS",
            "USED",
            "IDLE",
            "UNKNOWN",
            "GPU USE",
            "VCPU HOURS",
            "CPU USE",
            "GIB HOURS",
            "MEMORY USE",
        ],
        cells,
    )
}

pub(super) fn list_csv_rows(report: &WasteReport) -> Vec<Vec<String>> {
    let mut head = Vec::from(["level", "workspace", "team", "user", "run"].map(str::to_owned));
    for unit in ["gpu_hours", "vcpu_hours", "memory_gib_hours"] {
        head.extend(["reserved", "used", "idle", "unknown"].map(|part| format!("{unit}_{part}")));
    }
    head.push("advice".to_owned());
    let mut lines = vec![head];
    for (level, rows) in [("team", &report.teams), ("user", &report.users), ("run", &report.runs)] {
        for row in rows {
            let mut line = vec![level.to_owned(), row.workspace.clone()];
            line.extend([&row.team, &row.user, &row.run].map(|name| name.clone().unwrap_or_default()));
            for hours in [row.gpu_hours, row.vcpu_hours, row.memory_gib_hours] {
                line.extend(
                    [hours.reserved, hours.used, hours.idle, hours.unknown]
                        .map(|hours| format!("{hours:.6}")),
                );
            }
            line.push(row.advice.join("; "));
            lines.push(line);
        }
    }
    lines
}
