//! Reads a whole scenario file, with its variations.

use std::path::Path;
use std::sync::Arc;

use super::amounts::millis;
use super::machines::PlanBooking;
use super::overlay::overlay;
use super::pools::{PlanPool, PlanPrice, PlanQuota, PlanSize, parse_prices};
use super::run_quotas::PlanRunQuota;
use super::serverless::PlanServerless;
use super::workload::{PlanElasticJobs, PlanWorkload};
use crate::diagnostics::error::{SpecError, SpecProblem};
use crate::diagnostics::suggestion::nearest;
use crate::reader::fields::{Field, Fields, MapSchema};
use crate::reader::load::read_source;
use crate::reader::source::SourceText;
use crate::reader::source_map::SourceMap;
use crate::reader::tree::{Value, YamlNode, parse_yaml};

/// A scenario, and the variations and policies that it is compared with.
#[derive(Debug, Clone, PartialEq)]
pub struct PlanFile {
    pub title: Option<String>,
    /// The name of the base scenario, as shown beside its variations.
    pub name: Option<String>,
    pub scenario: PlanSpec,
    /// The scenario with the changes of each variation applied, by the variation's name.
    pub variations: Vec<(String, PlanSpec)>,
    /// Reference policies that simulate the same jobs, as written.
    pub compare_with: Vec<String>,
    /// The number of seeds, and the first of them.
    pub seeds: Option<(u32, u64)>,
}

/// The assumptions of one simulation. Times are in milliseconds.
#[derive(Debug, Clone, PartialEq)]
pub struct PlanSpec {
    pub workload: PlanWorkload,
    pub sizes: Vec<PlanSize>,
    /// The prices, by the name of the VM size.
    pub prices: Vec<(String, PlanPrice)>,
    pub pools: Vec<PlanPool>,
    pub serverless: Option<PlanServerless>,
    pub quotas: Vec<PlanQuota>,
    /// The weight of each team.
    pub teams: Vec<(String, u32)>,
    pub run_quotas: Vec<PlanRunQuota>,
    /// The users who are exempt from the limits of pools.
    pub operators: Vec<String>,
    pub bookings: Vec<PlanBooking>,
    /// Whether jobs may start where a booking will stop them. If `None`, they may once they have a checkpoint.
    pub cross_bookings: Option<bool>,
    pub elastic: Vec<PlanElasticJobs>,
    pub checkpoints: Option<PlanCheckpoints>,
    pub stops_at_requested: bool,
    pub length: Option<u64>,
    pub warm_up: u64,
    pub shake: u64,
    positions: SourceMap,
}

/// The way in which simulated jobs save checkpoints. Times are in milliseconds.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PlanCheckpoints {
    pub interval: Option<u64>,
    pub cost: u64,
    pub on_notice: bool,
    pub restore: u64,
    /// Whether the jobs say that they resume, so that they are moved to cheaper VMs.
    pub resumes: bool,
}

/// The keys of a scenario file. The last four are about the file as a whole, so variations do not have them.
const KEYS: &[&str] = &[
    "name",
    "workload",
    "sizes",
    "prices",
    "pools",
    "serverless",
    "quotas",
    "teams",
    "run_quotas",
    "operators",
    "bookings",
    "cross_bookings",
    "elastic",
    "checkpoints",
    "stops_at_requested",
    "length",
    "warm_up",
    "shake",
    "title",
    "seeds",
    "variations",
    "compare_with",
];
const FILE: MapSchema = MapSchema { known: KEYS, read_only: &[] };
const VARIATION: MapSchema = MapSchema { known: KEYS.split_at(KEYS.len() - 4).0, read_only: &[] };
const SEEDS: MapSchema = MapSchema { known: &["first", "count"], read_only: &[] };
const CHECKPOINTS: MapSchema =
    MapSchema { known: &["interval", "cost", "on_notice", "restore", "resumes"], read_only: &[] };

/// Reads a scenario file.
///
/// # Errors
/// With the line, the column and the key that are wrong.
pub fn read_plan(path: &Path) -> Result<PlanFile, SpecError> {
    read(&read_source(path)?)
}

/// Reads the text of a scenario. Errors call it `name`.
#[cfg(test)]
pub(super) fn read_plan_str(text: &str, name: &str) -> Result<PlanFile, SpecError> {
    read(&SourceText::new(name, text))
}

/// Reads a file of prices: a map from the name of a VM size to dollars an hour.
///
/// # Errors
/// As [`read_plan`].
pub fn read_prices(path: &Path) -> Result<Vec<(String, PlanPrice)>, SpecError> {
    let source = read_source(path)?;
    let tree = parse_yaml(&source)?;
    parse_prices(&Field::root(&tree, &source))
}

fn read(source: &Arc<SourceText>) -> Result<PlanFile, SpecError> {
    let tree = parse_yaml(source)?;
    let root = Field::root(&tree, source);
    let fields = root.read_map(&FILE)?;
    let scenario = PlanSpec::read(&root, &fields)?;
    let variation = |field: &Field<'_>| {
        let changes = field.read_map(&VARIATION)?;
        let name = changes.required("name")?.name("a name")?;
        changes.read("pools", |pools| check_pools(pools, &scenario))?;
        let changed = overlay(&tree, &without_name(field.node));
        let root = Field::root(&changed, source);
        // The merged keys need no validation, because those of the file and of the variation were already checked.
        let fields = Fields::of(&root)?;
        Ok((name, PlanSpec::read(&root, &fields)?))
    };
    let texts = |field: &Field<'_>| field.list()?.iter().map(Field::text).collect();
    let variations = fields.read("variations", |field| field.list()?.iter().map(variation).collect())?;
    Ok(PlanFile {
        title: fields.text("title")?,
        name: fields.text("name")?,
        variations: variations.unwrap_or_default(),
        compare_with: fields.read("compare_with", texts)?.unwrap_or_default(),
        seeds: fields.read("seeds", parse_seeds)?,
        scenario,
    })
}

