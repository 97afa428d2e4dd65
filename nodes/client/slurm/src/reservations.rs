//! Shows bookings as reservations, for `scontrol show reservation` and `sinfo --reservation`.

use super::machines::SlurmCluster;
use super::record::or_null;
use super::times::{format_long, format_time, to_seconds};
use tidegate_api::{BookingState, BookingView, Problem};
use tidegate_console::error::CliError;
use tidegate_console::output::print_line;
use tidegate_spec::compress_host_list;

const NONE: &str = "No reservations in the system";

/// Formats the state, the start, the end, the duration and the machines of a booking's next window.
fn format_window(booking: &BookingView) -> [String; 5] {
    let window = booking.windows.first();
    let (from, until) =
        (to_seconds(window.map(|window| &window.from)), to_seconds(window.map(|window| &window.until)));
    let mut machines: Vec<String> =
        booking.nodes.iter().map(|node| node.machine.as_ref().unwrap_or(&node.node).clone()).collect();
    machines.dedup();
    [
        if booking.state == BookingState::Active { "ACTIVE" } else { "INACTIVE" }.to_owned(),
        format_time(from, "Unknown"),
        format_time(until, "Unknown"),
        format_long(until.unwrap_or(0).saturating_sub(from.unwrap_or(0))),
        compress_host_list(&machines),
    ]
}

pub(crate) fn print_table(cluster: &SlurmCluster, has_headings: bool) -> Result<(), CliError> {
    let bookings = cluster.list_bookings()?;
    let width = bookings.iter().map(|booking| booking.name.len()).fold(9, usize::max);
    let print = |name: &str, [state, start, end, duration, nodes]: [String; 5]| {
        print_line(&format!("{name:width$}  {state:>8}  {start:>19}  {end:>19}  {duration:>11}  {nodes}"))
    };
    if bookings.is_empty() {
        print_line(NONE)?;
    } else if has_headings {
        print("RESV_NAME", ["STATE", "START_TIME", "END_TIME", "DURATION", "NODELIST"].map(str::to_owned))?;
    }
    bookings.iter().try_for_each(|booking| print(&booking.name, format_window(booking)))
}

/// Returns the lines that describe each of the named bookings, or of all.
pub(crate) fn describe(cluster: &SlurmCluster, names: &[String]) -> Result<Vec<Vec<String>>, CliError> {
    let (bookings, nodes) = (cluster.list_bookings()?, cluster.fetch_nodes()?);
    if let Some(name) = names.iter().find(|name| bookings.iter().all(|booking| booking.name != **name)) {
        let detail = format!("Reservation {name} not found; `sinfo -T` lists them");
        return Err(Problem::new(404, "not-found", "The name is unknown", detail).into());
    }
    if bookings.is_empty() {
        print_line(NONE)?;
    }
    let mut records = Vec::new();
    for booking in bookings.iter().filter(|booking| names.is_empty() || names.contains(&booking.name)) {
        let ([state, start, end, duration, machines], keys) = (format_window(booking), &booking.definition);
        let (mut cpus, mut gpus) = (0, 0);
        for (part, node) in booking.nodes.iter().filter_map(|part| Some((part, nodes.get(&part.node)?))) {
            cpus += if part.whole { node.vcpu } else { node.vcpu * part.gpus / (node.gpus as u32).max(1) };
            gpus += part.gpus;
        }
        let flags = [
            ("MAINT", keys.maintenance),
            ("WEEKLY", keys.weekly),
            ("SPEC_NODES", keys.gpus.is_none()),
            ("ALL_NODES", keys.whole_pool),
        ];
        let flags: Vec<&str> =
            flags.into_iter().filter_map(|(flag, is_set)| is_set.then_some(flag)).collect();
        let partition = or_null((cluster.pools.len() > 1).then_some(&booking.pool));
        let users = or_null(Some(keys.users.join(",")).filter(|list| !list.is_empty()));
        records.push(vec![
            format!("ReservationName={} StartTime={start} EndTime={end} Duration={duration}", booking.name),
            format!("Nodes={machines} NodeCnt={} CoreCnt={cpus} Features=(null) PartitionName={partition} Flags={}", booking.nodes.len(), flags.join(",")),
            format!("TRES=cpu={cpus},gres/gpu={gpus}"),
            format!("Users={users} Groups=(null) Accounts={} Licenses=(null) State={state}", or_null(keys.team.as_ref())),
        ]);
    }
    Ok(records)
}
