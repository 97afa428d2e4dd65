//! Turns the events of a case into commands, and tells the specification what each has changed.

use super::provider::{VM_SIZE, name_machine, name_pool};
use super::{CaseDriver, to_wall};
use crate::case::{BookedTarget, CaseAction, CaseSubmission, PARTITION_NAMES, TEAM_NAMES};
use crate::spec::cluster::{CLUSTER_OWNER, PoolAccess, TinyBooking, TinyRun};
use crate::spec::finding::BreachKind;
use crate::spec::gpu_set::GpuSet;
use crate::spec::{HOUR, Seconds};
use tidegate_scheduler::Outcome;
use tidegate_scheduler::access::{AccessRole, Roles, UserChange};
use tidegate_scheduler::allowance::{Allowance, Budget, Period};
use tidegate_scheduler::booking::{
    BookedResources, Booking, BookingCommand, BookingHolder, BookingWindow, PersonalBookingLimits,
};
use tidegate_scheduler::build_tools::BuildTools;
use tidegate_scheduler::command::{ClientCommand, RunLimits, RunSelector, Submit};
use tidegate_scheduler::ids::{ContentId, DEFAULT_WORKSPACE};
use tidegate_scheduler::job::Elasticity;
use tidegate_scheduler::machine::GPU_LABEL;
use tidegate_scheduler::partition::PartitionChoice;
use tidegate_scheduler::policy::Gang;
use tidegate_scheduler::resources::{Need, Resources};
use tidegate_scheduler::run_quota::{QuotaHolder, QuotaUnit, RunQuotaChange, RunQuotaKey, TeamChange};
use tidegate_scheduler::time::Millis;

impl<'a> CaseDriver<'a> {
    pub(super) fn perform(&mut self, action: &'a CaseAction) {
        if !matches!(action, CaseAction::Submit(_) | CaseAction::Save { .. }) {
            self.cluster.release_promises();
        }
        self.excuse_rentals();
        match *action {
            CaseAction::Submit(ref submission) => self.submit(submission),
            CaseAction::Save { run } => self.save(run),
            CaseAction::Cancel { run } => {
                self.request(ClientCommand::Cancel(self.select(run)));
            }
            CaseAction::Retry { run } => self.retry(run),
            CaseAction::Leave { team } => {
                let mut change = TeamChange::new(DEFAULT_WORKSPACE, "former");
                change.add.push(self.add_user(2 * team));
                self.request(ClientCommand::ChangeTeam(Box::new(change))).expect("the user exists");
                self.former_members.insert(2 * team);
            }
            CaseAction::Wait(_) => {}
            CaseAction::TeamQuota { team, guarantee, limit, lends, a100s } => {
                let quota = &mut self.cluster.teams[team];
                quota.guarantee = guarantee.unwrap_or(quota.guarantee);
                quota.limit = limit.or(quota.limit).map(|limit| limit.max(quota.guarantee));
                quota.lending_limit = lends.or(quota.lending_limit).map(|lent| lent.min(quota.guarantee));
                quota.a100_limit = a100s.or(quota.a100_limit);
                self.send_team_quota(team);
            }
            CaseAction::Budget { team, cpu_hours } => {
                self.cluster.teams[team].budget = Some(cpu_hours * HOUR);
                let holder = QuotaHolder::Team(TEAM_NAMES[team].to_owned());
                let budget = Some(Budget::new(cpu_hours, Period::Month));
                self.send_allowance(
                    RunQuotaKey::new(DEFAULT_WORKSPACE, QuotaUnit::Vcpus, holder),
                    Allowance { budget, ..Allowance::default() },
                );
            }
            CaseAction::UserQuota { gpus, runs } => {
                let quota = &mut self.cluster.user_quota;
                (quota.gpus, quota.runs) = (gpus.or(quota.gpus), runs.or(quota.runs));
                self.send_limit(QuotaUnit::Gpus, QuotaHolder::EachUser, gpus);
                self.send_limit(QuotaUnit::RunningRuns, QuotaHolder::EachUser, runs);
            }
            CaseAction::MaxRunning(max) => {
                self.cluster.max_running = Some(max);
                self.cluster.quota_changed = self.cluster.now;
                let limits = RunLimits::default().with_max_running(Some(max));
                let command = ClientCommand::SetWorkspace { workspace: DEFAULT_WORKSPACE.to_owned(), limits };
                self.request(command).expect("the limit is accepted");
            }
            CaseAction::StockOut { stock, length } => self.limit_stock(stock, length),
            CaseAction::Book { holder, target, after, length } => self.book(holder, target, after, length),
            CaseAction::DrainGpu { node, .. }
            | CaseAction::FailGpu { node, .. }
            | CaseAction::Drain { node }
            | CaseAction::Vacate { node }
            | CaseAction::Evict { node } => self.take_out_of_service(node, action),
        }
    }

