//! A case: a small cluster, and the events that happen to it. `docs/design/explorer.md` describes its text form.

mod submission;
mod words;

use crate::spec::Seconds;
use crate::spec::cluster::{PoolAccess, TinyBackfill, TinyCluster, TinyJob, TinyNode, TinyOrder, TinyPool};
use crate::spec::gpu_set::{GPUS_PER_NODE, GpuSet, MAX_NODES};
use crate::spec::partitions::PARTITIONS;
use submission::UnevenWords;
use words::LineWords;
pub(crate) use words::MalformedCase;

pub(crate) const TEAM_NAMES: [&str; 3] = ["a", "b", "c"];
pub(crate) const PARTITION_NAMES: [&str; PARTITIONS] = ["p", "q", "r"];

#[derive(Clone, Debug, Default)]
pub(crate) struct ExploredCase {
    /// The pools and nodes, before any event.
    pub(crate) cluster: TinyCluster,
    pub(crate) supplies: Vec<CaseSupply>,
    /// The GPUs and hosts in each partition of the first pool. A partition without any has the whole pool.
    pub(crate) partitions: [GpuSet; PARTITIONS],
    pub(crate) events: Vec<CaseEvent>,
    pub(crate) report_order: ReportOrder,
    /// The quota of the shared VM family in GPUs, for dedicated and for low-priority VMs.
    pub(crate) family_quota: [Option<u32>; 2],
    /// A rule with which the case is played again, and which must change nothing.
    pub(crate) inert_rule: Option<InertRule>,
}

/// Where a pool's nodes come from.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum CaseSupply {
    #[default]
    Machines,
    /// Machines in a pool that states the size of its nodes.
    SizedMachines,
    FixedVms,
    /// VMs that are rented on demand, and released when they are idle.
    ScalingVms,
}