/// Returns an error if a variation's `pools` has a pool that is not in `scenario` and is not complete enough to be a
/// new one, in which case its name is probably wrong.
fn check_pools(pools: &Field<'_>, scenario: &PlanSpec) -> Result<(), SpecError> {
    for pool in pools.list()? {
        let entries = pool.entries()?;
        let find = |key: &str| entries.iter().find(|(name, _)| *name == key).map(|(_, field)| field);
        let Some(field) = find("name") else { continue };
        let name = field.text()?;
        let known = || scenario.pools.iter().map(|pool| pool.name.as_str());
        if known().all(|known| known != name) && find("size").or(find("machines")).is_none() {
            let like = nearest(&name, known()).map(|like| format!("; did you mean `{like}`?"));
            let what = format!("the scenario has no pool {name}{}", like.unwrap_or_else(|| ".".to_owned()));
            return Err(field.contradiction(format!(
                "{what} A new pool needs `size` and `max_instances`, or `machines`"
            )));
        }
    }
    Ok(())
}

fn without_name(variation: &YamlNode) -> YamlNode {
    let value = match &variation.value {
        Value::Map(entries) => {
            Value::Map(entries.iter().filter(|entry| entry.key != "name").cloned().collect())
        }
        other => other.clone(),
    };
    YamlNode { value, position: variation.position }
}

/// Parses the number of seeds, or a map that also has the first one. Returns the number and the first seed.
fn parse_seeds(field: &Field<'_>) -> Result<(u32, u64), SpecError> {
    let Value::Map(_) = &field.node.value else { return Ok((field.count(1)?, 1)) };
    let fields = field.read_map(&SEEDS)?;
    let first = fields.read("first", |field| field.integer(0, i64::MAX))?.unwrap_or(1);
    Ok((fields.required("count")?.count(1)?, first.unsigned_abs()))
}

impl PlanSpec {
    fn read(root: &Field<'_>, fields: &Fields<'_>) -> Result<PlanSpec, SpecError> {
        fn read_items<T>(
            field: &Field<'_>,
            read: fn(&Field<'_>) -> Result<T, SpecError>,
        ) -> Result<Vec<T>, SpecError> {
            field.list()?.iter().map(read).collect()
        }
        let weight = |(name, field): (&str, Field<'_>)| Ok((name.to_owned(), field.count(0)?));
        let weights = |field: &Field<'_>| field.entries()?.into_iter().map(weight).collect();
        let workload = PlanWorkload::read(&fields.required("workload")?)?;
        let serverless = fields.read("serverless", PlanServerless::read)?;
        let pools = if serverless.is_some() { fields.get("pools") } else { Some(fields.required("pools")?) };
        Ok(PlanSpec {
            workload,
            sizes: fields.read("sizes", |field| read_items(field, PlanSize::read))?.unwrap_or_default(),
            prices: fields.read("prices", parse_prices)?.unwrap_or_default(),
            pools: pools.map(|field| read_items(&field, PlanPool::read)).transpose()?.unwrap_or_default(),
            serverless,
            quotas: fields.read("quotas", |field| read_items(field, PlanQuota::read))?.unwrap_or_default(),
            teams: fields.read("teams", weights)?.unwrap_or_default(),
            run_quotas: fields
                .read("run_quotas", |field| read_items(field, PlanRunQuota::read))?
                .unwrap_or_default(),
            operators: fields
                .read("operators", |field| read_items(field, |user| user.text()))?
                .unwrap_or_default(),
            bookings: fields
                .read("bookings", |field| read_items(field, PlanBooking::read))?
                .unwrap_or_default(),
            cross_bookings: fields.read("cross_bookings", Field::boolean)?,
            elastic: fields
                .read("elastic", |field| read_items(field, PlanElasticJobs::read))?
                .unwrap_or_default(),
            checkpoints: fields.read("checkpoints", PlanCheckpoints::read)?,
            stops_at_requested: fields.read("stops_at_requested", Field::boolean)?.unwrap_or(true),
            length: fields.read("length", millis)?,
            warm_up: fields.read("warm_up", millis)?.unwrap_or_default(),
            shake: fields.read("shake", millis)?.unwrap_or(60_000),
            positions: SourceMap::of(root),
        })
    }

    /// Creates an error about `key`, such as `pools[2].size`, at its position in the file.
    pub fn error(&self, key: &str, what: impl Into<String>) -> SpecError {
        self.positions.error(key, SpecProblem::Contradiction { what: what.into() })
    }
}

impl PlanCheckpoints {
    fn read(field: &Field<'_>) -> Result<PlanCheckpoints, SpecError> {
        let fields = field.read_map(&CHECKPOINTS)?;
        Ok(PlanCheckpoints {
            interval: fields.read("interval", millis)?,
            cost: fields.read("cost", millis)?.unwrap_or_default(),
            on_notice: fields.read("on_notice", Field::boolean)?.unwrap_or_default(),
            restore: fields.read("restore", millis)?.unwrap_or_default(),
            resumes: fields.read("resumes", Field::boolean)?.unwrap_or(true),
        })
    }
}