    fn select(&self, run: usize) -> RunSelector {
        RunSelector::new(DEFAULT_WORKSPACE, self.cluster.job(run).name.to_string())
    }

    /// Retries a run, and with it its descendants.
    fn retry(&mut self, run: usize) {
        if self.request(ClientCommand::Retry(self.select(run))).is_none() {
            return;
        }
        self.check_entry(run, "retry");
        for index in run..self.runs.len() {
            let parent = self.cluster.job(index).parent;
            self.cluster.runs[index].is_retried |= index == run || parent.is_some();
        }
    }

    /// Checks that the owner of a run that has entered a queue by `way` may use its team and its pool.
    fn check_entry(&mut self, run: usize, way: &'static str) {
        let job = self.cluster.job(run);
        if self.former_members.contains(&job.user)
            || self.cluster.pools[job.home].access == PoolAccess::Foreign
        {
            self.record(self.cluster.report(BreachKind::ForbiddenEntry, run).with([way]));
        }
    }

    fn submit(&mut self, submission: &'a CaseSubmission) {
        let queued = self.cluster.now + submission.begin_after;
        let id = match self.request(ClientCommand::Submit(Box::new(self.build_job(submission)))) {
            Some(Outcome::Submitted { run, .. }) => Some(run),
            _ => None,
        };
        let (job, run) = (submission.job, self.runs.len());
        let pending = if id.is_some() { job.elements } else { 0 };
        self.runs.push((id, submission));
        self.cluster.runs.push(TinyRun {
            job,
            pool: job.home,
            partition: None,
            first_partition: None,
            pending,
            queued,
            waits_since: queued,
            has_checkpoint: false,
            is_retried: false,
            served: 0,
            promise: None,
            claim: None,
            reserved_since: None,
            reserved_start: None,
        });
        self.observe_partition(run);
        self.cluster.release_promises_for(run);
        if id.is_some() {
            self.check_entry(run, "submission");
        }
    }

    fn build_job(&self, submission: &CaseSubmission) -> Submit {
        let tiny = &submission.job;
        let [vcpu, memory_gib] = tiny.amounts;
        let gpu_milli = tiny.gpus_per_member * tiny.gpu_milli;
        let part = Resources { vcpu, memory_mib: 1024 * u64::from(memory_gib), gpu_milli };
        let need = if submission.is_whole { Need::WholeNode } else { Need::Part(part) };
        let mut submit = Submit::new(tiny.name, need, ContentId([0; 32]));
        submit.pool = Some(name_pool(tiny.home));
        submit.count = tiny.min_size * tiny.elements;
        submit.priority = 25 * (tiny.band + 1);
        submit.grace = Millis::seconds(tiny.grace);
        submit.scheduling.team = Some(TEAM_NAMES[tiny.team].to_owned());
        submit.scheduling.gang = (tiny.max_size > 1).then(Gang::default);
        submit.scheduling.expected_time = tiny.time.map(Millis::seconds);
        submit.scheduling.protected = tiny.is_protected;
        submit.scheduling.deadline = tiny.deadline.map(Millis::seconds);
        submit.settings.owner = Some(format!("user{}", tiny.user));
        submit.settings.is_service = tiny.is_service;
        submit.settings.tree.parent = tiny.parent.map(|parent| self.cluster.job(parent).name.to_string());
        submit.settings.tree.has_own_priority = tiny.parent.is_some();
        submit.settings.elasticity = (tiny.max_size > tiny.min_size).then(|| Elasticity::new(tiny.max_size));
        submit.settings.crosses_bookings = tiny.crosses_bookings;
        submit.settings.begin =
            (submission.begin_after > 0).then(|| to_wall(self.cluster.now + submission.begin_after));
        submit.settings.gpus.is_uniform = tiny.needs_one_model;
        if submission.has_image {
            submit.settings.build_tools = BuildTools::CONTAINERS;
        }
        submit.settings.machines.is_distinct = tiny.needs_distinct_nodes;
        submit.settings.machines.only.extend(submission.machine.map(name_machine));
        let partitions = submission.partitions.iter().flatten().map(|at| PARTITION_NAMES[*at].to_owned());
        submit.settings.partitions = PartitionChoice::from_names(&Vec::from_iter(partitions));
        submit
            .settings
            .require
            .extend(submission.model.map(|model| (GPU_LABEL.to_owned(), model.to_owned())));
        // Admission names the pools whose VM size has the required GPUs. All VMs have A100s.
        if submission.model == Some("A100") || (submission.model.is_none() && tiny.needs_one_model) {
            let rented = self.pool_ids.iter().zip(&self.cluster.pools).filter(|(_, pool)| pool.is_rented);
            submit.settings.matching_pools = rented.map(|(id, _)| *id).collect();
        }
        submit
    }

