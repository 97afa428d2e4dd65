"""Pipelines that are made by calls."""

import dataclasses
import os
import re
import subprocess
import sys
from pathlib import Path

import pytest
import yaml

import tidegate

COPY = "name: copy\ncommand: cp ${{inputs.file}} ${{outputs.to}}\ninputs: {file: {type: uri_file}}\noutputs: {to: {type: uri_file}}"
SCRIPT = """
import dataclasses, pathlib, tidegate, helper
@dataclasses.dataclass
class Box:
    names: set
@tidegate.function
def first(data, names):
    return Box({name for name in names if name in {"a", "b", "c", "d"}})
@tidegate.function
def second(box):
    return helper.size(box.names)
@tidegate.pipeline
def both():
    second(first(pathlib.Path("helper.txt"), set("abcdef")))
both().write("both.yml")
"""


def test_values_and_files_pass_through_nested_pipelines(client, folder):
    (folder / "copy.yml").write_text(COPY)
    (folder / "data").write_text("text")
    client.command("component", "apply", "copy.yml")
    copy = tidegate.load_component("copy")

    @tidegate.function
    def read(file, flag, label):
        return file.read_text(), flag, label, os.environ["RATE"]

    @tidegate.pipeline
    def inner(file, flag: bool = False, rate: float = 1):
        copied = copy(file=file).outputs.to.register("copied")
        return read.options(env={"RATE": rate}, time=600, memory="1Gi", priority="high")(copied, flag, f"rate {rate}")

    @tidegate.pipeline(force_rerun=True)
    def outer(file: Path):
        return tidegate.function(lambda parts: parts).options(name="gather")({"all": [inner(file, rate=1e-5)]})

    run = client.submit(outer("data"))
    text, flag, label, rate = run.result()["all"][0]
    assert (text, flag, float(label.removeprefix("rate ")), float(rate)) == ("text", False, 1e-5, 1e-5)
    assert list(run.steps()) == ["inner-copy", "inner-read", "gather"]
    assert client.command("model", "show", "copied:1")["version"] == "1"


def test_a_step_is_reused_after_its_result_was_loaded(client):
    @dataclasses.dataclass
    class Box:
        size: int

    boxes = tidegate.pipeline(lambda size: tidegate.function(lambda size: Box(size), name="box")(size))
    assert (first := client.submit(boxes(3))).result() == Box(3)
    assert (again := client.submit(boxes(3), reuse=True)).result() == Box(3)
    assert again.steps()["box"].details()["notes"] == [f"reused from run {first.name}-box"]


def test_a_path_in_a_list_becomes_an_input(client, folder):
    data = folder / "data"
    read = tidegate.function(lambda files: files["all"][0].read_text(), name="read")
    for text in "56":
        data.write_text(text)
        assert client.submit(tidegate.pipeline(lambda: read({"all": [data]}))()).result() == text


def test_a_step_changes_with_the_files_that_it_names_by_absolute_paths(folder, monkeypatch):
    (shared := folder.parent / "shared").mkdir()
    data = shared / "data"
    (folder / "places.py").write_text(f"import os\nROOT = os.path.join({str(folder.parent)!r}[:1], {str(shared)[1:]!r})")
    monkeypatch.syspath_prepend(folder)
    places = __import__("places")
    read = tidegate.function(lambda name: Path(name).read_text())
    jobs = [
        lambda: tidegate.pipeline(lambda: read(str(data)))(),
        lambda: tidegate.pipeline(lambda: read(f"{shared}/d*a"))(),
        lambda: tidegate.pipeline(lambda: read(f"file://{shared}/da"))(),
        lambda: tidegate.pipeline(lambda: read(tidegate.function(lambda path: path, name="where")(str(data))))(),
        lambda: tidegate.pipeline(lambda root: read(f"{root}/data"))(str(shared)),
        lambda: tidegate.pipeline(lambda: tidegate.function(lambda: data.read_text())())(),
        lambda: tidegate.pipeline(lambda: tidegate.function(lambda: Path(places.ROOT, "data").read_text())())(),
    ]

    def describe(job):
        return yaml.safe_load(job().write("p.yml").read_text())["jobs"]["lambda"]

    for job in jobs:
        data.write_text("1")
        first = describe(job)
        assert describe(job) == first
        data.write_text("2")
        assert [name for name, value in describe(job)["inputs"].items() if value != first["inputs"][name]] == ["files"]
    monkeypatch.setattr("tidegate.pipelines.outside.MAX_FILES", 0)
    assert describe(jobs[0])["is_deterministic"] is False
    del sys.modules["places"]


