//! Draws long runs that save regularly, for every fifth simulation. They overflow from low-priority to dedicated VMs and
//! leave VMs half empty, so that returns and merges occur. These requests use their own random number generator.

use super::Draw;
use super::elastic::IN_STEP;
use super::shared_nodes::PREFIX;
use crate::workload::{PlannedRequest, WorkloadMix};
use tidegate_scheduler::command::{ClientCommand, PoolSettings, Submit};
use tidegate_scheduler::ids::ContentId;
use tidegate_scheduler::policy::{PoolPolicy, Serverless};
use tidegate_scheduler::resources::{Need, Resources, Tier, VmSize};
use tidegate_scheduler::time::Millis;
use tidegate_sim_base::{Micros, Random};

const REGION: &str = "savings";

fn describe_size(vcpu: u32, tier: Tier) -> VmSize {
    let size = super::size(vcpu, 0, 0);
    let discount = if tier == Tier::LowPriority { 3 } else { 1 };
    VmSize {
        name: format!("Saving_D{vcpu}"),
        hourly_price_micros: size.hourly_price_micros / discount,
        ..size
    }
}

fn list_sizes(tier: Tier) -> Serverless {
    Serverless::new(tier, REGION, super::VCPU.map(|vcpu| describe_size(vcpu, tier)).into())
}

pub(super) fn draw(seed: u64, mix: &WorkloadMix, span: Micros) -> Vec<PlannedRequest> {
    let mut random = Random::stream(seed, REGION);
    if random.below(5) > 0 {
        return Vec::new();
    }
    let sizes = random.clone();
    let mut draw = Draw { random, sizes, mix, span, planned: Vec::new(), runs: Vec::new(), commands: 0 };

    let pools =
        [("dear", Tier::Dedicated, 3, None), ("cheap", Tier::LowPriority, 1, Some("dear".to_owned()))];
    for (name, tier, max, fallback) in pools {
        let pool = PoolSettings::new(name, describe_size(4, tier), max)
            .with_region(REGION.into())
            .with_tier(tier)
            .with_idle_time_before_scale_down(Millis::seconds(10))
            .with_policy(PoolPolicy::default().with_fallbacks(Vec::from_iter(fallback)));
        draw.push_command(Micros::seconds(3), ClientCommand::ApplyPool(Box::new(pool)));
    }

    for number in 0..16 {
        let submit = draw.draw_saving_run(number);
        let at = Micros::seconds(draw.random.between(10..=40));
        draw.push_command(at, ClientCommand::Submit(Box::new(submit)));
    }
    draw.planned
}

impl Draw<'_> {
    fn draw_saving_run(&mut self, number: u32) -> Submit {
        let seconds =
            if self.random.flip() { self.random.between(30..=90) } else { self.random.between(400..=900) };
        let need = Need::Part(Resources { vcpu: self.random.between(1..=2) as u32, ..Resources::default() });
        let mut submit =
            Submit::new(format!("{PREFIX}{seconds}-thrifty-{number}{IN_STEP}"), need, ContentId([0xaa; 32]));
        submit.count = self.random.between(1..=2) as u32;
        submit.retries = 2;
        submit.settings.resumes = (self.random.below(6) > 0).then_some(true);

        match self.random.below(4) {
            0 | 1 => submit.pool = Some("cheap".into()),
            2 => submit.scheduling.serverless = Some(Box::new(list_sizes(Tier::Dedicated))),
            _ => {
                submit.scheduling.serverless = Some(Box::new(list_sizes(Tier::LowPriority)));
                submit.settings.other_accounts = vec![list_sizes(Tier::Dedicated)];
                submit.settings.dedicated_after_time = Some(Millis::seconds(5));
            }
        }
        submit
    }
}
