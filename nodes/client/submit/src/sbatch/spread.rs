//! Gives a script without `--nodes` as many nodes as its tasks or GPUs need, as Slurm does.

use tidegate_api::{NodeView, PoolView};
use tidegate_client::{Client, NodeSelection};
use tidegate_console::error::CliError;
use tidegate_console::paging::all_pages;
use tidegate_slurm::list_partition_machines;
use tidegate_spec::{Converted, SbatchCall, SlurmOption};

/// Returns whether what a script reserves on each of its nodes fits on this one.
fn fits(script: &Converted, node: &NodeView) -> bool {
    let resources = &script.keys["resources"];
    let mebibytes =
        resources["memory"].as_str().and_then(|text| text.strip_suffix("Mi")?.parse::<u64>().ok());
    resources["cpus"].as_u64().unwrap_or(0) <= u64::from(node.vcpu)
        && resources["gpus"].as_f64().unwrap_or(0.0) <= node.gpus
        && mebibytes.unwrap_or(0) <= node.memory_mib
}

/// Adds `--nodes` if the script fits on no single machine of its partition, but does on several. VMs are never rented unasked.
pub(super) fn add_nodes(
    call: &mut SbatchCall,
    script: &Converted,
    pool: &PoolView,
    partition: Option<&String>,
    client: &Client,
) -> Result<(), CliError> {
    let text = super::text_of(script);
    let has = |name: &str| call.find_option(&text, name).map(|value| value.is_some());
    // Add no nodes with `--exclusive`: such a script states the size of the nodes that it was written for, and gets
    // whatever size exists.
    let is_exclusive = script.keys["tidegate"]["slurm"]["exclusive"] == true;
    if pool.provider != "static" || is_exclusive || has("nodes")? || !(has("ntasks")? || has("gpus")?) {
        return Ok(());
    }
    let list = |cursor| {
        client.nodes(NodeSelection {
            pool: Some(pool.name.clone()),
            limit: Some(1000),
            cursor,
            machine: None,
        })
    };
    let mut nodes = all_pages(&list)?;
    if let Some(machines) = partition.and_then(|name| list_partition_machines(pool, name)) {
        nodes.retain(|node| node.machine.as_ref().is_some_and(|name| machines.contains(name)));
    }
    if nodes.iter().any(|node| fits(script, node)) {
        return Ok(());
    }
    let at_least = script.keys["resources"]["instance_count"].as_u64().unwrap_or(1) as usize;
    for count in at_least + 1..=nodes.len() {
        let mut wider = call.clone();
        wider.options.push(SlurmOption { name: "nodes", value: count.to_string() });
        let spread = wider.convert_text(&text, "the script")?;
        if nodes.iter().filter(|node| fits(&spread, node)).count() >= count {
            *call = wider;
            break;
        }
    }
    Ok(())
}
