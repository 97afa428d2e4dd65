//! `tidegate submit --dry-run` shows what would happen to a run.

use tidegate_api::{Preview, PriceView, StepPreview, SubmitRequest};
use tidegate_client::Client;
use tidegate_console::error::CliError;
use tidegate_console::output::{OutputFormat, note};
use tidegate_console::table::{count, span, table_without_empty};
use tidegate_console::wait_advice::advice;
use tidegate_types::action::{SUBMIT, quoted};
use tidegate_types::ids::THIS_MACHINE;

/// Requests a dry run from the server and prints the preview.
pub(crate) fn run(format: OutputFormat, client: &Client, request: &SubmitRequest) -> Result<(), CliError> {
    let mut preview = client.dry_run(request)?;
    super::sbatch::translate_suggestions(&mut preview.advice.suggestions);
    let typed_command =
        parse_typed_command(std::env::args_os().map(|arg| arg.to_string_lossy().into_owned()));
    let commands = preview.advice.suggestions.iter_mut().flat_map(|suggestion| &mut suggestion.commands);
    commands.for_each(|command| *command = expand_suggestion(command, &typed_command));
    preview.warnings.iter().for_each(|warning| note(format_args!("warning: {warning}")));
    format.print(&preview, text)
}

/// The command line of this dry run, quoted for a shell.
struct TypedSubmission {
    options: String,
    /// `--` and the arguments after it. Empty if the command line has no `--`.
    trailing: String,
}

/// Substitutes the typed command into a suggested `tidegate submit` command. The suggested options go before `--` and
/// the arguments after it.
fn expand_suggestion(suggestion: &str, TypedSubmission { options, trailing }: &TypedSubmission) -> String {
    match suggestion.strip_prefix(SUBMIT) {
        Some(more) => format!("{options}{more}{trailing}"),
        None => suggestion.to_owned(),
    }
}

/// Returns the typed command line without `--dry-run`, the output format and the token, for use in suggestions.
fn parse_typed_command(args: impl Iterator<Item = String>) -> TypedSubmission {
    let mut options = "tidegate".to_owned();
    let mut args = args.skip(1);
    while let Some(arg) = args.next() {
        match arg.as_str() {
            "--" => {
                let trailing = args.fold(" --".to_owned(), |line, arg| line + " " + &quote_arg(&arg));
                return TypedSubmission { options, trailing };
            }
            "--token" | "-o" | "--output" => drop(args.next()),
            "--dry-run" | "--dryrun" => {}
            arg if ["--token=", "--output=", "-o"].iter().any(|option| arg.starts_with(*option)) => {}
            arg => options.extend([" ", &*quoted(arg)]),
        }
    }
    TypedSubmission { options, trailing: String::new() }
}

fn quote_arg(arg: &str) -> String {
    if arg.is_empty() { "''".to_owned() } else { quoted(arg).into_owned() }
}

fn text(preview: &Preview) -> String {
    let stops = match preview.stops.as_slice() {
        [] => String::new(),
        stops => format!("These runs would be stopped for it and queued again: {}.\n\n", stops.join(", ")),
    };
    if !preview.steps.is_empty() {
        return format_pipeline(preview, &stops);
    }
    let PriceView { size, tier, .. } = &preview.price;
    let outcome =
        if preview.known { "the run was submitted before, to" } else { "the run would be accepted, in" };
    let outcome = format!("{outcome} pool {} ({size}, {tier})", preview.pool);
    format!("{}\n\n{stops}{}", advice(&outcome, &preview.advice), price(&preview.price, "`limits.timeout`"))
}

fn format_pipeline(preview: &Preview, stops: &str) -> String {
    if preview.known {
        return "the pipeline was submitted before under this name; nothing would be added".to_owned();
    }
    let time = |ms: u64| span(ms as f64 / 1000.0);
    let row = |step: &StepPreview| {
        [
            Some(step.step.clone()),
            Some(if step.reused_from.is_some() { "be reused" } else { "run" }.to_owned()),
            step.pool.clone(),
            step.starts_in_ms.map(time),
            step.takes_ms.map(time),
            step.reused_from
                .as_ref()
                .map(|run| format!("from run {run}"))
                .or_else(|| step.not_reused.clone()),
        ]
        .map(|cell| cell.unwrap_or_else(|| "-".to_owned()))
    };
    let headings = ["STEP", "WOULD", "POOL", "STARTS IN", "TAKES", "NOTE"];
    let table = table_without_empty(headings, preview.steps.iter().map(row).collect(), &headings[2..]);
    let running = || preview.steps.iter().filter(|step| step.reused_from.is_none());
    let end = match (preview.ends_in_ms.map(time), running().filter(|step| step.takes_ms.is_none()).count()) {
        (None, _) => advice("It has no end in sight", &preview.advice),
        (Some(_), _) if running().next().is_none() => "No step would run, so it costs nothing.".to_owned(),
        (Some(end), 0) => format!(
            "It should end in about {end}.\n{stops}{}",
            price(&preview.price, "the time of each step")
        ),
        (Some(end), unknown) => format!(
            "It ends in {end} at the earliest: the time of {} is unknown without `tidegate.expected_time`.\n{stops}{}",
            count(unknown, "step"),
            price(&preview.price, "the time of each step")
        ),
    };
    let steps = count(preview.steps.len(), "step");
    format!("the pipeline would be accepted; {} of {steps} would run\n\n{table}\n\n{end}", running().count())
}

