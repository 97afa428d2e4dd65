//! Validates the offers and the accounts of a scenario.

use std::collections::BTreeSet;

use tidegate_scheduler::time::Millis;

use super::{Checked, refuse, time};
use crate::scenario::{PlannedDeadline, Scenario};

impl Scenario {
    pub(super) fn check_serverless(&self) -> Checked {
        let mut offers = BTreeSet::new();
        for (at, pool) in self.pools.iter().enumerate().filter(|(_, pool)| pool.is_offer) {
            if self.serverless.is_none() || pool.has_machines() || pool.team.is_some() {
                let reason = "an offer needs `serverless`, and has neither machines nor a team";
                return refuse(format!("pools[{at}].is_offer"), reason);
            }
            if !offers.insert((&pool.size, pool.tier, &pool.region)) {
                return refuse(format!("pools[{at}]"), "the same VMs are offered already; keep one offer");
            }
        }

        let mut regions = BTreeSet::new();
        for (at, account) in self.accounts.iter().enumerate() {
            if !regions.insert(&account.region) {
                return refuse(format!("accounts[{at}].region"), "has an account already; keep one");
            }
        }

        let Some(wish) = &self.serverless else { return Ok(()) };
        time("serverless.dedicated_after".into(), wish.dedicated_after_time.unwrap_or(Millis(0)))?;
        match wish.deadline {
            Some(PlannedDeadline::Time(span)) => time("serverless.deadline".into(), span),
            Some(PlannedDeadline::Percent(percent @ ..100)) => refuse(
                "serverless.deadline",
                format!("is {percent}% of the expected time; give at least 100%"),
            ),
            Some(PlannedDeadline::Percent(_)) | None => Ok(()),
        }
    }
}