/// The order in which attempts report that have stopped at the same time.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum ReportOrder {
    #[default]
    OldestFirst,
    NewestFirst,
    /// All reports are in one log entry, so that no planning pass lies between them.
    Together,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum InertRule {
    /// Each user may hold all GPUs of the first pool.
    Limit,
    /// A team without runs has booked a GPU for next month.
    Booking,
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct CaseEvent {
    pub(crate) action: CaseAction,
    /// Whether the event follows the previous one at once, while attempts may still be stopping.
    pub(crate) is_soon: bool,
}

#[derive(Clone, Copy, Debug)]
#[expect(clippy::large_enum_variant, reason = "most events are submissions")]
pub(crate) enum CaseAction {
    Submit(CaseSubmission),
    Save {
        run: usize,
    },
    Cancel {
        run: usize,
    },
    Retry {
        run: usize,
    },
    /// The first user of the team leaves it.
    Leave {
        team: usize,
    },
    Wait(Seconds),
    TeamQuota {
        team: usize,
        guarantee: Option<u32>,
        limit: Option<u32>,
        lends: Option<u32>,
        a100s: Option<u32>,
    },
    Budget {
        team: usize,
        cpu_hours: u64,
    },
    UserQuota {
        gpus: Option<u32>,
        runs: Option<u32>,
    },
    MaxRunning(u32),
    /// For `length`, the provider refuses a VM while a scaling pool has `stock` of them.
    StockOut {
        stock: usize,
        length: Seconds,
    },
    Book {
        holder: Option<usize>,
        target: BookedTarget,
        after: Seconds,
        length: Seconds,
    },
    DrainGpu {
        node: usize,
        device: u32,
    },
    FailGpu {
        node: usize,
        device: u32,
    },
    Drain {
        node: usize,
    },
    Vacate {
        node: usize,
    },
    Evict {
        node: usize,
    },
}

#[derive(Clone, Copy, Debug)]
pub(crate) enum BookedTarget {
    /// This many GPUs, in a personal booking of the first user of the team.
    Personal(u32),
    Node(usize),
    /// A number of GPUs in the first pool.
    Gpus(u32),
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct CaseSubmission {
    pub(crate) job: TinyJob,
    pub(crate) model: Option<&'static str>,
    pub(crate) machine: Option<usize>,
    /// The partitions that the job names, in order of preference.
    pub(crate) partitions: [Option<usize>; PARTITIONS],
    pub(crate) begin_after: Seconds,
    pub(crate) has_image: bool,
    uneven: UnevenWords,
    /// Whether the program uses its whole grace period.
    pub(crate) is_slow: bool,
    /// Whether each member asks for a whole node, whatever its size.
    pub(crate) is_whole: bool,
    /// Whether the program exits with an error at a notice, and as soon as another member gets one.
    pub(crate) is_fragile: bool,
}

impl ExploredCase {
    pub(crate) fn parse(text: &str) -> Result<ExploredCase, MalformedCase> {
        let mut case = ExploredCase::default();
        for line in text.lines().map(str::trim).filter(|line| !line.is_empty()) {
            case.parse_line(LineWords::split(line)).ok_or_else(|| MalformedCase(line.to_owned()))?;
        }
        let has_nodes = |pool| !case.cluster.gpus_of_pool(pool).is_empty();
        if case.supplies.is_empty() || !(0..case.supplies.len()).all(has_nodes) {
            return Err(MalformedCase("pool".to_owned()));
        }
        case.finish_submissions();
        Ok(case)
    }

    pub(crate) fn list_submissions(&self) -> impl Iterator<Item = &CaseSubmission> {
        self.events.iter().filter_map(|event| match &event.action {
            CaseAction::Submit(submission) => Some(submission),
            _ => None,
        })
    }

    pub(crate) fn has_partitions(&self) -> bool {
        self.list_submissions().any(|submission| submission.partitions[0].is_some())
    }

    fn parse_line(&mut self, mut words: LineWords<'_>) -> Option<()> {
        match words.take_first()? {
            "pool" => self.add_pool(&mut words),
            "node" => self.add_node(&mut words)?,
            "reports" => {
                let orders =
                    [("newest-first", ReportOrder::NewestFirst), ("together", ReportOrder::Together)];
                self.report_order = words.take_choice("order", &orders)?;
            }
            "vm-quota" => self.family_quota[usize::from(words.take_flag("spot"))] = words.take_number("gpus"),
            "compare" => {
                let rules = [("limit", InertRule::Limit), ("booking", InertRule::Booking)];
                self.inert_rule = Some(words.take_choice("with", &rules)?);
            }
            verb => {
                let is_soon = words.take_flag("soon");
                let action = self.parse_action(verb, &mut words)?;
                self.events.push(CaseEvent { action, is_soon });
            }
        }
        words.is_empty().then_some(())
    }

    fn add_pool(&mut self, words: &mut LineWords<'_>) {
        use CaseSupply::{FixedVms, ScalingVms, SizedMachines};
        let supplies = [("sized", SizedMachines), ("vms", FixedVms), ("scaling", ScalingVms)];
        let supply = words.take_choice("kind", &supplies).unwrap_or_default();
        let by_share = words.take_choice("preemption", &[("bands", false), ("shares", true)]);
        let orders = [("fair", TinyOrder::Fair), ("strict", TinyOrder::Strict)];
        let backfills = [("conservative", TinyBackfill::Conservative), ("none", TinyBackfill::None)];
        let accesses = [("open", PoolAccess::Open), ("foreign", PoolAccess::Foreign)];
        let access = words.take_choice("access", &accesses).filter(|_| !self.supplies.is_empty());
        self.supplies.push(supply);
        self.cluster.pools.push(TinyPool {
            is_rented: matches!(supply, FixedVms | ScalingVms),
            boot_time: words.take_number("boot").filter(|_| supply == ScalingVms).unwrap_or(0),
            shares_family: words.take_flag("family") && supply == ScalingVms,
            order: words.take_choice("order", &orders).unwrap_or_default(),
            backfill: words.take_choice("backfill", &backfills).unwrap_or_default(),
            preempts_by_band: by_share.is_some(),
            preempts_by_share: by_share == Some(true),
            min_run_time: words.take_number("min-run-time").unwrap_or(0),
            yield_after: words.take_number("yield-after").filter(|turn| *turn > 0),
            defragments: words.take_flag("defragment"),
            short_first: words.take_flag("short-first"),
            fallback_after: words.take_number("fallback-after").unwrap_or(0),
            is_spot: words.take_flag("spot") && matches!(supply, FixedVms | ScalingVms),
            access: access.unwrap_or_default(),
        });
    }

    /// Adds a node to the last pool. Only unequal machines have sizes of their own, and only machines have V100s.
    fn add_node(&mut self, words: &mut LineWords<'_>) -> Option<()> {
        let (pool, node) = (self.supplies.len().checked_sub(1)?, self.cluster.nodes.len());
        let mut count: u32 = words.take_number("gpus").filter(|count| (1..=GPUS_PER_NODE).contains(count))?;
        if self.supplies[pool] != CaseSupply::Machines {
            let first = self.cluster.nodes.iter().find(|node| node.pool == pool);
            count = first.map_or(count, |first| first.gpus.count());
        }
        let v100s = words.take_number("v100s").filter(|_| !self.cluster.pools[pool].is_rented).unwrap_or(0);
        let is_member = [words.take_flag(PARTITION_NAMES[0]), words.take_flag(PARTITION_NAMES[1])];
        let is_for_one_user = words.take_flag("one-user");
        // The scheduler cannot know whose runs a VM will take before it has rented it.
        let is_for_owners = words.take_flag("for-owners") && !self.cluster.pools[pool].is_rented;
        // A run starts on a VM whatever its tools.
        let lacks_engine = words.take_flag("no-engine") && !self.cluster.pools[pool].is_rented;
        (node < MAX_NODES && self.events.is_empty()).then(|| {
            if lacks_engine {
                self.cluster.without_engine = self.cluster.without_engine | GpuSet::all_of(node);
            }
            if is_for_owners {
                self.cluster.for_owners = self.cluster.for_owners | GpuSet::all_of(node);
            } else if is_for_one_user {
                self.cluster.for_one_user = self.cluster.for_one_user | GpuSet::all_of(node);
            }
            for partition in (0..is_member.len()).filter(|partition| is_member[*partition] && pool == 0) {
                self.partitions[partition] = self.partitions[partition] | GpuSet::all_of(node);
            }
            self.cluster.v100s =
                self.cluster.v100s | GpuSet::on_node(node, count.saturating_sub(v100s)..count);
            self.cluster.nodes.push(TinyNode { pool, gpus: GpuSet::on_node(node, 0..count) });
        })
    }

    fn parse_action(&self, verb: &str, words: &mut LineWords<'_>) -> Option<CaseAction> {
        let node = match words.take_number::<usize>("node") {
            Some(number) => Some(number.checked_sub(1).filter(|node| *node < self.cluster.nodes.len())?),
            None => None,
        };
        let team = words
            .take_choice("team", &[(TEAM_NAMES[0], 0), (TEAM_NAMES[1], 1), (TEAM_NAMES[2], 2)])
            .unwrap_or(0);
        let find_run =
            |name: &str| self.list_submissions().position(|known| name.chars().eq([known.job.name]));
        Some(match verb {
            "submit" => CaseAction::Submit(self.parse_submission(words, team, node)?),
            "save" => CaseAction::Save { run: find_run(words.take_first()?)? },
            "cancel" => CaseAction::Cancel { run: find_run(words.take_first()?)? },
            "wait" => CaseAction::Wait(words.take_number("for")?),
            "quota" => CaseAction::TeamQuota {
                team,
                guarantee: words.take_number("guarantee"),
                limit: words.take_number("limit"),
                lends: words.take_number("lends"),
                a100s: words.take_number("a100s"),
            },
            "spend-budget" => CaseAction::Budget { team, cpu_hours: 0 },
            "budget" => CaseAction::Budget { team, cpu_hours: words.take_number("hours")? },
            "retry" => CaseAction::Retry { run: find_run(words.take_first()?)? },
            "leave" => CaseAction::Leave { team },
            "each-user" => {
                CaseAction::UserQuota { gpus: words.take_number("gpus"), runs: words.take_number("runs") }
            }
            "workspace" => CaseAction::MaxRunning(words.take_number("running")?),
            "stock" => CaseAction::StockOut {
                stock: words.take_number("vms").unwrap_or(0),
                length: words.take_number("for").unwrap_or(600),
            },
            "book" | "maintain" => CaseAction::Book {
                holder: (verb == "book").then_some(team),
                target: node
                    .map(BookedTarget::Node)
                    .or_else(|| words.take_number("personal").map(BookedTarget::Personal))
                    .or_else(|| words.take_number("gpus").map(BookedTarget::Gpus))?,
                after: words.take_number("in").unwrap_or(0),
                length: words.take_number("for").unwrap_or(7200),
            },
            "drain-gpu" | "fail-gpu" => {
                let (node, device) = (node?, words.take_number("gpu").unwrap_or(0));
                let action = if verb == "drain-gpu" {
                    CaseAction::DrainGpu { node, device }
                } else {
                    CaseAction::FailGpu { node, device }
                };
                (device < self.cluster.nodes[node].gpus.count()).then_some(action)?
            }
            "drain" => CaseAction::Drain { node: node? },
            "vacate" => CaseAction::Vacate { node: node? },
            "evict" => CaseAction::Evict { node: node? },
            _ => return None,
        })
    }
}

#[test]
fn a_line_with_an_unknown_word_or_name_is_rejected() {
    let parse = |line: &str| ExploredCase::parse(&format!("pool\nnode gpus=2\n{line}")).is_ok();
    assert!(parse("submit x gpus=2 priority=high"));
    for line in
        ["submit x gpu=2", "submit x priority=top", "submit x gpus=two", "save y", "drain node=2", "pool"]
    {
        assert!(!parse(line), "{line} was accepted");
    }
}
