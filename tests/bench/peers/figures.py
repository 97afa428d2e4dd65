"""Turns the samples of trials into figures and ratios, with their targets."""

from dataclasses import dataclass
from statistics import median

from sandbox import Samples


@dataclass(frozen=True)
class Comparison:
    """One measurement of two trials. `goal` is the least ratio that meets the target; a ratio above 1 is in favour of `ours`."""

    name: str
    ours: str
    theirs: str
    measurement: str
    goal: float | None = None


COMPARISONS = [
    Comparison("hq_one_worker_array", "array", "hq_one_worker", "array_10000", goal=2),
    Comparison("hq_two_workers_array", "array", "hq_two_workers", "array_10000", goal=1),
    Comparison("hq_latency", "submit", "hq", "latency"),
    Comparison("hq_submissions", "submit", "hq", "submissions", goal=1),
    Comparison("slurm_array", "sbatch", "slurm", "array"),
    Comparison("slurm_latency", "sbatch", "slurm", "latency", goal=11),
    Comparison("slurm_submissions", "sbatch", "slurm", "submissions", goal=1),
    Comparison("nomad_array", "replicated", "nomad", "array"),
    Comparison("nomad_latency", "replicated", "nomad", "latency", goal=10),
    Comparison("nomad_submissions", "replicated", "nomad", "submissions"),
    Comparison("nomad_failover", "replicated", "nomad", "failover", goal=6),
    Comparison("sbatch_to_submit_array", "sbatch_two_slots", "submit_two_slots", "array", goal=0.7),
]
UNITS = {"array_10000": "runs/s", "array": "runs/s", "submissions": "submissions/s", "latency": "ms", "failover": "ms"}


@dataclass(frozen=True)
class Cost:
    """A figure of Tidegate alone, which should stay below `limit` if it has one."""

    name: str
    trial: str
    measurement: str
    unit: str
    limit: float | None = None


COSTS = [
    Cost("cpu_beyond_command", "array", "array_10000_cpu_beyond_command", "ratio", limit=0.8),
    Cost("memory_queued_run", "memory", "memory_queued_single", "bytes/run", limit=1570),
    Cost("checkout_to_plain", "checkout", "checkout_to_plain", "ratio", limit=1.5),
    Cost("checkout_to_empty", "checkout", "checkout_to_empty", "ratio"),
    Cost("submit_round_trips", "round_trips", "submit_round_trips", "round trips", limit=2),
    Cost("sbatch_round_trips", "round_trips", "sbatch_round_trips", "round trips", limit=2),
]


def compare(results: dict[str, Samples]) -> list[tuple[Comparison, list[float], list[float], float]]:
    """Returns each comparison whose trials have run, with the samples of both sides and the ratio of their medians."""
    rows = []
    for row in COMPARISONS:
        if row.ours in results and row.theirs in results:
            ours, theirs = results[row.ours][row.measurement], results[row.theirs][row.measurement]
            ratio = median(ours) / median(theirs)
            rows.append((row, ours, theirs, 1 / ratio if UNITS[row.measurement] == "ms" else ratio))
    return rows


def list_figures(results: dict[str, Samples]) -> list[dict[str, object]]:
    """Returns the figures in the form that tests/bench/src/peers.rs reads."""
    figures: list[dict[str, object]] = []
    for row, ours, theirs, ratio in compare(results):
        context = {"unit": UNITS[row.measurement], "ours": ours, "theirs": theirs}
        figures.append({"name": row.name, "value": ratio, "unit": "ratio", "at_least": row.goal, "context": context})
    for cost in COSTS:
        if cost.trial in results:
            values = results[cost.trial][cost.measurement]
            context = {"ours": values}
            figures.append({"name": cost.name, "value": median(values), "unit": cost.unit, "below": cost.limit, "context": context})
    return figures


def print_table(results: dict[str, Samples]) -> None:
    """Prints the median and the range of each measurement."""
    lines = [("", "", "Tidegate", "compared with", "ratio", "target")]
    for row, ours, theirs, ratio in compare(results):
        target = f"at least {row.goal}" if row.goal else ""
        lines.append((row.name, UNITS[row.measurement], format_samples(ours), format_samples(theirs), f"{ratio:.2f}", target))
    for cost in COSTS:
        if cost.trial in results:
            values = results[cost.trial][cost.measurement]
            target = f"below {cost.limit}" if cost.limit else ""
            lines.append((cost.name, cost.unit, format_samples(values), "", "", target))
    if len(lines) > 1:
        print()
        for line in lines:
            print("  {:23} {:14} {:23} {:23} {:>6}  {}".format(*line).rstrip())
        print()


def format_samples(values: list[float]) -> str:
    digits = 0 if median(values) >= 100 else 1 if median(values) >= 10 else 2
    spread = f" ({min(values):.{digits}f} to {max(values):.{digits}f})" if len(values) > 1 else ""
    return f"{median(values):.{digits}f}{spread}"
