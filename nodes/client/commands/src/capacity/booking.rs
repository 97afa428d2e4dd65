//! `tidegate booking` books GPUs and machines, and `tidegate node drain --at` schedules maintenance.

use clap::{ArgGroup, Args, Subcommand};
use std::path::{Path, PathBuf};
use tidegate_api::{
    BookedNodeView, BookingApplied, BookingPut, BookingState, BookingView, DisplacedRunView, PutEffect,
};
use tidegate_client::Client;
use tidegate_console::duration::for_server;
use tidegate_console::error::CliError;
use tidegate_console::local_time::{DISPLAY_ZONE, format_local, format_window};
use tidegate_console::output::{OutputFormat, note};
use tidegate_console::table::{count, pairs, table_without_empty};
use tidegate_spec::{NamedZone, read_booking_file};

/// The maximum number of time windows that `booking show` prints in text output.
const WINDOWS_SHOWN: usize = 5;

#[derive(Debug, Subcommand)]
pub(crate) enum BookingSubcommand {
    /// Create or change a booking, from a file or from options
    Apply(Box<BookingApplyArgs>),
    /// List the bookings
    List,
    /// Show a booking, and the runs that are in its way
    Show {
        /// Name of the booking
        name: String,
    },
    /// Delete one or more bookings
    Delete {
        /// Names of the bookings
        #[arg(value_name = "NAME", required = true)]
        names: Vec<String>,
    },
}

impl BookingSubcommand {
    pub(crate) fn run(self, format: OutputFormat, client: &Client) -> Result<(), CliError> {
        match self {
            BookingSubcommand::Apply(apply) => apply.run(format, client),
            BookingSubcommand::List => {
                format.print(&client.list_bookings()?, |page| format_list(&page.items))
            }
            BookingSubcommand::Show { name } => format.print(&client.get_booking(&name)?, format_page),
            BookingSubcommand::Delete { names } => format.delete_each(&names, Some(client), |name| {
                client.delete_booking(name)?;
                note(format_args!("booking {name} deleted"));
                Ok(())
            }),
        }
    }
}

#[derive(Debug, Args)]
pub(crate) struct BookingApplyArgs {
    /// Booking file to use instead of the options
    #[arg(value_name = "FILE", required_unless_present_any = ["BookingOptions", "file_option"], conflicts_with = "BookingOptions")]
    file: Option<PathBuf>,
    /// Same as FILE, as in the `az` command line
    #[arg(
        short = 'f',
        long = "file",
        hide = true,
        value_name = "FILE",
        conflicts_with_all = ["file", "BookingOptions"],
        id = "file_option"
    )]
    file_option: Option<PathBuf>,
    #[command(flatten)]
    options: BookingOptions,
    /// Check the booking and list the runs that it would stop
    #[arg(long)]
    dry_run: bool,
}

#[derive(Debug, Args)]
struct BookingOptions {
    /// Name of the booking
    #[arg(long)]
    name: Option<String>,
    /// Pool to book in
    #[arg(short, long, value_name = "NAME")]
    pool: Option<String>,
    /// Number of GPUs to book, such as `16` or `A100:16`
    #[arg(long, value_name = "[MODEL:]N", value_parser = parse_gpus)]
    gpus: Option<(Option<String>, u32)>,
    /// Most booked GPUs that one user may hold
    #[arg(long, value_name = "N")]
    gpus_per_user: Option<u32>,
    /// Machines to book
    #[arg(long, value_name = "A,B,...", value_delimiter = ',', alias = "machine")]
    machines: Vec<String>,
    /// Book every machine of the pool
    #[arg(long)]
    whole_pool: bool,
    /// Team that may use the booking
    #[arg(long, value_name = "TEAM", alias = "team")]
    for_team: Option<String>,
    /// Users who may use the booking
    #[arg(long, value_name = "A,B,...", value_delimiter = ',', aliases = ["for-user", "users"])]
    for_users: Vec<String>,
    /// Book for yourself, within the pool's limits and your quota
    #[arg(long, alias = "personal")]
    for_me: bool,
    /// Book for maintenance, allowing no runs
    #[arg(long)]
    maintenance: bool,
    /// Start, such as `friday 09:00` or `2027-03-31 18:00`
    #[arg(long, value_name = "TIME", alias = "start")]
    at: Option<String>,
    /// Duration, such as `4h`
    #[arg(long = "for", value_name = "SPAN", alias = "duration", value_parser = parse_span)]
    duration: Option<String>,
    /// End time, instead of --for
    #[arg(long, value_name = "TIME", alias = "end")]
    until: Option<String>,
    /// Time zone of these times [default: yours]
    #[arg(long, value_name = "ZONE")]
    time_zone: Option<String>,
    /// Repeat every week at the same local time
    #[arg(long)]
    weekly: bool,
    /// Last date of a weekly booking
    #[arg(long, value_name = "DATE", requires = "weekly")]
    repeat_until: Option<String>,
    /// Reason for the booking
    #[arg(long, value_name = "TEXT")]
    reason: Option<String>,
}

