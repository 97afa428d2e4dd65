//! The nodes of the cluster and the pods to run on it, read from lists in the form of Alibaba's `openb` traces.

use super::records::{CsvRecords, TableRow};
use anyhow::{Result, anyhow, bail};
use std::collections::BTreeMap;
use std::path::Path;
use tidegate_scheduler::packing::{FreeCapacity, GpuModel, GpuModels, GpuNeed, Gpus, TaskShape};

#[derive(Debug)]
pub(crate) struct TraceCluster {
    /// Sorted by name, so that a smaller index means a smaller name. CPU is in thousandths.
    pub(crate) nodes: Vec<FreeCapacity>,
    /// Thousandths of all GPUs in the cluster.
    pub(crate) gpu_milli: u64,
    models: BTreeMap<String, GpuModel>,
}

/// The pods, in the order of the list.
#[derive(Debug)]
pub(crate) struct Pods {
    /// What each pod asks for. CPU is in thousandths.
    pub(crate) shapes: Vec<TaskShape>,
}

impl TraceCluster {
    /// Reads the list of nodes, with the columns `sn`, `cpu_milli`, `memory_mib`, `gpu` and `model`.
    pub(crate) fn open(path: &Path) -> Result<TraceCluster> {
        TraceCluster::read(&CsvRecords::open(path)?)
    }

    fn read(list: &CsvRecords) -> Result<TraceCluster> {
        let sn = list.column("sn")?;
        let cpu = list.column("cpu_milli")?;
        let memory = list.column("memory_mib")?;
        let gpu = list.column("gpu")?;
        let model = list.column("model")?;
        let mut models = BTreeMap::new();
        let mut nodes = BTreeMap::new();
        for row in list.rows() {
            let gpus = Gpus::idle(row.number(gpu)?)
                .ok_or_else(|| row.wrong(gpu, &format!("a node may have up to {} GPUs", Gpus::COUNT)))?;
            let model = match row.text(model)? {
                "" => None,
                name => Some(intern_model(name, &mut models).ok_or_else(|| {
                    row.wrong(model, &format!("there may be up to {} models", GpuModel::COUNT))
                })?),
            };
            let cpu = amount(row, cpu)?;
            let memory_mib = amount(row, memory)?;
            let capacity = FreeCapacity { cpu, memory_mib, gpus, model };
            if nodes.insert(row.text(sn)?, capacity).is_some() {
                return Err(row.wrong(sn, "another node has the same name"));
            }
        }
        let nodes: Vec<FreeCapacity> = nodes.into_values().collect();
        let gpu_milli = nodes.iter().map(|node| u64::from(node.gpus.milli())).sum();
        match gpu_milli {
            0 => Err(anyhow!("{}: no node has a GPU, so there is nothing to measure", list.file())),
            _ => Ok(TraceCluster { nodes, gpu_milli, models }),
        }
    }
}

/// The limit of `u32` allows four million cores or four pebibytes per node.
fn amount(row: TableRow<'_>, column: usize) -> Result<u64> {
    row.number::<u32>(column).map(u64::from)
}

fn intern_model(name: &str, models: &mut BTreeMap<String, GpuModel>) -> Option<GpuModel> {
    if let Some(model) = models.get(name) {
        return Some(*model);
    }
    let model = GpuModel::new(models.len())?;
    models.insert(name.to_owned(), model);
    Some(model)
}

impl Pods {
    /// Reads the list of pods, with the columns `cpu_milli`, `memory_mib`, `num_gpu`, `gpu_milli`
    /// and, optionally, `gpu_spec`.
    pub(crate) fn open(path: &Path, cluster: &TraceCluster) -> Result<Pods> {
        Pods::read(&CsvRecords::open(path)?, cluster)
    }

    fn read(list: &CsvRecords, cluster: &TraceCluster) -> Result<Pods> {
        let cpu = list.column("cpu_milli")?;
        let memory = list.column("memory_mib")?;
        let count = list.column("num_gpu")?;
        let each = list.column("gpu_milli")?;
        let spec = list.find("gpu_spec");
        let shape = |row: TableRow<'_>| -> Result<TaskShape> {
            Ok(TaskShape {
                cpu: amount(row, cpu)?,
                memory_mib: amount(row, memory)?,
                gpu: gpu_need(row, count, each)?,
                models: spec.map_or(Ok(GpuModels::ANY), |spec| models(row, spec, cluster))?,
            })
        };
        let shapes = list.rows().map(shape).collect::<Result<Vec<TaskShape>>>()?;
        if shapes.iter().all(|shape| shape.gpu == GpuNeed::None) {
            bail!("{}: no pod asks for a GPU, so there is nothing to measure", list.file());
        }
        Ok(Pods { shapes })
    }
}

fn gpu_need(row: TableRow<'_>, count: usize, each: usize) -> Result<GpuNeed> {
    match (row.number::<u8>(count)?, row.number::<u16>(each)?) {
        (0, 0) => Ok(GpuNeed::None),
        (0, _) => Err(row.wrong(each, "a pod with num_gpu 0 must have 0 here")),
        (count, Gpus::WHOLE) => Ok(GpuNeed::Whole(count)),
        (1, milli @ 1..Gpus::WHOLE) => Ok(GpuNeed::Share(milli)),
        (_, 1..Gpus::WHOLE) => Err(row.wrong(each, "a pod with more than one GPU must have 1000 here")),
        _ => Err(row.wrong(each, "a pod takes between 1 and 1000 thousandths of each GPU")),
    }
}