    fn send_team_quota(&mut self, team: usize) {
        let (quota, holder) = (self.cluster.teams[team], QuotaHolder::Team(TEAM_NAMES[team].to_owned()));
        if quota.guarantee > 0 || quota.limit.is_some() || quota.lending_limit.is_some() {
            let allowance = Allowance {
                nominal: quota.guarantee.into(),
                borrowing_limit: quota.limit.map(|limit| (limit - quota.guarantee).into()),
                lending_limit: quota.lending_limit.map(u64::from),
                ..Allowance::default()
            };
            self.send_allowance(
                RunQuotaKey::new(DEFAULT_WORKSPACE, QuotaUnit::Gpus, holder.clone()),
                allowance,
            );
        }
        self.send_limit(QuotaUnit::GpusOfModel("A100".into()), holder, quota.a100_limit);
    }

    fn send_limit(&mut self, unit: QuotaUnit, holder: QuotaHolder, limit: Option<u32>) {
        if let Some(limit) = limit {
            self.send_allowance(
                RunQuotaKey::new(DEFAULT_WORKSPACE, unit, holder),
                Allowance::capped(limit.into()),
            );
        }
    }

    pub(super) fn send_allowance(&mut self, key: RunQuotaKey, allowance: Allowance) {
        self.cluster.quota_changed = self.cluster.now;
        let mut change = RunQuotaChange::new(key, Some(allowance));
        if matches!(change.key.scope.unit, QuotaUnit::GpusOfModel(_)) {
            change.vm_sizes.push(VM_SIZE.to_owned());
        }
        self.request(ClientCommand::SetRunQuota(Box::new(change))).expect("the quota is accepted");
    }

    /// Requests a booking. It may be refused, for example because it conflicts with another one.
    pub(super) fn book(
        &mut self,
        holder: Option<usize>,
        target: BookedTarget,
        after: Seconds,
        length: Seconds,
    ) {
        let (from, until) = (self.cluster.now + after, self.cluster.now + after + length);
        let person = holder.filter(|_| matches!(target, BookedTarget::Personal(_))).map(|team| 2 * team);
        let mut tiny = TinyBooking { holder, person, pool: 0, gpus: GpuSet::NONE, count: None, from, until };
        let resources = match target {
            BookedTarget::Gpus(count) | BookedTarget::Personal(count) => {
                tiny.count = Some(count);
                BookedResources::Gpus { count, model: None }
            }
            BookedTarget::Node(node) => {
                (tiny.pool, tiny.gpus) = (self.cluster.nodes[node].pool, self.cluster.nodes[node].gpus);
                if self.cluster.pools[tiny.pool].is_rented {
                    BookedResources::Nodes(self.find_ready_node(node).into_iter().collect())
                } else {
                    BookedResources::Machines([name_machine(node)].into())
                }
            }
        };
        let name = format!("booking{}", self.state.applied());
        let holder =
            holder.map_or(BookingHolder::Nobody, |team| BookingHolder::Team(TEAM_NAMES[team].to_owned()));
        let mut booking = Booking::new(DEFAULT_WORKSPACE, &name, &name_pool(tiny.pool), holder, resources);
        if let Some(user) = person {
            (booking.holder, booking.is_personal) = (self.allow_personal_booking(user), true);
        }
        booking.windows.push(BookingWindow { from: to_wall(from), until: to_wall(until) });
        if self.request(ClientCommand::Booking(Box::new(BookingCommand::Put(booking)))).is_some() {
            self.cluster.bookings.push(tiny);
            self.booking_names.push(name);
        }
    }