fn parse_gpus(text: &str) -> Result<(Option<String>, u32), &'static str> {
    let (model, count) = text.rsplit_once(':').map_or((None, text), |(model, count)| (Some(model), count));
    let count =
        count.parse().ok().filter(|count| *count > 0).ok_or("give a number such as 16, or A100:16")?;
    Ok((model.map(str::to_owned), count))
}

/// Parses a duration argument. Rejects a bare number, which the server would read as seconds although hours are more
/// likely meant.
fn parse_span(text: &str) -> Result<String, &'static str> {
    if text.trim().parse::<u64>().is_ok() {
        return Err("give a unit, as in 30m, 2h or 1d");
    }
    Ok(for_server(text))
}

impl BookingOptions {
    /// Converts the options to keys. The server checks the same rules, but its errors name the keys of a file.
    fn into_keys(self) -> Result<(String, BookingPut), CliError> {
        let require_one =
            |given: &[bool], options: &str| match given.iter().filter(|is_given| **is_given).count() {
                1 => Ok(()),
                _ => Err(CliError::Usage(format!("a booking needs {options}"))),
            };
        require_one(&[self.name.is_some()], "a name, as in --name paper")?;
        let resources = [self.gpus.is_some(), !self.machines.is_empty(), self.whole_pool];
        require_one(&resources, "exactly one of --gpus, --machines and --whole-pool")?;
        let holders = [self.for_team.is_some(), !self.for_users.is_empty(), self.for_me, self.maintenance];
        require_one(&holders, "exactly one of --for-team, --for-users, --for-me and --maintenance")?;
        require_one(&[self.at.is_some()], "a start, as in --at 'friday 09:00' or --at now")?;
        require_one(&[self.duration.is_some(), self.until.is_some()], "either --for or --until")?;
        let (gpu_model, gpus) = self.gpus.unzip();
        let keys = BookingPut {
            pool: self.pool,
            gpus,
            gpu_model: gpu_model.flatten(),
            gpus_per_user: self.gpus_per_user,
            machines: self.machines,
            whole_pool: self.whole_pool,
            team: self.for_team,
            users: self.for_users,
            personal: self.for_me,
            maintenance: self.maintenance,
            start: self.at.unwrap_or_default(),
            end: self.until,
            duration: self.duration,
            time_zone: self.time_zone,
            weekly: self.weekly,
            repeat_until: self.repeat_until,
            reason: self.reason.unwrap_or_default(),
        };
        Ok((self.name.unwrap_or_default(), keys))
    }
}

impl BookingApplyArgs {
    fn run(self, format: OutputFormat, client: &Client) -> Result<(), CliError> {
        let (name, keys) = match self.file.as_ref().or(self.file_option.as_ref()) {
            Some(file) => read_file(file)?,
            None => self.options.into_keys()?,
        };
        print_applied(format, &send(client, &name, &keys, self.dry_run)?, self.dry_run)
    }
}

/// Reads a booking file, and returns its name and its other keys.
pub(crate) fn read_file(path: &Path) -> Result<(String, BookingPut), CliError> {
    let (name, keys) = read_booking_file(path)?;
    let keys: BookingPut = serde_json::from_value(keys).map_err(anyhow::Error::from)?;
    if let Some(warning) = keys.duration.as_deref().and_then(tidegate_spec::describe_bare_duration) {
        note(format_args!("warning: booking {name}: duration: {warning}"));
    }
    Ok((name, keys))
}

/// Applies a booking, or only checks it.
pub(crate) fn send(
    client: &Client,
    name: &str,
    keys: &BookingPut,
    is_dry_run: bool,
) -> Result<BookingApplied, CliError> {
    // Require a known local time zone. Falling back to UTC is fine for displaying times, but not for parsing them.
    if keys.time_zone.is_none() {
        NamedZone::find_local().map_err(|error| CliError::Usage(error.to_string()))?;
    }
    let call = if is_dry_run { Client::dry_run_booking } else { Client::apply_booking };
    Ok(call(client, name, keys, DISPLAY_ZONE.name())?)
}

/// The options of `node drain` that schedule maintenance.
#[derive(Debug, Args)]
#[command(group(ArgGroup::new("scheduled").args(["at", "duration"]).multiple(true).conflicts_with("deadline")))]
pub(super) struct MaintenanceOptions {
    /// Start of scheduled maintenance, such as `friday 09:00`; runs that would end before it can still start
    #[arg(long, value_name = "TIME", requires = "duration")]
    at: Option<String>,
    /// Duration of the maintenance, such as `4h`, after which the node returns to service
    #[arg(long = "for", value_name = "SPAN", value_parser = parse_span)]
    duration: Option<String>,
}

impl MaintenanceOptions {
    pub(super) fn is_given(&self) -> bool {
        self.duration.is_some()
    }

