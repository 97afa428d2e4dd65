//! Groups the commands in `tidegate --help`, which clap would print as one list.

use clap::Command;

const GROUPS: [(&str, &str); 8] = [
    ("Start", "up down status ui login context"),
    ("Submit", "submit sbatch sweep automl schedule apply convert"),
    ("Runs", "run list show logs download cancel top tensorboard ssh-config metric progress"),
    ("Assets", "environment data datastore component model secret"),
    ("Serve models", "deploy endpoint deployment batch-endpoint batch-deployment"),
    ("Capacity and cost", "pool node size quota provider cost usage plan"),
    ("Access", "user workspace audit"),
    ("Operate a cluster", "controller worker token config doctor webhook backup drain resume drill"),
];

/// The visible commands by heading. One that no group names comes last.
fn groups(program: &Command) -> Vec<(&'static str, Vec<&Command>)> {
    let named = |names: &str| names.split(' ').filter_map(|name| program.find_subcommand(name)).collect();
    let is_named = |name| GROUPS.iter().any(|(_, names)| names.split(' ').any(|it| it == name));
    let others = program.get_subcommands().filter(|it| !it.is_hide_set() && !is_named(it.get_name()));
    GROUPS
        .iter()
        .map(|(heading, names)| (*heading, named(names)))
        .chain([("Other", others.collect())])
        .collect()
}

fn about(command: &Command) -> String {
    command.get_about().map(ToString::to_string).unwrap_or_default()
}

pub(crate) fn grouped(program: Command) -> Command {
    let (header, literal) = (program.get_styles().get_header(), program.get_styles().get_literal());
    let mut template =
        format!("{{about-with-newline}}\n{{usage-heading}} {{usage}}\n\n{header}Commands:{header:#}\n");
    for (heading, commands) in groups(&program) {
        // All lines are indented, so that a script that reads the list finds its end where clap has it.
        template += &format!("  \n  {header}{heading}:{header:#}\n");
        for command in commands {
            template += &format!("  {literal}{:16}{literal:#}  {}\n", command.get_name(), about(command));
        }
    }
    template += &format!("\n{header}Options:{header:#}\n{{options}}{{after-help}}");
    program.help_template(template)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::args::Cli;
    use clap::CommandFactory;

    fn rows(above: &str, command: &Command) -> String {
        let name = format!("{above} {}", command.get_name());
        let below = command.get_subcommands().filter(|it| !it.is_hide_set()).map(|it| rows(&name, it));
        let own = format!("| `{name}` | {} |\n", about(command).replace('|', "\\|"));
        (!command.is_subcommand_required_set()).then_some(own).into_iter().chain(below).collect()
    }

    #[test]
    fn the_reference_has_every_command() {
        let program = Cli::command();
        let mut page = "# Commands\n\n`--help` after a command shows its options. `make reference` generates this page.\n".to_owned();
        for (heading, commands) in groups(&program) {
            page += &format!("\n## {heading}\n\n| command | does |\n|---|---|\n");
            page.extend(commands.into_iter().map(|command| rows("tidegate", command)));
        }
        let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/reference/commands.md");
        if std::env::var_os("WRITE_REFERENCE").is_some() {
            std::fs::write(path, &page).unwrap();
        }
        assert!(std::fs::read_to_string(path).unwrap() == page, "{path} is outdated; run `make reference`");
    }
}
