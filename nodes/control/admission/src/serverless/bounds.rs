//! The bounds that a job and its team set on the price and the sizes of a run's VMs.

use crate::error::{AdmissionError, AdmissionFault};
use crate::request::CommandRequest;
use tidegate_scheduler::command::Submit;
use tidegate_scheduler::ids::RunId;
use tidegate_scheduler::policy::Serverless;
use tidegate_scheduler::resources::VmSize;
use tidegate_scheduler::state::teams::DeclaredTeam;
use tidegate_scheduler::{Refusal, State};
use tidegate_spec::HourlyPrice;

/// What a run may rent.
#[derive(Default)]
pub(crate) struct RentalBounds<'a> {
    /// The sizes that the job names, in `vm_sizes` or as its `instance_type`.
    pub(crate) own_sizes: Vec<String>,
    /// The job key that has `own_sizes`, or would have.
    pub(crate) sizes_key: &'static str,
    own_price: Option<u64>,
    team: Option<(&'a str, &'a DeclaredTeam)>,
}

pub(super) fn refuse(key: &str, why: String) -> AdmissionError {
    AdmissionError::new(AdmissionFault::Definition(why), key)
}

fn contains(sizes: &[String], name: &str) -> bool {
    sizes.iter().any(|size| size.eq_ignore_ascii_case(name))
}

fn find_team<'a>(state: &'a State, workspace: &str, name: &str) -> Option<(&'a str, &'a DeclaredTeam)> {
    state.list_teams(workspace).find(|(known, _)| *known == name)
}

