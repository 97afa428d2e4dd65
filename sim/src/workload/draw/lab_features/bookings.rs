//! Draws bookings of each kind, and changes to them. Some overlap, and so must be refused.

use crate::clock::read_true_wall;
use crate::workload::ClientAction;
use crate::workload::draw::Draw;
use crate::workload::draw::people::TEAMS;
use std::collections::BTreeSet;
use tidegate_scheduler::access::SERVER_USER;
use tidegate_scheduler::booking::{BookedResources, Booking, BookingCommand, BookingHolder, BookingWindow};
use tidegate_scheduler::command::ClientCommand;
use tidegate_scheduler::state::DEFAULT_WORKSPACE;
use tidegate_sim_base::Micros;

impl Draw<'_> {
    pub(super) fn add_bookings(&mut self, pool: &str, machines: &[&str], has_models: bool) {
        for _ in 0..self.random.between(3..=6) {
            let (at, machine) = (self.draw_moment(), self.choose(machines));
            // Drawing the same name twice replaces the earlier booking.
            let name = format!("{pool}-{}", self.random.below(8));
            let (holder, resources) = self.draw_booked_resources(machine, has_models);
            let mut booking = Booking::new(DEFAULT_WORKSPACE, &name, pool, holder, resources);
            let mut from = at.after(Micros::seconds(self.random.below(70))).since(Micros::seconds(10));
            let mut windows = Vec::new();
            for _ in 0..self.choose(&[1, 1, 2, 3]) {
                let until = from.after(Micros::seconds(self.random.between(5..=90)));
                windows.push(BookingWindow { from: read_true_wall(from), until: read_true_wall(until) });
                from = until.after(Micros::seconds(self.choose(&[0, 3, 20, 60])));
            }
            booking.windows = windows.iter().copied().take(2).collect();
            let (workspace, later) =
                (booking.workspace.clone(), at.after(Micros::seconds(self.random.between(5..=120))));
            self.push_booking(at, machine, BookingCommand::Put(booking));
            if windows.len() > 2 {
                self.push_booking(
                    later,
                    machine,
                    BookingCommand::Extend { workspace, name, revision: 0, windows },
                );
            } else if self.random.below(4) == 0 {
                self.push_booking(later, machine, BookingCommand::Delete { workspace, name });
            }
        }
    }

    fn push_booking(&mut self, at: Micros, machine: &str, command: BookingCommand) {
        let command = ClientCommand::Booking(Box::new(command));
        self.push(at, ClientAction::Template { machine: machine.into(), command });
    }

    fn draw_booked_resources(&mut self, machine: &str, has_models: bool) -> (BookingHolder, BookedResources) {
        let holder = match self.random.below(6) {
            0 => BookingHolder::Users([SERVER_USER.into()].into()),
            1 => BookingHolder::Users(["ann", "cy", "eve"].map(String::from).into()),
            _ => BookingHolder::Team(TEAMS[self.random.below(2) as usize].into()),
        };
        let named = BookedResources::Machines([machine.into()].into());
        match self.random.below(12) {
            0 => (BookingHolder::Nobody, BookedResources::Nodes(BTreeSet::new())),
            1 => (BookingHolder::Nobody, named),
            2 => (BookingHolder::Nobody, BookedResources::WholePool),
            3 => (holder, BookedResources::WholePool),
            4 | 5 => (holder, named),
            _ => {
                let model = (has_models && self.random.below(3) == 0).then(|| "A100".into());
                (holder, BookedResources::Gpus { count: self.choose(&[1, 2, 2, 3, 4, 6]), model })
            }
        }
    }
}
