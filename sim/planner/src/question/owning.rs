//! Computes the utilisation from which reserving or owning a node pays off. No price is assumed for either.

use std::fmt;

use serde::Serialize;

use super::offers::how_to_give;
use super::reply::Inquiry;
use super::simulations::Simulations;
use super::sizing::can_be_low_priority;
use crate::scenario::Scenario;
use crate::summary::{Unit, text::value};

/// The figures that decide whether the nodes of a pool should be rented by the hour, reserved or owned.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct Owning {
    pub pool: String,
    pub size: String,
    /// The hourly price of a dedicated VM, in dollars.
    pub on_demand: f64,
    /// The fraction of the time in which the first, the second and each further node is busy.
    pub use_of_nodes: Vec<f64>,
    /// The utilisation from which a reserved node pays off, or `None` if no reserved price was given.
    pub reserving_pays_from: Option<f64>,
    /// The utilisation from which an owned machine pays off, or `None` if no cost of owning was given.
    pub owning_pays_from: Option<f64>,
}

/// Returns an [`Owning`] for each of the `pools` of `layout` that rents dedicated VMs at a known price. The utilisation
/// is taken from the simulation of `best`.
pub(super) fn compare_owning(
    inquiry: &Inquiry<'_>,
    simulations: &Simulations<'_>,
    layout: &Scenario,
    pools: &[usize],
    best: &Scenario,
) -> Vec<Owning> {
    let of = |number: &usize| {
        let pool = Some(&layout.pools[*number]).filter(|pool| can_be_low_priority(pool))?;
        let rent = layout.size(&pool.size)?.dedicated.filter(|rent| *rent > 0)? as f64;
        let offer = inquiry.offer(&pool.size);
        let first = &best.pools[*number];
        let further = best.pools[layout.pools.len()..]
            .iter()
            .filter(|more| first.policy.fallbacks.contains(&more.name));
        let nodes = first.max_nodes + further.map(|more| more.max_nodes).sum::<u32>();
        let used = &simulations.known(best).first()?.use_of_nodes[*number];
        Some(Owning {
            pool: pool.name.clone(),
            size: pool.size.clone(),
            on_demand: rent / 1e6,
            use_of_nodes: used.iter().copied().take(nodes as usize).collect(),
            reserving_pays_from: offer.and_then(|offer| offer.reserved).map(|price| price as f64 / rent),
            owning_pays_from: offer.and_then(|offer| offer.owned).map(|price| price as f64 / rent),
        })
    };
    pools.iter().filter_map(of).collect()
}

impl fmt::Display for Owning {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Owning { pool, size, use_of_nodes: used, .. } = self;
        let percent = |part: f64| value(Unit::Part, part);
        let ways = [("Reserving", self.reserving_pays_from), ("Owning", self.owning_pays_from)];
        let given = ways.into_iter().filter_map(|(way, from)| Some((way, from?))).map(|(way, from)| {
            let busy = used.iter().filter(|used| **used >= from).count();
            format!(
                "{way} a {size} pays from a use of {}, which {busy} of the {} nodes for {pool} reach.",
                percent(from),
                used.len()
            )
        });
        let given: Vec<String> = given.collect();
        if !given.is_empty() {
            return write!(
                f,
                "{} Simulations add boots and idle time, so their number can differ.",
                given.join(" ")
            );
        }
        let first = used.first().copied().unwrap_or(0.0);
        write!(
            f,
            "Reserving or owning the busiest node of {pool}, which has work {} of the time, pays below {} a month. No such \
             price is known; {}, or `owned`.",
            percent(first),
            value(Unit::Dollars, super::monthly(first * self.on_demand * 168.0)),
            how_to_give(size, "reserved")
        )
    }
}
