//! `tidegate sbatch` submits a script with the command line of Slurm's `sbatch`.

mod advice;
mod dependencies;
mod differences;
mod directory;
mod exit_code;
mod names;
mod option_variables;
mod script_text;
mod shell;
mod split_array;
mod spread;

pub(crate) use advice::{may_exceed_quota, print_held_notes, translate_suggestions, warn_about_quota};
pub(crate) use dependencies::{CorrespondingArray, resolve_dependencies, submit_or_cancel};
pub(crate) use exit_code::repeat_exit_code;
pub(crate) use names::resolve_names_for_submit;
pub(crate) use shell::store_late;
pub(crate) use split_array::SplitArray;

use super::sending::{ScriptConnection, try_with_cache};
use super::{JobSource, SubmitArgs};
use clap::Args;
use script_text::ScriptText;
use shell::ScriptShell;
use std::ffi::OsString;
use std::io::IsTerminal;
use std::path::Path;
use tidegate_client::Client;
use tidegate_console::error::CliError;
use tidegate_console::global_options::GlobalOptions;
use tidegate_console::output::{OutputFormat, hold_notes, note_at_once, release_notes};
use tidegate_os::env_vars::TIDEGATE_SHELL;
use tidegate_slurm::{SCRIPT_PROPERTY, SlurmCluster};
use tidegate_spec::{
    CommandJob, Converted, SbatchCall, SlurmOption, SpecError, parse_slurm_options, split_exports,
};

const NAME: &str = "sbatch";

#[derive(Debug, Args)]
pub struct SbatchArgs {
    /// Options of sbatch, the script [default: standard input], and its arguments
    #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
    words: Vec<String>,
}

impl SbatchArgs {
    /// Rewrites the arguments of this process before parsing, so that Slurm's `-o` and `-w` are not taken for
    /// Tidegate's own options. A program name of `sbatch` becomes `tidegate sbatch`.
    pub fn prepare_args(args: impl Iterator<Item = OsString>) -> impl Iterator<Item = OsString> {
        let mut args: Vec<OsString> = args.collect();
        if args.first().is_some_and(|program| Path::new(program).ends_with(NAME)) {
            args.splice(..1, ["tidegate".into(), NAME.into()]);
        }
        let at = tidegate_console::global_options::command_position(&args);
        if let Some([command, next, ..]) = args.get(at..)
            && command == NAME
            && !["-h", "--help", "-V", "--version"].iter().any(|own| next == own)
        {
            args.insert(at + 1, "--".into());
        }
        args.into_iter()
    }

    pub fn run(&self, format: OutputFormat, global: &GlobalOptions) -> Result<(), CliError> {
        // Tools such as batchtools join both streams, and take the job's ID from the first line.
        hold_notes();
        let result = self.submit(format, &global.for_slurm_command());
        release_notes();
        match result {
            // Slurm exits with 1 if it rejects a job.
            Err(error) if error.refusal().is_some() => {
                error.print_in(global.workspace.as_deref());
                Err(CliError::Reported(1))
            }
            result => result,
        }
    }

    fn submit(&self, format: OutputFormat, global: &GlobalOptions) -> Result<(), CliError> {
        let (options, rest) =
            parse_slurm_options(&self.words, false).map_err(|error| CliError::Usage(error.to_string()))?;
        let arguments = rest.iter().skip(1).cloned().collect();
        let mut call = SbatchCall { options, arguments, is_sbatch: true, ..SbatchCall::default() };
        let (source, name) = read_script(&mut call, rest.first())?;
        let text = source.text.as_str();
        option_variables::add_options(&mut call, text)?;
        // Convert the script before connecting, so that its errors are reported even without a server.
        let as_written = call.convert_text(text, name)?;
        let is_dry_run = call.find_option(text, "test-only")?.is_some();

        let script = ReadScript { call, as_written, source, name, file: rest.first().map(String::as_str) };
        let client = connect(global)?;
        if is_dry_run {
            return script.submit(&client, format, global);
        }
        try_with_cache(&client, &|client| script.submit(client, format, global))
    }
}

/// A script with the options of its command line, before anything has been asked of the server.
struct ReadScript<'a> {
    call: SbatchCall,
    as_written: Converted,
    source: ScriptText,
    /// The name of the script in messages.
    name: &'a str,
    file: Option<&'a str>,
}