    /// Books the node or machine `target` for maintenance. The booking's name includes its start time, so a node can
    /// have several such bookings.
    pub(super) fn schedule(
        &self,
        format: OutputFormat,
        client: &Client,
        target: &str,
        reason: &str,
    ) -> Result<(), CliError> {
        let start = self.at.clone().unwrap_or_else(|| "now".to_owned());
        let time = DISPLAY_ZONE.parse_time(
            &start,
            tidegate_types::time::WallMicros(tidegate_os::clock::read_wall().as_micros() as u64),
        );
        let time = time.map_err(|error| CliError::Usage(format!("--at: {error}")))?;
        let name = format!("drain-{target}-{}", DISPLAY_ZONE.format_compact(time));
        let keys = BookingPut {
            machines: vec![target.to_owned()],
            maintenance: true,
            start,
            duration: self.duration.clone(),
            reason: reason.to_owned(),
            ..BookingPut::default()
        };
        let client = client.in_workspace(Some(client.node(target)?.workspace));
        print_applied(format, &send(&client, &name, &keys, false)?, false)
    }
}

fn print_applied(format: OutputFormat, applied: &BookingApplied, is_dry_run: bool) -> Result<(), CliError> {
    let effect = match applied.effect {
        PutEffect::Created => "created",
        PutEffect::Changed => "changed",
        PutEffect::Unchanged => "unchanged",
    };
    format.print(applied, |applied| {
        format!("booking {} {effect}{}", applied.booking.name, if is_dry_run { " (dry run)" } else { "" })
    })?;
    print_consequences(&applied.booking);
    Ok(())
}

/// Prints when `booking` applies, which runs it stops, and what may surprise the operator.
pub(crate) fn print_consequences(booking: &BookingView) {
    let BookingView { name, resources, pool, holder, .. } = booking;
    let window = booking.windows.first().map(format_window).unwrap_or_default();
    if booking.state == BookingState::Ended {
        return note(format_args!("booking {name} has ended ({window}); to book again, give it a new start"));
    }
    note(format_args!("booking {name} holds {resources} of pool {pool} for {holder}"));
    note(format_args!(
        "from {window}{}",
        describe_repeat(booking).map(|text| format!(", {text}")).unwrap_or_default()
    ));
    match booking.stops.as_slice() {
        [] => note("it stops no run"),
        stops => {
            let verb =
                if booking.definition.maintenance { "stops and requeues" } else { "may stop and requeue" };
            note(format_args!("it {verb} {}, unless ended by then:", count(stops.len(), "run")));
            stops.iter().for_each(|run| note(format_args!("  {}", format_stop(run))));
        }
    }
    booking.warnings.iter().for_each(|warning| note(format_args!("warning: {warning}")));
}

fn describe_repeat(booking: &BookingView) -> Option<String> {
    let until = booking.definition.repeat_until.as_ref().map(|date| format!(" until {date}"));
    booking.definition.weekly.then(|| format!("weekly in {}{}", booking.time_zone, until.unwrap_or_default()))
}

fn format_stop(DisplacedRunView { name, owner, elements }: &DisplacedRunView) -> String {
    let elements = if *elements > 1 { format!(" ({elements} elements)") } else { String::new() };
    format!("{name} of {owner}{elements}")
}

fn format_node(node: &BookedNodeView) -> String {
    let name =
        node.machine.as_ref().map_or(node.node.clone(), |machine| format!("{machine} ({})", node.node));
    if node.whole { name } else { format!("{} of {name}", count(node.gpus as usize, "GPU")) }
}

fn format_page(booking: &BookingView) -> String {
    let mut windows: Vec<String> = booking.windows.iter().take(WINDOWS_SHOWN).map(format_window).collect();
    windows.extend((booking.windows.len() > WINDOWS_SHOWN).then(|| "and later ones".to_owned()));
    pairs([
        ("name", Some(booking.name.clone())),
        ("state", Some(booking.state.to_string())),
        ("pool", Some(booking.pool.clone())),
        ("holds", Some(booking.resources.clone())),
        ("for", Some(booking.holder.clone())),
        ("GPUs per user", booking.definition.gpus_per_user.map(|max| max.to_string())),
        ("reason", Some(tidegate_console::printable::one_line(&booking.definition.reason).into_owned())),
        ("repeats", describe_repeat(booking)),
        ("windows", Some(windows.join("\n"))),
        ("nodes", Some(booking.nodes.iter().map(format_node).collect::<Vec<_>>().join("\n"))),
        ("stops", Some(booking.stops.iter().map(format_stop).collect::<Vec<_>>().join("\n"))),
        ("warnings", Some(booking.warnings.join("\n"))),
    ])
}

fn format_list(bookings: &[BookingView]) -> String {
    let rows = bookings.iter().map(|booking| {
        let window = booking.windows.first();
        let cells = [
            booking.name.clone(),
            booking.pool.clone(),
            booking.resources.clone(),
            booking.holder.clone(),
            booking.state.to_string(),
            window.map(|window| format_local(&window.from)).unwrap_or_default(),
            window.map(|window| format_local(&window.until)).unwrap_or_default(),
            if booking.definition.weekly { "weekly" } else { "" }.to_owned(),
            booking.definition.reason.clone(),
        ];
        cells.map(|cell| if cell.is_empty() { "-".to_owned() } else { cell })
    });
    let headings = ["NAME", "POOL", "HOLDS", "FOR", "STATE", "FROM", "UNTIL", "REPEATS", "REASON"];
    table_without_empty(headings, rows.collect(), &["REPEATS", "REASON"])
}
