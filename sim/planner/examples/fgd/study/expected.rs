//! The published results.

use super::PodPolicy;
use super::records::CsvRecords;
use anyhow::{Result, anyhow};
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

/// The published results for one workload.
pub(crate) struct PublishedResults {
    pub(crate) workload: String,
    /// Allocated GPUs by arrived load, both in percent of the cluster's GPUs.
    pub(crate) allocated: BTreeMap<(PodPolicy, u32), f64>,
}

impl PublishedResults {
    /// Reads the columns `workload`, `policy`, `arrived_pct` and `gpu_alloc_pct_mean` for the workload with this name.
    /// Without a name, takes the only workload, or the one whose name is part of the file name of the pods.
    pub(crate) fn open(path: &Path, pods: &Path, name: Option<&str>) -> Result<PublishedResults> {
        let pods = pods.file_name().and_then(|name| name.to_str()).unwrap_or_default();
        PublishedResults::read(&CsvRecords::open(path)?, pods, name)
    }

    fn read(table: &CsvRecords, pods: &str, name: Option<&str>) -> Result<PublishedResults> {
        let workload = table.column("workload")?;
        let policy = table.column("policy")?;
        let arrived = table.column("arrived_pct")?;
        let mean = table.column("gpu_alloc_pct_mean")?;
        let names = table.rows().map(|row| row.text(workload)).collect::<Result<BTreeSet<&str>>>()?;
        let chosen = match name {
            Some(name) => names.get(name).copied(),
            None if names.len() == 1 => names.first().copied(),
            None => bears(pods, &names),
        };
        let chosen = chosen.ok_or_else(|| {
            let known = names.iter().copied().collect::<Vec<_>>().join(", ");
            let sought = name.map_or(format!("the workload of {pods}"), |name| format!("workload `{name}`"));
            anyhow!("{}: {sought} is not in this file: choose one of {known} with --workload", table.file())
        })?;
        let mut allocated = BTreeMap::new();
        for row in table.rows() {
            let at = row.number::<u32>(arrived)?;
            let percent = row.number::<f64>(mean)?;
            if !(0.0..=100.0).contains(&percent) {
                return Err(row.wrong(mean, "a share of the cluster is between 0 and 100 percent"));
            }
            let policy = PodPolicy::published(row.text(policy)?);
            if let Some(policy) = policy.filter(|_| row.text(workload).ok() == Some(chosen)) {
                allocated.insert((policy, at), percent);
            }
        }
        Ok(PublishedResults { workload: chosen.to_owned(), allocated })
    }

    /// The published value for a policy at this load.
    pub(crate) fn at(&self, policy: PodPolicy, arrived: u32) -> Option<f64> {
        self.allocated.get(&(policy, arrived)).copied()
    }

    /// The published loads, in ascending order.
    pub(crate) fn arrived(&self) -> BTreeSet<u32> {
        self.allocated.keys().map(|(_, arrived)| *arrived).collect()
    }
}

/// The longest of the names that is part of the file name, between characters such as `_` and `.`.
fn bears<'a>(file: &str, names: &BTreeSet<&'a str>) -> Option<&'a str> {
    let is_boundary = |c: Option<char>| c.is_none_or(|c| !c.is_alphanumeric());
    let part = |name: &&&str| {
        !name.is_empty()
            && file.match_indices(**name).any(|(at, found)| {
                is_boundary(file[..at].chars().next_back())
                    && is_boundary(file[at + found.len()..].chars().next())
            })
    };
    names.iter().filter(part).max_by_key(|name| name.len()).copied()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(pods: &str, name: Option<&str>) -> Result<PublishedResults> {
        let text = "policy,workload,arrived_pct,gpu_alloc_pct_mean\nFGD,default,100,95.2\nDotProd,default,100,90\nFGD,default-2,50,50\n";
        PublishedResults::read(&CsvRecords::read("table.csv".to_owned(), text.as_bytes())?, pods, name)
    }

    #[test]
    fn the_workload_name_is_derived_from_the_pod_list() {
        let default = read("openb_pod_list_default.csv.gz", None).expect("a workload");
        assert_eq!(default.allocated, BTreeMap::from([((PodPolicy::Fgd, 100), 95.2)]));
        assert_eq!(read("list_default-2.csv", None).expect("a workload").arrived(), BTreeSet::from([50]));
        assert_eq!(
            read("pods.csv", Some("default")).expect("a workload").at(PodPolicy::Fgd, 100),
            Some(95.2)
        );
        let refused = read("defaults.csv", None).err().expect("no workload").to_string();
        assert!(refused.contains("default, default-2") && refused.contains("--workload"), "{refused}");
    }
}