impl<'a> RentalBounds<'a> {
    /// Returns the bounds of a run of `user`, for the team that the core will give it.
    pub(super) fn of(state: &'a State, user: &str, request: &CommandRequest) -> RentalBounds<'a> {
        let CommandRequest { workspace, job, .. } = request;
        let parent = job.parent_job_name.as_ref().and_then(|name| state.find_run(workspace, name));
        let inherited = parent.map_or(request.parent_team.as_deref(), |(_, run)| Some(run.team()));
        let named = job.tidegate.team.as_deref().or(inherited).filter(|team| !team.is_empty());
        let team = named.or_else(|| state.list_teams_of(user, workspace).first().copied());

        let (own_sizes, sizes_key) = match job.instance_type() {
            None if !job.tidegate.vm_sizes.is_empty() => {
                (job.tidegate.vm_sizes.clone(), "job.tidegate.vm_sizes")
            }
            size => (Vec::from_iter(size.map(str::to_owned)), "job.resources.instance_type"),
        };
        RentalBounds {
            own_sizes,
            sizes_key,
            own_price: job.tidegate.max_price.map(|price| price.0),
            team: team.and_then(|team| find_team(state, workspace, team)),
        }
    }

    pub(super) fn is_stated(&self) -> bool {
        self.own_price.is_some() || !self.own_sizes.is_empty()
    }

    pub(super) fn max_price(&self) -> Option<u64> {
        self.own_price.into_iter().chain(self.team.and_then(|(_, team)| team.max_price)).min()
    }

    fn list_team_sizes(&self) -> &[String] {
        self.team.map_or(&[], |(_, team)| &team.vm_sizes)
    }

    /// Returns whether the job or its team lists sizes. Those need not be of the kind that runs get by default.
    pub(crate) fn has_sizes(&self) -> bool {
        !self.own_sizes.is_empty() || !self.list_team_sizes().is_empty()
    }

    pub(crate) fn allows_size(&self, name: &str) -> bool {
        [&self.own_sizes[..], self.list_team_sizes()]
            .iter()
            .all(|sizes| sizes.is_empty() || contains(sizes, name))
    }

    /// Returns a clause that names the sizes of the team, or nothing if it has none.
    pub(crate) fn describe_team_sizes(&self) -> String {
        let team = self.team.filter(|(_, team)| !team.vm_sizes.is_empty());
        team.map(|(name, team)| format!("team {name} may use only {}", team.vm_sizes.join(", ")))
            .unwrap_or_default()
    }

    /// Refuses a job that names only sizes which its team may not use. Returns a warning if the team narrows the job's bounds.
    pub(super) fn check_against_team(&self) -> Result<Vec<String>, AdmissionError> {
        let mut warnings = Vec::new();
        let barred = self.own_sizes.iter().filter(|size| !self.allows_size(size));
        let barred = Vec::from_iter(barred.map(|size| format!("{size:.64}")));
        if !barred.is_empty() {
            let text = format!("{}, and not {}", self.describe_team_sizes(), barred.join(", "));
            if barred.len() == self.own_sizes.len() {
                return Err(refuse(self.sizes_key, text));
            }
            warnings.push(text);
        }

        if self.own_price.is_some() && self.own_price != self.max_price() {
            warnings.push(format!("{}, whatever `max_price` says", self.describe_price()));
        }
        Ok(warnings)
    }

    fn describe_price(&self) -> String {
        let price = HourlyPrice(self.max_price().unwrap_or(0));
        match self.team.filter(|_| self.own_price != self.max_price()) {
            Some((name, _)) => format!("a run of team {name} may cost at most {price} an hour"),
            None => format!("the run may cost at most {price} an hour"),
        }
    }

    /// Returns whether the run could rent `size` even while no other run shares the VM.
    pub(super) fn affords(&self, submit: &Submit, size: &VmSize) -> bool {
        self.max_price().is_none_or(|max| find_part(submit, size).is_some_and(|part| part <= max))
    }

    /// Refuses a run that can pay for no size of its tier, nor for the dedicated VMs of such a size.
    pub(super) fn check_price(&self, submit: &Submit, lists: &[&Serverless]) -> Result<(), AdmissionError> {
        let Some(tier) = lists.first().map(|list| list.tier) else { return Ok(()) };
        let is_of_tier = |region: &str, size: &VmSize| {
            let mut own = lists.iter().filter(|list| list.tier == tier && list.region == region);
            own.any(|list| list.sizes.iter().any(|other| other.name == size.name))
        };
        let mut sizes = Vec::new();
        for list in lists {
            let fitting =
                list.sizes.iter().filter(|size| size.capacity.fits(&submit.need.on(&size.capacity)));
            sizes.extend(fitting.filter(|size| is_of_tier(&list.region, size)));
        }

        // The core refuses a run that fits no size.
        if sizes.is_empty() || sizes.iter().any(|size| self.affords(submit, size)) {
            return Ok(());
        }
        let cheapest = sizes.iter().filter_map(|size| Some((find_part(submit, size)?, &size.name))).min();
        let found = match cheapest {
            Some((part, size)) => {
                format!("the cheapest size that fits it, {size}, costs {}", HourlyPrice(part))
            }
            None => "no size that fits it has a known price".to_owned(),
        };
        let (key, advice) = if self.own_price == self.max_price() {
            ("job.tidegate.max_price", "raise the price")
        } else {
            ("job.resources", "ask an operator to raise the team's `--max-price`")
        };
        Err(refuse(key, format!("{}, but {found}; ask for less, or {advice}", self.describe_price())))
    }

    /// Returns why the team may not use the serverless pool `name`, which would lead around its bounds.
    pub(super) fn find_pool_obstacle(&self, state: &State, workspace: &str, name: &str) -> Option<String> {
        let (_, pool) =
            state.find_pool(state.workspace(workspace)?, name).filter(|(_, pool)| pool.offer.is_some())?;
        let VmSize { name: size, hourly_price_micros: price, .. } = &pool.settings.size;
        let why = if !self.allows_size(size) {
            self.describe_team_sizes()
        } else if self.max_price().is_some_and(|max| *price == 0 || *price > max) {
            self.describe_price()
        } else {
            return None;
        };
        Some(format!("{why}, which rules out pool {name}; use `compute: serverless`"))
    }
}

/// Returns what one instance pays for a VM of `size` that has no other run, or `None` if the price is unknown. The last
/// element of an array is alone too.
fn find_part(submit: &Submit, size: &VmSize) -> Option<u64> {
    let members = if submit.scheduling.gang.is_some() { u64::from(submit.count) } else { 1 };
    let sharing = size.capacity.times(&submit.need.on(&size.capacity)).min(members).max(1);
    Some(size.hourly_price_micros / sharing).filter(|part| *part > 0)
}

/// Checks that the run `id` and its descendants stay within the bounds of their team, once the run has the `new_team` or the
/// `new_pool`. A run keeps the offers that it got at its submission, so a team with narrower bounds cannot take it over.
///
/// # Errors
/// A run could rent a VM that its team may not.
pub fn check_team_change(
    state: &State,
    id: RunId,
    new_team: Option<&str>,
    new_pool: Option<&str>,
) -> Result<(), Refusal> {
    let Some(root) = state.run(id) else { return Ok(()) };
    let workspace = state.workspace_name(root.workspace);
    let name = new_team.unwrap_or(root.team());
    let bounds = RentalBounds { team: find_team(state, workspace, name), ..RentalBounds::default() };

    for each in [id].into_iter().chain(state.descendants(id)) {
        let Some(run) = state.run(each).filter(|run| run.team() == root.team()) else { continue };
        let pool = new_pool.filter(|_| each == id);
        if pool.is_none() && name == root.team() {
            continue;
        }

        let offers = state.list_offers(each);
        let obstacle = if pool.is_some() || offers.is_empty() {
            let pool = pool.or_else(|| Some(state.pool(run.pool)?.settings.name.as_str()));
            pool.and_then(|pool| bounds.find_pool_obstacle(state, workspace, pool))
        } else {
            let own_price = state.settings(each).and_then(|settings| settings.price_bound.max);
            let mut sizes = offers.iter().filter_map(|offer| state.offer(*offer));
            let is_within = bounds.max_price().is_none_or(|max| own_price.is_some_and(|own| own <= max))
                && sizes.all(|offer| bounds.allows_size(&offer.size.name));
            let why = || {
                format!(
                    "team {name} has narrower bounds on VMs than the run; submit it again with `--team {name}`"
                )
            };
            (!is_within).then(why)
        };
        if let Some(reason) = obstacle {
            return Err(Refusal::BadRun { run: run.name.to_string(), reason });
        }
    }
    Ok(())
}