    /// Opens the first pool for personal bookings and creates `user`. Returns that user as a holder.
    fn allow_personal_booking(&mut self, user: usize) -> BookingHolder {
        let (workspace, pool) = (DEFAULT_WORKSPACE.to_owned(), name_pool(0));
        let (id, _) =
            self.state.pools().find(|(_, known)| known.settings.name == pool).expect("a case has a pool");
        let (mut options, day) = (Box::new(self.state.pool_options(id)), Millis::seconds(86_400));
        options.personal_bookings = Some(PersonalBookingLimits::new(u32::MAX, day, day));
        self.request(ClientCommand::SetPoolOptions { workspace, pool, options })
            .expect("the options are accepted");
        BookingHolder::Users([self.add_user(user)].into())
    }

    /// Creates `user` unless it exists, and returns its name.
    pub(super) fn add_user(&mut self, user: usize) -> String {
        let name = format!("user{user}");
        if self.state.users().get(&name).is_none() {
            let token = ContentId([user as u8; 32]);
            let is_owner = user == CLUSTER_OWNER && !self.cluster.for_owners.is_empty();
            let roles = Roles { cluster: is_owner.then_some(AccessRole::Owner), ..Roles::default() };
            let add = UserChange::Add {
                name: name.clone(),
                token,
                roles,
                requests_per_second: None,
                unix_user: None,
                lifetime: None,
            };
            self.request(ClientCommand::ChangeUser(add)).expect("the user is new");
        }
        name
    }

    pub(super) fn drop_ended_bookings(&mut self) {
        while let Some(ended) =
            self.cluster.bookings.iter().position(|booking| booking.until <= self.cluster.now)
        {
            let booking = self.cluster.bookings.remove(ended);
            if self.cluster.units.iter().any(|unit| unit.gpus().overlaps(booking.gpus)) {
                self.cluster.exemption_ended = self.cluster.now;
            }
            self.booking_names.remove(ended);
        }
    }

    /// Performs a drain, a failure or an eviction. It has no effect on a VM that is not ready at the moment.
    fn take_out_of_service(&mut self, node: usize, action: &CaseAction) {
        let Some(id) = self.find_ready_node(node) else { return };
        let (before, mut gpus) =
            (self.cluster.leaving, self.cluster.nodes[node].gpus | GpuSet::host_of(node));
        let reason = String::new();
        let command = match *action {
            CaseAction::FailGpu { device, .. } => {
                let gpu = GpuSet::on_node(node, [device]);
                (self.unhealthy, self.cluster.out_of_service) =
                    (self.unhealthy | gpu, self.cluster.out_of_service | gpu);
                self.apply(vec![self.build_gpu_report(node, id)]);
                return;
            }
            CaseAction::DrainGpu { device, .. } => {
                gpus = GpuSet::on_node(node, [device]);
                ClientCommand::SetGpuDrain { node: id, device: device as u8, reason: Some(reason) }
            }
            CaseAction::Vacate { .. } => ClientCommand::DrainNodeWithin { node: id, reason, time: Millis(0) },
            CaseAction::Evict { .. } => ClientCommand::EvictNode { node: id, notice: Millis::seconds(HOUR) },
            _ => ClientCommand::DrainNode { node: id, reason },
        };
        // The notices of an eviction are judged as soon as the command is applied, so the specification must know first.
        if matches!(action, CaseAction::Vacate { .. } | CaseAction::Evict { .. }) {
            self.cluster.leaving = before | gpus;
        }
        // A reservation ends with its node, so a newer run with a lower share may be first when the node is replaced.
        if matches!(action, CaseAction::Evict { .. }) {
            self.cluster.runs.iter_mut().for_each(|run| run.reserved_since = None);
        }
        if self.request(command).is_some() {
            self.cluster.out_of_service = self.cluster.out_of_service | gpus;
        } else {
            self.cluster.leaving = before;
        }
    }
}
