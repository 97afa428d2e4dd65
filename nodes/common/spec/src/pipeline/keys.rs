//! The keys that pipelines and sweeps have beside those of a command job. Their values may be expressions, so the compiler reads them.

use crate::keys::KeyShape::{Boolean, Keys, MapOf, Number, Object, Seconds, Text};
use crate::keys::types::at_least;
use crate::keys::{JobKey, KeyMap};

/// The keys that only a pipeline has.
pub const PIPELINE_KEYS: &KeyMap = &KeyMap::new(&[&[
    JobKey::new(
        "jobs",
        MapOf(&Object),
        "The steps of a pipeline by name. A step has the keys of a command job, or `component` in place of \
         `command` and `code`. Its inputs may be `${{parent.inputs.NAME}}` or \
         `${{parent.jobs.STEP.outputs.NAME}}`, its outputs `${{parent.outputs.NAME}}`. A `component` is \
         `azureml:NAME:VERSION`, `azureml:NAME@latest` or a definition.",
    ),
    JobKey::new(
        "component",
        Text,
        "In place of `jobs`: the registered pipeline component whose steps run, as `azureml:NAME:VERSION`.",
    ),
    JobKey::new("settings", Keys(SETTINGS), "How the steps of a pipeline run."),
]]);

pub(super) const SETTINGS: &KeyMap = &KeyMap::new(&[&[
    JobKey::new("default_compute", Text, "The pool of steps that name none."),
    JobKey::new("default_step", Object, "Keys that all steps get.").unlisted(),
    JobKey::new("default_datastore", Text, "The datastore of outputs that name none.").unlisted(),
    JobKey::new(
        "continue_on_step_failure",
        Boolean,
        "Whether steps that do not need a failed one still run.",
    )
    .default("`true`"),
    JobKey::new(
        "is_deterministic",
        Boolean,
        "`true`: steps reuse the results of identical earlier steps, unless they say `is_deterministic: false`.",
    ),
    JobKey::new("force_rerun", Boolean, "`true`: no step reuses a result, even if it says `is_deterministic: true`."),
    JobKey::new(
        super::continued::KEY,
        Object,
        "Set by `tidegate continue`: by step, the earlier `run` whose result it keeps, or whose `checkpoints` it resumes from.",
    ),
    JobKey::new("_source", Text, "Azure ML's client adds it.").unlisted(),
]])
.schema("JobPipelineSettings")
.description("How the steps of a pipeline run.");

/// The keys that only a sweep has.
pub const SWEEP_KEYS: &KeyMap = &KeyMap::new(&[SEARCH, &[TRIAL]]);

const TRIAL: JobKey = JobKey::new(
    "trial",
    Object,
    "What each trial of a sweep runs: `command`, `code` and `environment`, or a component. \
     `${{search_space.NAME}}` is a value.",
);

/// The keys that specify how a sweep searches.
pub(super) const SEARCH: &[JobKey] = &[
    JobKey::new(
        "sampling_algorithm",
        Object,
        "How a sweep chooses values: `type` is `grid`, `random` or `bayesian`. It may have `seed`, and \
         `random` also `rule: sobol`.",
    ),
    JobKey::new(
        "search_space",
        Object,
        "The parameters of a sweep by name, such as \
         `{\"lr\": {\"type\": \"uniform\", \"min_value\": 0.01, \"max_value\": 0.1}}`.",
    ),
    JobKey::new(
        "objective",
        Object,
        "What makes a trial good: `primary_metric`, and `goal`, which is `minimize` or `maximize`. With `score: last`, \
         the last value that a trial has logged counts instead of its best one.",
    ),
    JobKey::new(
        "early_termination",
        Object,
        "Which trials a sweep stops: `type` is `bandit`, `median_stopping` or `truncation_selection`, with \
         the keys of Azure ML.",
    ),
    JobKey::new("limits", Keys(SWEEP_LIMITS), "When a sweep ends."),
];

pub(crate) const SWEEP_LIMITS: &KeyMap = &KeyMap::new(&[&[
    JobKey::new("max_total_trials", at_least(0).shape(), "Of a sweep: the most trials."),
    JobKey::new(
        "max_concurrent_trials",
        at_least(0).shape(),
        "Of a sweep: the most trials that are open at once.",
    ),
    JobKey::new("timeout", Seconds, "Of a sweep: the longest run time of all its trials together."),
    JobKey::new(
        "trial_timeout",
        Seconds,
        "Of a sweep: the longest run time of one attempt of a trial, in seconds.",
    ),
    JobKey::new("max_cost", Number, "Of a sweep: the dollars for rented VMs at which it stops."),
    JobKey::new("target", Number, "Of a sweep: it ends once a completed trial has so good a value."),
]]);
