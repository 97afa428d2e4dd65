//! `tidegate completions` prints shell completion scripts.

use clap::{Args, Command};
use clap_complete::Shell;
use tidegate_console::error::CliError;
use tidegate_console::output::{self, OutputFormat};

#[derive(Debug, Args)]
pub(crate) struct CompletionsArgs {
    /// Shell to print the script for
    #[arg(value_enum)]
    shell: Shell,
}

impl CompletionsArgs {
    pub(crate) fn run(&self, format: OutputFormat, command: &mut Command) -> Result<(), CliError> {
        format.require_text("a completion script has only one form; leave this option out")?;
        let mut script = Vec::new();
        clap_complete::generate(self.shell, command, "tidegate", &mut script);
        let script = with_run_names(self.shell, &String::from_utf8_lossy(&script));
        output::write_bytes(script.as_bytes(), &mut std::io::stdout().lock())
    }
}

/// Extends a completion script so that it also completes the names of runs, which the shell fetches from the server.
fn with_run_names(shell: Shell, script: &str) -> String {
    const COMMANDS: &str = "show logs exec cancel retry hold release set explain download wait keep delete metrics compare trials best open";
    const NAMES: &str = "tidegate run list --quiet --limit 200 2>/dev/null --name";
    let any = COMMANDS.replace(' ', "|");
    match shell {
        Shell::Bash => format!(
            r#"{script}
_tidegate_with_runs() {{
    _tidegate "$@"
    if [[ "${{COMP_WORDS[*]:1:COMP_CWORD-1}} " =~ ^(run\ )?({any})\  && $2 != -* ]] && [[ $3 != --* || $3 == --follow ]]; then
        mapfile -t COMPREPLY < <(compgen -W "last $({NAMES} "$2")" -- "$2")
    fi
}}
complete -F _tidegate_with_runs -o bashdefault -o default tidegate
"#
        ),
        Shell::Zsh => {
            let names =
                format!("_tidegate_runs() {{ compadd -- last $({NAMES} \"$PREFIX\") }}\n\n_tidegate() {{");
            let script = script.replacen("_tidegate() {", &names, 1);
            let line = |line: &str| {
                let is_run = line.contains(" -- Name of the run") || line.contains(" -- Names of the runs");
                if is_run { line.replace(":_default", ":_tidegate_runs") } else { line.to_owned() }
            };
            script.split_inclusive('\n').map(line).collect()
        }
        Shell::Fish => format!(
            "{script}complete -c tidegate -f -a 'last ({NAMES}=(commandline -ct))' \
             -n 'commandline -pc | string match -qr \"^\\S+ +(run +)?({any}) \"'\n"
        ),
        _ => script.to_owned(),
    }
}
