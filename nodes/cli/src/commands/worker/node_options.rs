//! The options of `tidegate worker join` that set the resources that the machine offers, and its health check.

use clap::Args;
use std::num::NonZeroU32;
use tidegate_console::duration::parse_duration_arg;
use tidegate_machine::NodeOptions;
use tidegate_spec::MemorySize;
use tidegate_worker::HealthCheckSettings;

#[derive(Debug, Args)]
pub(super) struct NodeOptionArgs {
    /// vCPUs that this machine offers to runs [default: all its cores]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..))]
    cpus: Option<u32>,
    /// Memory that this machine offers to runs, such as `60Gi` [default: all]
    #[arg(long, value_name = "AMOUNT")]
    memory: Option<MemorySize>,
    /// Shell command that checks this machine before and after each run; while it fails, no run starts here
    #[arg(long, value_name = "COMMAND", value_parser = clap::builder::NonEmptyStringValueParser::new())]
    health_check: Option<String>,
    /// Time limit for the health check, after which it counts as failed [default: 60s]
    #[arg(long, value_name = "TIME", value_parser = parse_time_limit, requires = "health_check")]
    health_check_timeout: Option<NonZeroU32>,
}

impl From<NodeOptionArgs> for NodeOptions {
    fn from(args: NodeOptionArgs) -> NodeOptions {
        let timeout = args.health_check_timeout.unwrap_or_else(HealthCheckSettings::default_timeout);
        NodeOptions {
            vcpu: args.cpus,
            memory_mib: args.memory.map(|memory| memory.mib()),
            health_check: args.health_check.map(|command| HealthCheckSettings { command, timeout }),
        }
    }
}

fn parse_time_limit(text: &str) -> Result<NonZeroU32, &'static str> {
    let seconds = u32::try_from(parse_duration_arg(text)?.as_secs()).ok();
    seconds.and_then(NonZeroU32::new).ok_or("give a time of 1s or more, such as 90s or 5m")
}
