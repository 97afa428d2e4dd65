"""Computes, jobs and schedules."""

import io
import re
from contextlib import redirect_stdout
from pathlib import Path

import pytest
from azure.ai.ml import Input, MLClient, Output, command, dsl
from azure.ai.ml.entities import AmlCompute, CronTrigger, Environment, JobSchedule, Model
from azure.ai.ml.exceptions import JobException
from azure.ai.ml.sweep import Choice
from azure.core.exceptions import ResourceNotFoundError
from conftest import ENVIRONMENT, cli, connect, output, write

ON = {"environment": ENVIRONMENT, "compute": "cpu"}


def test_compute_lifecycle(ml: MLClient) -> None:
    made = ml.compute.begin_create_or_update(AmlCompute(name="spot", size="Standard_D2s_v3", tier="low_priority")).result()
    assert (made.size, made.tier, made.max_instances) == ("Standard_D2s_v3", "low_priority", 4)
    pool = "{type: amlcompute, name: spot, size: Standard_D2s_v3, tier: low_priority, tidegate: {order: strict}}"
    cli("apply", write("pool.yml", pool))
    made.min_instances = made.max_instances = 1
    assert ml.compute.begin_update(made).result().min_instances == 1
    assert cli("pool", "show", "spot")["order"] == "strict"
    while not list(ml.compute.list_nodes("spot")):
        pass
    ml.compute.begin_stop("spot").result()
    assert ml.compute.get("spot").min_instances == 0
    assert {"cpu", "spot"} <= {compute.name for compute in ml.compute.list()}
    assert made.size in [size.name for size in ml.compute.list_sizes()]
    ml.compute.begin_delete("spot").result()
    with pytest.raises(ResourceNotFoundError):
        ml.compute.get("spot")


def test_command_job_lifecycle(ml: MLClient) -> None:
    write("src/bin/run.sh", "#!/bin/sh\ncat $1 | tee $2/copy; echo warned >&2; mkdir -p outputs/m; echo $3 >outputs/m/rate")
    job = command(
        code="src",
        command=f"until [ -e {Path.cwd()}/go ]; do sleep 0.05; done; "
        + "bin/run.sh ${{inputs.text}} ${{outputs.result}} ${{inputs.rate}}",
        inputs={"text": Input(type="uri_file", path=write("a.txt", "hello\n")), "rate": 0.5},
        outputs={"result": Output()},
        environment=Environment(image="python:3.12"),
        compute="cpu",
        experiment_name="sdk",
    )
    name = ml.create_or_update(job).name

    class Screen(io.StringIO):
        def flush(self) -> None:
            write("go", "")

    with redirect_stdout(Screen()) as screen:
        ml.jobs.stream(name)
    assert [screen.getvalue().splitlines().count(line) for line in ("hello", "warned")] == [1, 1]
    ml.jobs.download(name, all=True)
    assert Path("named-outputs/result/copy").read_text() == "hello\n"
    assert Path("artifacts/outputs/m/rate").read_text() == "0.5\n"
    assert "warned" in Path("artifacts/user_logs/std_log.txt").read_text()
    model = ml.models.create_or_update(Model(name="made", path=f"azureml://jobs/{name}/outputs/artifacts/paths/outputs/m/"))
    assert model.job_name == name

    found = ml.jobs.get(name)
    assert (found.status, found.experiment_name, found.compute) == ("Completed", "sdk", "cpu")
    found.tags["seen"] = "yes"
    ml.jobs.create_or_update(found)
    assert [listed.tags for listed in ml.jobs.list() if listed.name == name] == [{"seen": "yes"}]
    ml.jobs.archive(name)
    assert name not in [listed.name for listed in ml.jobs.list()]


def test_a_failure_is_raised_and_a_job_is_cancelled(ml: MLClient) -> None:
    failing = ml.create_or_update(command(command="ls /nowhere", **ON))
    endless = ml.create_or_update(command(command="sleep 1000", **ON))
    ml.jobs.begin_cancel(endless.name).result()
    assert ml.jobs.get(endless.name).status == "Canceled"
    with pytest.raises(JobException, match="/nowhere"):
        ml.jobs.stream(failing.name)


def test_a_pipeline_with_a_registered_and_an_anonymous_component(ml: MLClient) -> None:
    ports = {"inputs": {"source": Input(type="uri_folder")}, "outputs": {"to": Output()}, "environment": ENVIRONMENT}
    write("src/twice.sh", "cat $1/x $1/x >$2/x")
    twice = command(name="twice", code="src", command="sh twice.sh ${{inputs.source}} ${{outputs.to}}", **ports)
    ml.components.create_or_update(twice.component, version="1")
    registered = ml.components.get("twice", label="latest")
    upper = command(command="tr a-z A-Z <${{inputs.source}}/x >${{outputs.to}}/x", **ports)

    @dsl.pipeline(default_compute="cpu")
    def both(data: Input):
        first = registered(source=data)
        second = upper(source=first.outputs.to)
        return {"result": second.outputs.to}

    write("data/x", "ab")
    name = ml.jobs.create_or_update(both(Input(path="data"))).name
    cli("run", "wait", name)
    ml.jobs.download(name, all=True)
    assert Path("named-outputs/result/x").read_text() == "ABAB"
    assert Path("artifacts/user_logs/std_log.txt").read_text().count("Completed") == 2
    steps = {step.display_name: step.name for step in ml.jobs.list(parent_job_name=name)}
    assert set(steps) == {"first", "second"}
    ml.jobs.download(steps["first"], output_name="to")
    assert Path("named-outputs/to/x").read_text() == "abab"
    assert [component.name for component in ml.components.list()] == ["twice"]

    again = ml.jobs.get(name)
    assert set(again.jobs) == {"first", "second"}
    write("other/x", "cd")
    again.name = "both-again"
    again.inputs.data = Input(path="other")
    cli("run", "wait", ml.jobs.create_or_update(again).name)
    ml.jobs.download("both-again", output_name="result", download_path="again")
    assert Path("again/named-outputs/result/x").read_text() == "CDCD"


