//! `tidegate gpu list` shows every GPU with its state and its holder. Also drains and resumes one GPU for `tidegate node`.

use clap::builder::{PossibleValuesParser, TypedValueParser};
use clap::{Args, Subcommand};
use tidegate_api::{DrainReason, GpuHolderView, GpuState, GpuView, Page};
use tidegate_client::{Client, ClientError};
use tidegate_console::array_index::ArrayNames;
use tidegate_console::error::CliError;
use tidegate_console::output::{OutputFormat, note};
use tidegate_console::paging::all_pages;
use tidegate_console::table::table_without_empty;
use tidegate_console::use_text::{UNKNOWN, format_memory, memory};

#[derive(Debug, Subcommand)]
pub(crate) enum GpuCommand {
    /// List every GPU with its model, state, run, user and load
    List(GpuListArgs),
}

impl GpuCommand {
    pub(crate) fn run(self, format: OutputFormat, client: &Client) -> Result<(), CliError> {
        match self {
            GpuCommand::List(list) => list.run(format, client),
        }
    }
}

#[derive(Debug, Args)]
pub(crate) struct GpuListArgs {
    /// Only list GPUs of this pool
    #[arg(short, long, value_name = "NAME")]
    pool: Option<String>,
    /// Only list GPUs of this node or machine
    #[arg(long, value_name = "NAME")]
    node: Option<String>,
    /// Only list GPUs in this state
    #[arg(long, value_parser = build_state_parser())]
    state: Option<GpuState>,
}

fn build_state_parser() -> impl TypedValueParser<Value = GpuState> {
    PossibleValuesParser::new(["free", "busy", "foreign", "unhealthy", "drained", "unavailable"])
        .try_map(|name| serde_json::from_value::<GpuState>(name.into()))
}

impl GpuListArgs {
    fn run(&self, format: OutputFormat, client: &Client) -> Result<(), CliError> {
        let fetch = |cursor| client.list_gpus(self.pool.clone(), self.node.clone(), self.state, cursor);
        let page = Page { items: all_pages(&fetch)?, next_cursor: None };
        if page.items.is_empty() {
            super::pool::note_if_unknown(self.pool.as_deref(), client)?;
            // Look the node up, so that an unknown name gives an error instead of an empty table.
            self.node.as_ref().map(|name| client.node(name)).transpose()?;
        }
        if format != OutputFormat::Table {
            return format.print(&page, |_| String::new());
        }
        let mut names = ArrayNames::new(client);
        let rows = page.items.iter().map(|gpu| format_row(gpu, &mut names)).collect::<Result<Vec<_>, _>>()?;
        let headings =
            ["NODE", "MACHINE", "GPU", "POOL", "MODEL", "STATE", "RUN", "USER", "LOAD", "MEMORY", "REASON"];
        let text = table_without_empty(headings, rows, &["MACHINE", "REASON"]);
        format.print(&page, |_| text.clone())
    }
}

fn format_row(gpu: &GpuView, names: &mut ArrayNames<'_>) -> Result<[String; 11], ClientError> {
    let or_unknown =
        |text: Option<String>| text.filter(|text| !text.is_empty()).unwrap_or_else(|| UNKNOWN.to_owned());
    let mut runs = Vec::new();
    let mut owners: Vec<&str> = Vec::new();
    for GpuHolderView { run, element, owner, share } in &gpu.holders {
        let name = match element {
            Some(element) => names.format_element(&gpu.workspace, run, *element)?,
            None => run.clone(),
        };
        runs.push(if *share < 1.0 { format!("{name} ({share})") } else { name });
        if !owners.contains(&owner.as_str()) {
            owners.push(owner);
        }
    }
    Ok([
        gpu.node.clone(),
        or_unknown(gpu.machine.clone()),
        match gpu.index.filter(|index| *index != gpu.device) {
            Some(index) => format!("{} (index {index})", gpu.device),
            None => gpu.device.to_string(),
        },
        gpu.pool.clone(),
        or_unknown(gpu.model.clone()),
        gpu.state.to_string(),
        or_unknown(Some(runs.join(", "))),
        or_unknown(Some(owners.join(", "))),
        or_unknown(gpu.load_percent.map(|load| format!("{load}%"))),
        match (gpu.memory_mib, gpu.total_memory_mib) {
            (None, Some(total)) => format!("{UNKNOWN}/{}", memory(total as f64)),
            (used, total) => format_memory(used.map(|mib| mib as f64), total),
        },
        or_unknown(gpu.reason.clone()),
    ])
}

/// Drains one GPU of the node or the machine `name`.
pub(super) fn drain(
    format: OutputFormat,
    client: &Client,
    name: &str,
    device: u8,
    reason: &str,
) -> Result<(), CliError> {
    let gpu = client.drain_gpu(name, device, &DrainReason { reason: reason.to_owned() })?;
    let runs = match gpu.holders.as_slice() {
        [] => String::new(),
        [holder] => format!("; run {} keeps it until it ends", holder.run),
        holders => format!("; {} runs keep it until they end", holders.len()),
    };
    note(format_args!(
        "no run starts on GPU {device} of {name} until `tidegate node resume {name} --gpu {device}`{runs}"
    ));
    format.print(&gpu, |_| String::new())
}

/// Resumes one GPU of the node or the machine `name`.
pub(super) fn resume(format: OutputFormat, client: &Client, name: &str, device: u8) -> Result<(), CliError> {
    let gpu = client.resume_gpu(name, device)?;
    match &gpu.reason {
        Some(reason) if !matches!(gpu.state, GpuState::Free) => {
            note(format_args!(
                "GPU {device} of {name} is not drained any more, but it is {}: {reason}",
                gpu.state
            ));
        }
        _ => note(format_args!("runs may start on GPU {device} of {name} again")),
    }
    format.print(&gpu, |_| String::new())
}
