//! Refuses machines and bookings that contradict the rest of a scenario.

use tidegate_scheduler::booking::BookingHolder;
use tidegate_scheduler::limits::agreed;

use super::{Checked, refuse, time, unique};
use crate::scenario::{PlannedPool, Scenario, ScenarioBooking, ScenarioResources};

impl Scenario {
    pub(super) fn check_machines(&self, field: &str, pool: &PlannedPool) -> Checked {
        if !pool.has_machines() {
            return Ok(());
        }
        if !pool.is_paid || pool.min_nodes != pool.max_nodes {
            return refuse(
                format!("{field}.machines"),
                "are always there and paid for; give a `size` to rent nodes",
            );
        }
        if !pool.evictions.is_empty() || pool.stock_outs.is_some() || pool.breaks_after.is_some() {
            let reason = "are never lost; leave out `evictions`, `stock_outs` and `breaks_after`";
            return refuse(format!("{field}.machines"), reason);
        }
        for (at, machine) in pool.machines.iter().enumerate() {
            let field = format!("{field}.machines[{at}]");
            let Some(size) = self.size(&machine.size) else {
                return refuse(format!("{field}.size"), format!("no size {} in `sizes`", machine.size));
            };
            let count = size.capacity.gpu_milli / 1000;
            if machine.list_gpus(size).len() != count as usize {
                let reason = format!("lists {} GPUs, but its size has {count}", machine.gpus.len());
                return refuse(format!("{field}.gpus"), reason);
            }
            let all = self.pools.iter().flat_map(|pool| &pool.machines);
            if let Some(name) = &machine.name
                && all.filter(|other| other.name == machine.name).count() > 1
            {
                let reason = format!("several machines are called {name}; give each a name of its own");
                return refuse(format!("{field}.name"), reason);
            }
        }
        Ok(())
    }

    pub(super) fn check_bookings(&self) -> Checked {
        if self.bookings.is_empty() {
            return Ok(());
        }
        if self.bookings.len() as u64 > agreed::BOOKINGS {
            return refuse("bookings", format!("a cluster can have at most {} bookings", agreed::BOOKINGS));
        }
        unique("bookings", self.bookings.iter().map(|booking| &booking.name))?;
        for (at, booking) in self.bookings.iter().enumerate() {
            let field = format!("bookings[{at}]");
            self.check_booked_machines(&field, booking)?;
            check_times(&field, booking)?;
        }
        crate::cluster::check_bookings(self)
    }

    fn check_booked_machines(&self, field: &str, booking: &ScenarioBooking) -> Checked {
        let name = &booking.pool;
        let Some(pool) = self.pools.iter().find(|pool| pool.name == *name && pool.has_machines()) else {
            let reason = format!("there is no pool {name} with `machines`; only such a pool can be booked");
            return refuse(format!("{field}.pool"), reason);
        };
        let ScenarioResources::Machines(names) = &booking.resources else { return Ok(()) };
        let machines = || pool.machines.iter().take(pool.max_nodes as usize);
        match names.iter().find(|wanted| machines().all(|machine| machine.name.as_ref() != Some(*wanted))) {
            Some(unknown) => {
                refuse(format!("{field}.machines"), format!("pool {name} has no machine {unknown}"))
            }
            None => Ok(()),
        }
    }
}

fn check_times(field: &str, booking: &ScenarioBooking) -> Checked {
    time(format!("{field}.from"), booking.from)?;
    time(format!("{field}.lasts"), booking.lasts)?;
    booking.every.map_or(Ok(()), |every| time(format!("{field}.every"), every))?;
    let Some(drain_at) = booking.drain_at else { return Ok(()) };
    let is_of_gpus = matches!(booking.resources, ScenarioResources::Gpus { .. });
    let reason = if booking.holder != BookingHolder::Nobody || is_of_gpus {
        "only the maintenance of machines can be a drain; leave out `team`, `users` and `gpus`"
    } else if booking.every.is_some() {
        "a drain does not recur; leave out `every`"
    } else if drain_at > booking.from {
        "is after `from`; the machines must be drained before the maintenance begins"
    } else {
        return Ok(());
    };
    refuse(format!("{field}.drain_at"), reason)
}