def shout(text):
    return text.upper()


def in_a_variable(name):
    label = f"{name}-x"
    return label.startswith("big")


@pytest.mark.parametrize(
    "use",
    [
        lambda name: f"{name}" == "big",
        lambda name: str(name) in {"big"},
        lambda name: f"{name}-x" == "big-x",
        lambda name: f"{name}-x".upper(),
        lambda name: len(f"{name}-x" + "y"),
        lambda name: f"{name}-x"[:3],
        lambda name: shout(f"{name}"),
        lambda name: shout(f"{name}-x"),
        lambda name: [shout(f"{name}-x")],
        lambda name: f"{name=}",
        lambda name: os.path.exists(f"{name}/x"),
        in_a_variable,
    ],
)
def test_a_computation_with_a_formatted_input_is_refused(use):
    with pytest.raises(tidegate.UsageError, match="stands for an input"):
        tidegate.pipeline(lambda name: tidegate.function(repr)(use(name)))("big")


def test_a_formatted_input_can_be_extended_and_passed_on(client):
    def texts(name):
        return [f"{name}", str(name), f"{name}-x" + "y", "/".join(["a", f"{name}"]), {f"{name}-key": 1}]

    echo = tidegate.function(lambda alone, given: [alone, os.environ["NAME"], given], name="echo")
    inner = tidegate.pipeline(lambda name: echo.options(env={"NAME": f"{name}"})(f"{name}", texts(name)))
    job = tidegate.pipeline(lambda name: inner(f"{name}"))("big")
    assert client.submit(job.write("p.yml")).result() == ["big", "big", texts("big")]


def test_step_results_can_be_unpacked_and_changed_inputs_are_reported(client, folder, monkeypatch):
    monkeypatch.setattr("tidegate.functions.modules._own_folder", lambda: folder)

    @tidegate.function
    def split(lr, label, whole=2.0, small=1e-7, flag=True) -> "tuple[str, dict]":
        import knob

        return repr((lr, label, whole, small, flag)), {"knob": knob.K}

    @tidegate.pipeline
    def parts(changes):
        text, more = both = split(*changes)
        both.outputs.result.register("split")
        return tidegate.function(lambda both: both, name="join")([text, more["knob"]]).outputs.result.register("joined")

    for knob, lr, label in (1, 0.1, "a"), (2, 0.2, "${{b}}"):
        (folder / "knob.py").write_text(f"K = {knob}")
        run = client.submit(job := parts([lr, label]), reuse=True)
        assert run.result() == [repr((lr, label, 2.0, 1e-7, True)), knob]
    assert job._keys["outputs"]["result"]["name"] == "joined"
    (why,) = run.steps()["split"].details()["notes"]
    assert re.findall("`inputs.(.*?)`", why) == ["arg_label", "arg_lr", "module_knob"] and "(0.1, now 0.2)" in why, why


@pytest.mark.parametrize("file", ["late.py", "late/__init__.py", "late/of_namespace.py"])
def test_a_package_imported_inside_a_function_is_part_of_its_step(folder, monkeypatch, file):
    @tidegate.function
    def work():
        import late

        return late

    def written(text):
        (folder / "src/indirect.py").write_text(text)
        monkeypatch.syspath_prepend(folder / "src")
        tidegate.pipeline(work_once)().write("late.yml")
        return yaml.safe_load((folder / "late.yml").read_text())["jobs"]["work"]["inputs"]

    def work_once():
        work()

    (folder / "src" / file).parent.mkdir(parents=True)
    (folder / "src" / file).write_text("import indirect, json, yaml")
    before = written("rate = 1")
    after = written("rate = 2")
    assert {name for name in before if name.startswith("module_")} >= {"module_late", "module_indirect"}
    assert before["module_indirect"] != after["module_indirect"]
    assert "module_yaml" not in before and "late" not in sys.modules