impl ReadScript<'_> {
    fn submit(&self, client: &Client, format: OutputFormat, global: &GlobalOptions) -> Result<(), CliError> {
        let text = self.source.text.as_str();
        let name = self.name;
        let mut call = self.call.clone();
        let as_written = &self.as_written;
        let has = |name: &str| call.find_option(text, name).map(|value| value.is_some());
        let is_parsable = has("parsable")?;
        let mut submit = SubmitArgs {
            wait: has("wait")?,
            dry_run: has("test-only")?,
            before_name: if is_parsable { "" } else { "Submitted batch job " },
            is_quiet: has("quiet")? && !is_parsable,
            repeats_exit_code: true,
            ..SubmitArgs::default()
        };
        let cluster = SlurmCluster::open(client)?;
        let names = names::resolve_names(&mut call, text, None, &cluster)?;
        if let Some(name) = &names.cluster {
            submit.after_name = if is_parsable { format!(";{name}") } else { format!(" on cluster {name}") };
        }
        let is_chained = call.find_option(text, "dependency")?.is_some_and(|list| !list.is_empty());
        let dependencies = resolve_dependencies(&mut call, as_written, global)?;
        let pool = names.pool.clone();
        let partitions = names.partitions.clone();
        if let Some(pool) = &pool {
            spread::add_nodes(&mut call, as_written, pool, partitions.first(), client)?;
            submit.has_pool_without_rules = ["defaults", "limits", "classes", "partitions", "team_rules"]
                .iter()
                .all(|key| pool.tidegate[*key].is_null());
        }
        let pools = names.list_possible_pools(&cluster);
        if let Some(value) = directory::in_place(client, &as_written.keys, &pools, is_chained)? {
            directory::warn_about_output(&as_written.keys, Path::new(&value));
            if !submit.dry_run {
                directory::make_expected(text, Path::new(&value))?;
            }
            call.options.push(SlurmOption { name: "chdir", value });
        }
        let exports_all = take_export_all(&mut call, text)?;
        let shell = if exports_all { shell::store(client, submit.dry_run)? } else { ScriptShell::default() };
        let mut script = call.convert_text(text, name)?;
        names.add_to(&mut script);
        differences::warn(text, &script.keys, exports_all);
        differences::warn_about_node_range(call.find_option(text, "nodes")?.as_deref());
        let _input_directory = self.source.move_to_input(&mut script)?;
        submit.counterparts = dependencies.add_to(&mut script);
        let partition =
            if partitions.is_empty() { pool.map(|pool| pool.name) } else { Some(partitions.join(",")) };
        for (name, value) in
            shell::describe_submitter().chain(partition.map(|name| ("SLURM_JOB_PARTITION", name)))
        {
            script.keys["environment_variables"][name] = value.into();
        }
        if let Some(file) = self.file {
            script.keys["properties"][SCRIPT_PROPERTY] = file.into();
        }
        if let Some(address) = shell.address {
            script.keys["environment_variables"][TIDEGATE_SHELL] = address.into();
        }
        let connection = ScriptConnection { client, shell: shell.pending.as_ref() };
        submit.submit_with(Some(JobSource::Script(&script)), format, global, Some(connection))
    }
}

fn connect(global: &GlobalOptions) -> Result<Client, CliError> {
    let client = global.client()?;
    // A person should learn at once that the server does not answer, but a tool takes the first line for the job's ID.
    Ok(if std::io::stderr().is_terminal() {
        client.notifying(note_at_once)
    } else {
        client.reporting_silence(tidegate_console::output::note)
    })
}

/// Reads the script from `--wrap`, a file or standard input, and returns it with its name.
fn read_script<'a>(
    call: &mut SbatchCall,
    file: Option<&'a String>,
) -> Result<(ScriptText, &'a str), CliError> {
    let wrapped = call.options.extract_if(.., |option| option.name == "wrap").last();
    Ok(match (wrapped, file) {
        (Some(_), Some(_)) => return Err(CliError::Usage("give either --wrap or a script".to_owned())),
        (Some(line), None) => {
            (ScriptText::from_bytes(format!("#!/bin/sh\n{}\n", line.value).into())?, "wrap")
        }
        (None, Some(file)) => (ScriptText::read_file(Path::new(file))?, file.as_str()),
        (None, None) => (ScriptText::read_stdin()?, NAME),
    })
}

fn text_of(script: &Converted) -> String {
    script.keys["command"].as_str().unwrap_or_default().to_owned()
}

/// Returns `true` if the script should get all variables of this shell. In that case, also reduces the `--export`
/// option of `call` to its assignments.
fn take_export_all(call: &mut SbatchCall, script: &str) -> Result<bool, SpecError> {
    let Some(list) = call.find_option(script, "export")? else { return Ok(true) };
    let has_all = split_exports(&list).any(|item| item.eq_ignore_ascii_case("all"));
    if has_all {
        let assignments: Vec<&str> = split_exports(&list).filter(|item| item.contains('=')).collect();
        call.options.push(SlurmOption { name: "export", value: assignments.join(",") });
    }
    Ok(has_all)
}

/// Returns how many job numbers a Slurm script takes, or `None` for other jobs.
pub(crate) fn count_job_numbers(job: &CommandJob) -> Option<u32> {
    job.tidegate.slurm.as_ref()?;
    Some(job.tidegate.array.as_ref().map_or(1, tidegate_spec::ArrayElements::count))
}

/// Returns an unused numeric name for the run of a Slurm script, or `None` for other jobs. Scripts expect a 31-bit
/// number, which is also their `SLURM_JOB_ID`.
pub(crate) fn job_number(client: &Client, job: &CommandJob) -> Result<Option<String>, CliError> {
    let Some(tasks) = count_job_numbers(job) else { return Ok(None) };
    Ok(Some(client.reserve_job_numbers(tasks)?.first.to_string()))
}

/// Suggests `--nodes` after a refusal, because Slurm would have spread the tasks over several nodes by itself.
pub(crate) fn advise(error: &CliError, job: &CommandJob) {
    let tasks = job.tidegate.slurm.as_ref().and_then(|slurm| slurm.ntasks);
    if let (CliError::Refused(_), Some(tasks @ 2..), 1) = (error, tasks, job.instance_count()) {
        tidegate_console::output::note(format_args!(
            "the {tasks} tasks are on one node; if they do not fit, spread them with --nodes"
        ));
    }
}
