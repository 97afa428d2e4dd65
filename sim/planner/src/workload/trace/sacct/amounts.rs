//! Amounts as Slurm writes them: `cpu=8,mem=32G,node=2,gres/gpu=4`, `4000Mc`, `gpu:a100:2`.

use super::super::super::RowRule;
use super::super::RowRefusal;
use super::super::table::TableCell;

const NO_AMOUNT: RowRule = RowRule("a value is not an amount of resources");

/// What is known about the resources of a job, summed over all its nodes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct SacctAmounts {
    pub(crate) nodes: Option<u32>,
    pub(crate) cpus: Option<u32>,
    pub(crate) gpus: Option<u32>,
    pub(crate) memory_mib: Option<u64>,
}

impl SacctAmounts {
    /// Fills what is unknown from another list. A list with processors but no GPU says that there is none.
    pub(crate) fn or(self, other: SacctAmounts) -> SacctAmounts {
        let gpus = if self.cpus.is_some() { self.gpus.or(Some(0)) } else { self.gpus.or(other.gpus) };
        SacctAmounts {
            nodes: self.nodes.or(other.nodes),
            cpus: self.cpus.or(other.cpus),
            gpus,
            memory_mib: self.memory_mib.or(other.memory_mib),
        }
    }
}

/// Reads a list of trackable resources.
pub(crate) fn tres(cell: &TableCell<'_>) -> Result<SacctAmounts, RowRefusal> {
    let (mut request, mut typed) = (SacctAmounts::default(), 0u32);
    for (name, amount) in cell.text.split(',').filter_map(|part| part.split_once('=')) {
        let wrong = || no_amount(cell, amount);
        let count = || amount.parse::<u32>().map_err(|_| wrong());
        match name {
            "node" => request.nodes = Some(count()?),
            "cpu" => request.cpus = Some(count()?),
            "mem" => request.memory_mib = Some(mebibytes(amount).ok_or_else(wrong)?),
            "gres/gpu" => request.gpus = Some(count()?),
            _ if name.starts_with("gres/gpu:") => typed = typed.saturating_add(count()?),
            _ => {}
        }
    }
    // Some versions list GPUs only by type.
    request.gpus = request.gpus.or((typed > 0).then_some(typed));
    Ok(request)
}

/// GPUs of each node in the lists of older versions: `gpu:2`, `gpu:a100:2`, `craynetwork:1,gpu`.
pub(crate) fn gres(text: &str) -> u32 {
    let gpus = text.split(',').filter_map(|part| part.trim().trim_start_matches("gres:").strip_prefix("gpu"));
    gpus.map(|rest| rest.rsplit(':').next().and_then(|count| count.parse().ok()).unwrap_or(1))
        .fold(0, u32::saturating_add)
}

/// The memory of the whole job in MiB. `4000Mc` is for each processor, `16Gn` for each node; newer versions print the sum.
pub(crate) fn memory(cell: &TableCell<'_>, cpus: u32, nodes: u32) -> Result<u64, RowRefusal> {
    let text = cell.text.trim();
    let (amount, times) = match (text.strip_suffix('c'), text.strip_suffix('n')) {
        (Some(amount), _) => (amount, cpus),
        (_, Some(amount)) => (amount, nodes),
        _ => (text, 1),
    };
    if amount.is_empty() {
        return Ok(0);
    }
    let each = mebibytes(amount).ok_or_else(|| no_amount(cell, text))?;
    Ok(each.saturating_mul(u64::from(times)))
}

/// Reads `4000M`, `62.50G` or `1T`. Without a letter it is mebibytes.
fn mebibytes(text: &str) -> Option<u64> {
    let number = text.trim_end_matches(|last: char| last.is_ascii_alphabetic());
    let factor = match &text[number.len()..] {
        "K" => 1.0 / 1024.0,
        "" | "M" => 1.0,
        "G" => 1024.0,
        "T" => 1024.0 * 1024.0,
        "P" => 1024.0 * 1024.0 * 1024.0,
        _ => return None,
    };
    let amount = number.parse::<f64>().ok()? * factor;
    (0.0..1e15).contains(&amount).then_some(amount.ceil() as u64)
}

fn no_amount(cell: &TableCell<'_>, amount: &str) -> RowRefusal {
    let problem = format!(
        "`{}` is not an amount; write for example `cpu=8,mem=32G,node=1,gres/gpu=1`",
        super::super::error::excerpt(amount)
    );
    RowRefusal::Value(NO_AMOUNT, cell.error(problem))
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::borrow::Cow;

    fn cell(text: &str) -> TableCell<'_> {
        TableCell { line: 1, column: "ReqTRES", text: Cow::Borrowed(text) }
    }

    #[test]
    fn resources_of_a_job_are_read_once() {
        let request = tres(&cell("billing=8,cpu=16,gres/gpu:a100=4,gres/gpu=4,mem=62.50G,node=2")).unwrap();
        let all = SacctAmounts { nodes: Some(2), cpus: Some(16), gpus: Some(4), memory_mib: Some(64_000) };
        assert_eq!(request, all);
        assert_eq!(tres(&cell("cpu=1,gres/gpu:a100=2,gres/gpu:v100=1")).unwrap().gpus, Some(3));
        assert!(matches!(tres(&cell("cpu=many")), Err(RowRefusal::Value(..))));
        assert_eq!(tres(&cell("cpu=1")).unwrap().or(all).gpus, Some(0));
    }

    #[test]
    fn memory_is_for_a_processor_a_node_or_the_job() {
        for (text, mib) in
            [("4000Mc", 32_000), ("16Gn", 32_768), ("16G", 16_384), ("512000K", 500), ("0n", 0), ("", 0)]
        {
            assert_eq!(memory(&cell(text), 8, 2).unwrap(), mib, "{text}");
        }
    }

    #[test]
    fn gpus_of_older_versions_are_read() {
        for (text, gpus) in
            [("gpu:2", 2), ("gpu:a100:4", 4), ("gres:gpu:1", 1), ("craynetwork:1,gpu", 1), ("", 0)]
        {
            assert_eq!(gres(text), gpus, "{text}");
        }
    }
}