fn price(price: &PriceView, duration: &str) -> String {
    let nodes = count(price.nodes as usize, "node");
    let Some(hourly) = price.hourly else {
        if price.size == THIS_MACHINE {
            return "It runs on the server's own machine, which costs nothing.".to_owned();
        }
        return format!("It uses up to {nodes}; the catalogue has no price for {}.", price.size);
    };
    let total = match price.total {
        Some(total) => format!("${total:.2} in total"),
        None => format!("the total is unknown without {duration}"),
    };
    let note = match price.tier.as_str() {
        "low_priority" if price.is_dedicated_price => {
            " or less: that is the price of dedicated VMs, and the catalogue has none for low-priority ones"
        }
        "low_priority" => " as low-priority VMs, whose price changes often",
        _ => "",
    };
    let date = price
        .price_date
        .as_ref()
        .map(|date| format!(" The list price is that of {date}."))
        .unwrap_or_default();
    format!("It uses up to {nodes}, for ${hourly:.2} an hour{note}; {total}.{date}")
}

#[cfg(test)]
mod tests {
    use super::*;
    use tidegate_api::{AdviceView, EstimateView};

    #[test]
    fn suggested_command_omits_the_token_and_dry_run_flags() {
        let args = [
            "/usr/bin/tidegate",
            "submit",
            "my job.yml",
            "--dry-run",
            "-o",
            "json",
            "--token",
            "t",
            "--set",
            "inputs.rate=0.1",
        ];
        let typed_command = parse_typed_command(args.into_iter().map(str::to_owned));
        assert_eq!(typed_command.options, "tidegate submit 'my job.yml' --set inputs.rate=0.1");
        let suggestion = format!("{SUBMIT} --set compute=big");
        let repeated = expand_suggestion(&suggestion, &typed_command);
        assert_eq!(repeated, "tidegate submit 'my job.yml' --set inputs.rate=0.1 --set compute=big");
    }

    #[test]
    fn suggested_options_are_inserted_before_the_command_separator() {
        let args = ["tidegate", "submit", "--dry-run", "--", "x", "--dry-run", "$TIDEGATE_ARRAY_INDEX"];
        let typed_command = parse_typed_command(args.into_iter().map(str::to_owned));
        let repeated = expand_suggestion(&format!("{SUBMIT} --set compute=big"), &typed_command);
        assert_eq!(repeated, "tidegate submit --set compute=big -- x --dry-run '$TIDEGATE_ARRAY_INDEX'");
    }

    #[test]
    fn dry_run_preview_shows_pool_time_and_price() {
        let estimate = EstimateView {
            text: "it should start in about 60 seconds".into(),
            p50_ms: Some(60_000),
            p90_ms: Some(60_000),
            unsure: None,
            earliest_ms: Some(60_000),
            latest_ms: Some(60_000),
            depends_on: Vec::new(),
        };
        let preview = Preview {
            warnings: Vec::new(),
            pool: "gpus".into(),
            known: false,
            steps: Vec::new(),
            ends_in_ms: None,
            stops: vec!["sweep".into(), "night-job".into()],
            price: PriceView {
                size: "Standard_NC6s_v3".into(),
                tier: "low_priority".into(),
                nodes: 2,
                hourly: Some(1.224),
                total: Some(9.792),
                is_dedicated_price: false,
                price_date: None,
            },
            advice: AdviceView { estimate: Some(estimate), ..AdviceView::default() },
        };
        insta::assert_snapshot!(text(&preview), @r"
        the run would be accepted, in pool gpus (Standard_NC6s_v3, low_priority)

        It should start in about 60 seconds.

        These runs would be stopped for it and queued again: sweep, night-job.

        It uses up to 2 nodes, for $1.22 an hour as low-priority VMs, whose price changes often; $9.79 in total.
        ");
    }

    #[test]
    fn suggested_command_omits_aliases_of_dry_run_and_output_flags() {
        let args = ["tidegate", "submit", "job.yml", "--dryrun", "-ojson"];
        assert_eq!(
            parse_typed_command(args.into_iter().map(str::to_owned)).options,
            "tidegate submit job.yml"
        );
    }
}
