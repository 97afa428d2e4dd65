//! Formats what runs and nodes use: CPU, memory and GPUs.

use tidegate_api::{AttemptUseView, GaugeView, GpuUseView, NodeUseView};

/// The placeholder for an unknown value.
pub const UNKNOWN: &str = "-";

/// Formats a measured amount of memory in MiB or GiB.
pub fn memory(mib: f64) -> String {
    if mib < 1024.0 { format!("{mib:.0} MiB") } else { format!("{:.1} GiB", mib / 1024.0) }
}

/// Formats the used and the total memory, both given in MiB, such as `3.2/40 GiB` or `700 MiB/40 GiB`.
pub fn format_memory(mib: Option<f64>, total: Option<u64>) -> String {
    match (mib, total.filter(|total| *total > 0)) {
        (Some(mib), Some(total @ ..1024)) => format!("{mib:.0}/{total} MiB"),
        (Some(mib), Some(total)) => {
            let total = format!("{:.1}", total as f64 / 1024.0);
            let used = if mib < 1024.0 { memory(mib) } else { format!("{:.1}", mib / 1024.0) };
            format!("{used}/{} GiB", total.trim_end_matches(".0"))
        }
        (Some(mib), None) => memory(mib),
        (None, _) => UNKNOWN.to_owned(),
    }
}

fn percent(load: f64) -> String {
    format!("{load:.0}%")
}

/// Formats the cells `GPU LOAD` and `GPU MEMORY` from the load, the used MiB and the total MiB of each GPU.
pub fn gpu_cells(gpus: impl Iterator<Item = (Option<f64>, Option<f64>, Option<u64>)>) -> [String; 2] {
    let gpus: Vec<_> = gpus.collect();
    let loads: Vec<String> =
        gpus.iter().map(|gpu| gpu.0.map_or_else(|| UNKNOWN.to_owned(), percent)).collect();
    let used = gpus.iter().filter_map(|gpu| gpu.1).reduce(|sum, mib| sum + mib);
    let total = gpus.iter().filter_map(|gpu| gpu.2).reduce(u64::saturating_add);
    [if loads.is_empty() { UNKNOWN.to_owned() } else { loads.join(" ") }, format_memory(used, total)]
}

/// Formats the cells `CPU`, `MEMORY`, `GPU LOAD` and `GPU MEMORY` of a node.
pub fn node_cells(usage: Option<&NodeUseView>) -> [String; 4] {
    let Some(usage) = usage else { return [UNKNOWN; 4].map(str::to_owned) };
    let float = |value: Option<u64>| value.map(|value| value as f64);
    let gpus =
        usage.gpus.iter().map(|gpu| (float(gpu.load_percent), float(gpu.memory_mib), gpu.total_memory_mib));
    let [load, gpu_memory] = gpu_cells(gpus);
    let memory = format_memory(Some(usage.memory_mib as f64), Some(usage.total_memory_mib));
    [format!("{:.1}/{}", usage.vcpu, usage.total_vcpu), memory, load, gpu_memory]
}

/// Formats the resource usage of a node, with a line for each GPU.
pub fn node_lines(usage: &NodeUseView) -> String {
    let [cpu, memory, ..] = node_cells(Some(usage));
    let gpus = usage.gpus.iter().map(|gpu| {
        let load = gpu.load_percent.map_or_else(|| UNKNOWN.to_owned(), |load| percent(load as f64));
        let memory = format_memory(gpu.memory_mib.map(|mib| mib as f64), gpu.total_memory_mib);
        format!("GPU {}: load {load}, memory {memory}", gpu.index)
    });
    let lines = [format!("{cpu} vCPU and {memory} of its machine")].into_iter().chain(gpus);
    lines.chain(usage.gpu_problem.clone()).collect::<Vec<_>>().join("\n")
}

/// Formats the resource usage of an attempt: a line each for CPU and memory, and two for each GPU.
pub fn attempt_lines(usage: &AttemptUseView) -> String {
    let mut lines = vec![
        format!("CPU: {}", gauge(Some(&usage.vcpu), |vcpu| format!("{vcpu:.2} vCPU"))),
        format!("memory: {}", gauge(Some(&usage.memory_mib), memory)),
    ];
    for GpuUseView { index, shared, load_percent, memory_mib, total_memory_mib } in &usage.gpus {
        let shared = if *shared { ", of all runs on it" } else { "" };
        let total =
            total_memory_mib.map(|total| format!(", of {}", memory(total as f64))).unwrap_or_default();
        lines.push(format!("GPU {index} load: {}{shared}", gauge(load_percent.as_ref(), percent)));
        lines.push(format!("GPU {index} memory: {}{total}", gauge(memory_mib.as_ref(), memory)));
    }
    lines.join("\n")
}

fn gauge(gauge: Option<&GaugeView>, text: impl Fn(f64) -> String) -> String {
    let Some(GaugeView { now, mean, peak }) = gauge else { return "not reported".to_owned() };
    let now = now.map(|now| format!("now {}, ", text(now))).unwrap_or_default();
    format!("{now}mean {}, peak {}", text(*mean), text(*peak))
}