def test_a_validation_error_names_the_source_line_of_the_call(client, folder):
    (folder / "copy.yml").write_text(COPY)
    inner = tidegate.pipeline(lambda: tidegate.load_component("copy.yml")(file="data"))
    for wrong in inner, tidegate.pipeline(lambda: inner()):
        with pytest.raises(tidegate.UsageError) as raised:
            client.submit(wrong())
        assert re.fullmatch(rf"{__file__}:{inner.__wrapped__.__code__.co_firstlineno}: .*pass `Path.*", str(raised.value))


def test_a_server_error_includes_its_kind_and_the_source_line_of_the_call(client, folder):
    (folder / "copy.yml").write_text(COPY)
    wrong = tidegate.pipeline(lambda: tidegate.load_component("copy.yml")(file=tidegate.Input("azureml:absent:1")))
    with pytest.raises(tidegate.Refused, match=rf"^{__file__}:\d+: jobs\..*no data absent") as raised:
        client.submit(wrong())
    assert (raised.value.status, raised.value.kind) == (404, "unknown-asset")


def test_a_failed_step_shows_the_source_line_of_its_function(client, capsys):
    @tidegate.function
    def invert(x):
        return 1 / x

    run = client.submit(tidegate.pipeline(lambda: invert(0))())
    with pytest.raises(tidegate.RunFailed, match=r"(?s)return 1 / x.*ZeroDivisionError"):
        run.watch()
    assert "ZeroDivisionError" in capsys.readouterr().err and "invert: ZeroDivisionError" in run.logs()


def test_a_step_changes_only_when_something_its_function_uses_changes(folder):
    def steps(place, script, helper="size = len"):
        for name, text in {f"{place.name}.py": script, "helper.py": helper, "helper.txt": ""}.items():
            (place / name).write_text(text)
        subprocess.run([sys.executable, "-B", f"{place.name}.py"], cwd=place, check=True)
        return list(yaml.safe_load((place / "both.yml").read_text())["jobs"].values())

    first, second = steps(folder, SCRIPT)
    other = folder.parent / "other"
    other.mkdir()
    assert steps(other, "# moved down\n" + SCRIPT) == [first, second]
    for changed in steps(other, SCRIPT.replace("return helper", "return 1 + helper")), steps(other, SCRIPT, "size = max"):
        assert changed[0] == first and changed[1] != second


@pytest.mark.parametrize(
    "use, message",
    [
        (lambda step, n: 1 if step else 2, "the result of step copy has no value while"),
        (lambda step, n: f"{step.outputs.to}/file", "`copy.outputs.to` has no value"),
        (lambda step, n: [*tidegate.function(abs)(n)], "annotate its function"),
        (lambda step, n: tidegate.function(abs)(n)[0], "item 0 of the result of step abs can only be passed to a function"),
        (lambda step, n: n == 1, "`inputs.n` has no value"),
        (lambda step, n: step.outputs.too, "no output `too`; it has: to"),
        (lambda step, n: setattr(step, "compute", "gpu"), "options"),
        (lambda step, n: n, "return a step's output"),
        (lambda step, n: tidegate.function(abs).remote(n), "adds a step"),
        (lambda step, n: tidegate.function(abs, hold=True)(n), "cannot have the option 'hold'"),
        (lambda step, n: tidegate.load_component("copy.yml")(fil=n), "no input `fil`; it has: file"),
        (lambda step, n: tidegate.pipeline(lambda: tidegate.function(abs)(step))(), "belongs to another pipeline"),
    ],
)
def test_mistakes_in_a_pipeline_raise_errors_when_it_is_built(folder, use, message):
    (folder / "copy.yml").write_text(COPY)

    @tidegate.pipeline
    def wrong(n: int = 1):
        return use(tidegate.load_component("copy.yml")(file=folder / "copy.yml"), n)

    with pytest.raises((tidegate.UsageError, TypeError), match=message):
        wrong()
    with pytest.raises(TypeError, match="takes int, not '1'"):
        wrong("1")