/// `A|B` allows only these models; an empty text allows any. If no node has any of the models, the pod never runs.
fn models(row: TableRow<'_>, spec: usize, cluster: &TraceCluster) -> Result<GpuModels> {
    let text = row.text(spec)?;
    if text.is_empty() {
        return Ok(GpuModels::ANY);
    }
    let names: Vec<&str> = text.split('|').map(str::trim).collect();
    if names.iter().any(|name| name.is_empty()) {
        return Err(row.wrong(spec, &format!("`{text}` is not a list of models such as T4|P100")));
    }
    Ok(GpuModels::only(names.iter().filter_map(|name| cluster.models.get(*name).copied())))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn records(text: &str) -> CsvRecords {
        CsvRecords::read("list.csv".to_owned(), text.as_bytes()).expect("a table")
    }

    /// The columns are in another order, one node has no GPUs, and the names are not sorted.
    fn cluster() -> TraceCluster {
        let text = "model,gpu,sn,cpu_milli,memory_mib\nT4,2,b,8000,64\n,0,c,4000,32\nP100,1,a,1000,16\n";
        TraceCluster::read(&records(text)).expect("a cluster")
    }

    #[test]
    fn nodes_are_read_by_column_name_and_sorted_by_node_name() {
        let cluster = cluster();
        assert_eq!(cluster.gpu_milli, 3000);
        assert_eq!(cluster.nodes.iter().map(|node| node.cpu).collect::<Vec<_>>(), [1000, 8000, 4000]);
        assert_eq!(cluster.nodes[2].model, None);
        assert_ne!(cluster.nodes[0].model, cluster.nodes[1].model);
    }

    #[test]
    fn pods_are_read_with_and_without_the_models_they_allow() {
        let cluster = cluster();
        let short = "name,cpu_milli,memory_mib,num_gpu,gpu_milli\np,1,2,1,500\nq,3,4,0,0\nr,5,6,8,1000\n";
        let pods = Pods::read(&records(short), &cluster).expect("pods");
        let gpus: Vec<GpuNeed> = pods.shapes.iter().map(|shape| shape.gpu).collect();
        assert_eq!(gpus, [GpuNeed::Share(500), GpuNeed::None, GpuNeed::Whole(8)]);
        let long = "gpu_spec,name,cpu_milli,memory_mib,num_gpu,gpu_milli\nT4|V100,p,1,2,1,500\n,q,1,2,1,500\nV100,r,1,2,1,500\n";
        let pods = Pods::read(&records(long), &cluster).expect("pods");
        let fits = |shape: &TaskShape| cluster.nodes.iter().map(|node| node.fits(shape)).collect::<Vec<_>>();
        let fits: Vec<_> = pods.shapes.iter().map(fits).collect();
        assert_eq!(fits, [[false, true, false], [true, true, false], [false; 3]]);
    }

    #[test]
    fn errors_in_lists_name_line_and_column() {
        let cluster = cluster();
        let pods = |row: &str| {
            let text = format!("name,cpu_milli,memory_mib,num_gpu,gpu_milli,gpu_spec\n{row}\n");
            Pods::read(&records(&text), &cluster).expect_err("refused").to_string()
        };
        assert_eq!(
            pods("p,x,1,1,1000,"),
            "list.csv:2: column 2 (cpu_milli): `x` is not a number in the valid range"
        );
        assert!(pods("p,1,-1,1,1000,").starts_with("list.csv:2: column 3 (memory_mib): "));
        assert!(
            pods("p,1,1,2,500,").starts_with("list.csv:2: column 5 (gpu_milli): a pod with more than one")
        );
        assert!(pods("p,1,1,0,500,").starts_with("list.csv:2: column 5 (gpu_milli): a pod with num_gpu 0"));
        assert!(pods("p,1,1,1,0,").starts_with("list.csv:2: column 5 (gpu_milli): a pod takes"));
        assert!(pods("p,1,1,1,1001,").starts_with("list.csv:2: column 5 (gpu_milli): a pod takes"));
        assert!(pods("p,1,1,1,500,T4||A10").starts_with("list.csv:2: column 6 (gpu_spec): "));
        assert!(pods("p,1,1,0,0,").contains("no pod asks for a GPU"));
        let nodes = |rows: &str| {
            let text = format!("sn,cpu_milli,memory_mib,gpu,model\n{rows}\n");
            TraceCluster::read(&records(&text)).expect_err("refused").to_string()
        };
        assert!(nodes("a,1,1,17,T4").starts_with("list.csv:2: column 4 (gpu): a node may have up to 16"));
        assert!(nodes("a,1,1,1,T4\na,1,1,1,T4").starts_with("list.csv:3: column 1 (sn): another node"));
        assert!(nodes("a,1,1,0,").contains("no node has a GPU"));
    }
}