def test_a_copied_job_keeps_the_keys_that_the_sdk_does_not_know(ml: MLClient) -> None:
    keys = f"command: echo old, compute: cpu, environment: 'azureml:{ENVIRONMENT}', resources: {{cpus: 3}}"
    cli("submit", write("job.yml", f"{{name: original, {keys}}}"))
    job = ml.jobs.get("original")
    job.name = "copy"
    job.command = "echo new"
    assert output(ml.create_or_update(job).name) == "new\n" and cli("run", "show", "copy")["need"]["vcpu"] == 3


def test_fetched_automl_and_partitioned_jobs_can_be_resubmitted(ml: MLClient) -> None:
    ml.begin_create_or_update(AmlCompute(name="drained", size="Standard_DS3_v2")).result()
    cli("pool", "drain", "drained", "--reason", "its jobs are only compared")
    write("table/MLTable", "paths: [{file: rows.csv}]")
    write("src/score.py", "")
    table = "{type: mltable, path: table}"
    task = f"{{type: run_function, code: src, entry_script: score.py, environment: 'azureml:{ENVIRONMENT}'}}"
    step = f"{{type: parallel, inputs: {{t: {table}}}, input_data: '${{{{inputs.t}}}}', partition_keys: [a], task: {task}}}"
    for name, keys in {
        "automl": f"type: automl, task: classification, target_column_name: a, training_data: {table}",
        "partitions": f"type: pipeline, jobs: {{score: {step}}}",
    }.items():
        cli("submit", write("job.yml", f"{{name: {name}, compute: drained, {keys}}}"))
        job = ml.jobs.get(name)
        job.name += "-again"
        assert ml.jobs.create_or_update(job).type == job.type
        cli("cancel", name, job.name)


def test_a_new_workspace_runs_jobs_that_name_no_compute(ml: MLClient) -> None:
    step = command(command="true", environment=ml.environments.get("AzureML-sklearn-1.5", label="latest"))

    @dsl.pipeline(default_compute="serverless")
    def steps():
        step()

    for workspace, job in ("of-pipeline", steps()), ("of-command", step):
        cli("--workspace", workspace, "run", "wait", connect(workspace).jobs.create_or_update(job).name)


def test_a_sweep_gives_the_outputs_of_its_best_trial(ml: MLClient) -> None:
    line = "tidegate metric loss=${{inputs.x}}; mkdir -p outputs; echo ${{inputs.x}} >outputs/x"
    trial = command(command=line, inputs={"x": 0}, **ON)(x=Choice([3, 1, 2]))
    sweep = trial.sweep(primary_metric="loss", goal="Minimize", sampling_algorithm="grid", max_total_trials=3)
    name = ml.create_or_update(sweep).name
    cli("run", "wait", name)
    trials = [child.name for child in ml.jobs.list(parent_job_name=name)]
    assert len(trials) == 3 and ml.jobs.get(name).properties["best_child_run_id"] in trials
    ml.jobs.download(name)
    assert Path("artifacts/outputs/x").read_text() == "1\n"


def test_schedule_lifecycle(ml: MLClient) -> None:
    write("src/x", "on time")
    step = command(code="src", command="cat x", **ON)

    @dsl.pipeline
    def report():
        step()

    job = report()
    ml.begin_create_or_update(JobSchedule(name="yearly", trigger=CronTrigger(expression="0 3 1 1 *"), create_job=job)).result()
    assert not ml.schedules.begin_disable("yearly").result().is_enabled and not list(ml.schedules.list())
    assert ml.schedules.begin_enable("yearly").result().trigger.expression == "0 3 1 1 *"
    assert "on time" in output(ml.schedules.trigger("yearly").job_name)
    ml.schedules.begin_delete("yearly").result()
    assert not list(ml.schedules.list())


def test_updating_a_fetched_schedule_keeps_its_other_fields(ml: MLClient) -> None:
    write("data/x", "1")
    step = "{command: ls, compute: cpu, description: lists, inputs: {b: true, d: {path: data}}}"
    job = f"{{type: pipeline, tidegate: {{priority: 10}}, jobs: {{a: {step}}}}}"
    trigger = "{type: recurrence, frequency: month, interval: 1, start_time: '2099-01-01T00:00:00'}"
    cli("schedule", "apply", write("rare.yml", f"{{name: rare, trigger: {trigger}, create_job: {job}}}"))
    before = cli("schedule", "show", "rare")["definition"]
    enabled = ml.schedules.get("rare")
    ml.schedules.begin_disable("rare").result()
    assert cli("schedule", "show", "rare")["definition"] == before
    enabled.trigger.interval = 2
    changed = ml.begin_create_or_update(enabled).result()
    assert changed.is_enabled and changed.trigger.interval == 2
    assert cli("schedule", "show", "rare")["definition"]["create_job"] == before["create_job"]
    ml.schedules.begin_delete("rare").result()


def test_the_example_of_the_migration_guide_runs(ml: MLClient) -> None:
    write("src/train.py", "import os; os.makedirs('outputs', exist_ok=True); open('outputs/model', 'w')")
    page = (Path(__file__).parents[2] / "docs/migrate/azure-ml.md").read_text()
    exec(re.findall(r"(?s)```python\n(.*?)```", page)[0], {})  # noqa: S102
    assert Path("results/artifacts/outputs/model").exists()
