"""Records the calls in a pipeline's function as its steps."""

import functools
import inspect
import os
import re
import tempfile
import traceback
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from pathlib import Path
from typing import TYPE_CHECKING, Any, NoReturn

import yaml
from typing_extensions import Self, Unpack

from .._submit import SubmitOptions
from ..errors import Refused, UsageError, _Finding
from ..functions.inside import building
from ..functions.pickling import Part
from .options import EnvironmentFile, put, step_keys
from .texts import check_text, is_text
from .values import LITERALS, Input, Item, Port, Promise, annotations

if TYPE_CHECKING:
    from ..client import Client

#: What to do about an input, by what it needs.
ADVICE = {
    "data": "pass `Path(...)`, or `tidegate.Input(...)` for an address",
    "literal": "the result of a step is a file, so give a plain value or an input of the pipeline, "
    "or change the input's `type` in the component",
}
#: The program's name for the file that is submitted.
SUBMITTED_FILE = "standard input"


class Outputs:
    """The outputs of a step, as attributes or by `[name]`."""

    def __init__(self, step: str, ports: dict[str, Port]) -> None:
        vars(self).update(ports, _step=step, _ports=ports)

    def __getitem__(self, name: str) -> Port:
        if name not in self._ports_by_name():
            raise UsageError(f"step {vars(self)['_step']} has no output `{name}`; it has: {', '.join(self._ports_by_name())}")
        return self._ports_by_name()[name]

    def _ports_by_name(self) -> dict[str, Port]:
        return vars(self)["_ports"]

    def __getattr__(self, name: str) -> Port:
        return object.__getattribute__(self, name) if name.startswith("_") else self[name]


class Step(Promise):
    """A call in a pipeline. As an argument it stands for the result of its function, or for its only output."""

    name: str
    outputs: Outputs
    #: Of the tuple that its function is annotated to return.
    _length = 0

    def __init__(self, name: str, ports: dict[str, Port]) -> None:
        vars(self).update(name=name, outputs=Outputs(name, ports))

    def __repr__(self) -> str:
        return f"the result of step {self.name}"

    def __getitem__(self, key: object) -> Item:  # type: ignore[override]
        result = self.outputs._ports_by_name().get("result")
        return self._refuse() if result is None or result._modules is None else Item(self, key)

    def __iter__(self) -> Iterator[Item]:  # type: ignore[override]
        return (self[at] for at in range(self._length or self._refuse()))

    def __setattr__(self, name: str, value: object) -> NoReturn:
        raise UsageError(f"`{name}` of a step cannot be set; give settings before the call, as in `f.options(pool='gpu')(x)`")


class Graph:
    """The steps of one pipeline."""

    def __init__(self) -> None:
        self.jobs: dict[str, Any] = {}
        #: The file and line of each step's call, by its key.
        self.places: dict[str, str] = {}
        #: The values of the pipeline's inputs that are texts, by their expressions.
        self.texts: dict[str, str] = {}

    def fill_in(self, value: object) -> object:
        """A text as a step will get it."""
        return (
            re.sub(r"\$\{\{[^}]*\}\}", lambda found: self.texts.get(found[0], found[0]), value) if isinstance(value, str) else value
        )

    def port(self, value: Any) -> Any:
        """The port that a value stands for, or its `Input`, or else the value."""
        if isinstance(value, Item):
            raise UsageError(f"{value!r} can only be passed to a function; use the whole result, or an `Output` parameter")
        if isinstance(value, Step):
            if "result" not in (ports := value.outputs._ports_by_name()) and len(ports) != 1:
                raise UsageError(f"step {value.name} has {len(ports)} outputs; name one by `.outputs.NAME`: {', '.join(ports)}")
            value = ports["result" if "result" in ports else next(iter(ports))]
        if isinstance(value, Port):
            if value._graph is not self:
                raise UsageError(f"{value!r} belongs to another pipeline; pass it as an argument, or return it")
            return value
        return Input(value) if isinstance(value, os.PathLike) else value

    def input(self, name: str, value: Any) -> Any:
        """A value as an input of a pipeline file."""
        if isinstance(value := self.port(value), Port):
            return value._expression
        if isinstance(value, Input):
            is_address = isinstance(value.path, str) and re.match(r"\w+:", value.path)
            path = value.path if is_address else Path(value.path).absolute()
            kind = value.type
            if not kind and not is_address:
                kind = "uri_file" if os.path.isfile(path) else "uri_folder"
            return {key: item for key, item in dict(type=kind, path=path, mode=value.mode).items() if item}
        if not isinstance(value, int | float | str):
            raise TypeError(f"input `{name}` is a {type(value).__name__}; give a number, a text, a Path or the output of a step")
        return check_text(value) if is_text(value) else value

    def add(self, title: str, options: Mapping[str, Any], keys: dict[str, Any], outputs: Mapping[str, tuple[str, Any]]) -> Step:
        """`outputs` has the type of each, and the modules of one that is a function's result."""
        name = start = options.get("name") or re.sub("[^a-z0-9]+", "_", title.lower()).strip("_") or "step"
        if options.get("name") in self.jobs:
            raise UsageError(f"two steps have the name {name}; give each its own")
        number = 1
        while name in self.jobs:
            number += 1
            name = f"{start}_{number}"
        frames = traceback.walk_stack(inspect.currentframe())
        package = os.path.join(Path(__file__).parents[1], "")
        frame, line = next((frame, line) for frame, line in frames if not frame.f_code.co_filename.startswith(package))
        self.places[f"jobs.{name}"] = f"{frame.f_code.co_filename}:{line}"
        written = {output: {} if "component" in keys else {"type": kind} for output, (kind, _) in outputs.items()}
        self.jobs[name] = keys | {"outputs": written}
        for key, value in step_keys(name, options):
            put(self.jobs[name], key, self.input(key, value) if isinstance(value, Promise) else _check_texts(value))
        return Step(name, {key: Port(self, f"jobs.{name}.outputs.{key}", *outputs[key], written[key]) for key in outputs})

    def call(self, function: Any, options: Mapping[str, Any], args: Any, kwargs: Any) -> Step:
        from .function import add_call

        return add_call(self, function, options, args, kwargs)


def _check_texts(value: Any) -> Any:
    if type(value) is dict:
        return {_check_texts(key): _check_texts(item) for key, item in value.items()}
    if type(value) is list:
        return list(map(_check_texts, value))
    return check_text(value) if is_text(value) else value


class Configurable:
    _options: Mapping[str, Any] = {}

    def options(self, **options: Unpack[SubmitOptions]) -> Self:
        """The same, with settings for its step."""
        copy = object.__new__(type(self))
        vars(copy).update(vars(self), _options={**self._options, **options})
        return copy


class Component(Configurable):
    """A component. In a pipeline, a call with its inputs as keywords adds a step."""

    def __init__(self, source: str | Path, name: str, definition: Mapping[str, Any]) -> None:
        self._source = source
        self.name = name
        self.inputs: dict[str, Any] = definition.get("inputs") or {}
        self.outputs: dict[str, Any] = definition.get("outputs") or {}

    def __call__(self, *args: NoReturn, **inputs: object) -> Step:
        if (graph := building.get()) is None:
            raise UsageError(f"component {self.name} is called outside a pipeline; call it in a function with `@tidegate.pipeline`")
        if wrong := ["input without a name"] if args else [f"input `{name}`" for name in inputs if name not in self.inputs]:
            raise TypeError(f"component {self.name} has no {wrong[0]}; it has: {', '.join(self.inputs) or 'none'}")
        given = {name: graph.input(name, value) for name, value in inputs.items() if value is not None}
        outputs = {name: (port.get("type", "path"), None) for name, port in self.outputs.items()}
        return graph.add(self.name, self._options, {"component": self._source, "inputs": given}, outputs)


def load_component(source: str | os.PathLike[str], *, client: "Client | None" = None) -> Component:
    """The component of a file, or a registered one: `NAME`, `NAME:VERSION` or `NAME@latest`."""
    if not isinstance(source, str) or source.endswith((".yml", ".yaml")) or "/" in source:
        with open(path := Path(source).absolute(), "rb") as file:
            # Only names are needed here, and this loader leaves them as they are written.
            definition = yaml.load(file, yaml.BaseLoader)
        if not isinstance(definition, dict) or not {"command", "jobs", "type"} & set(definition):
            raise UsageError(f"{path} is no component: it has neither `command` nor `jobs`")
        return Component(path, definition.get("name") or path.stem, definition)
    from ..client import Client

    name, _, version = (source := source.removeprefix("azureml:")).removesuffix("@latest").partition(":")
    found = (client or Client()).command("component", "show", "--", f"{name}:{version}" if version else name)
    return Component(f"azureml:{name}:{version}" if version else f"azureml:{name}@latest", name, found["definition"])


class PipelineJob:
    """A pipeline with the values of its inputs, for `Client.submit`."""

    def __init__(self, keys: dict[str, Any], places: dict[str, str]) -> None:
        self._keys = keys
        self._places = places

    def _json(self, files: Path, locate: Callable[[Path], str]) -> Any:
        """The keys of the file. What functions need is written to `files`."""

        def plain(value: Any) -> Any:
            if isinstance(value, Part):
                files.mkdir(exist_ok=True)
                if not (path := files / value.digest).exists() or path.stat().st_size != len(value.data):
                    path.write_bytes(value.data)
                return locate(path)
            if isinstance(value, Mapping):
                return {key: plain(item) for key, item in value.items() if item != {} or key not in ("inputs", "outputs")}
            if isinstance(value, list | tuple):
                return [plain(item) for item in value]
            if isinstance(value, EnvironmentFile):
                return f"file:{locate(Path(value))}"
            return locate(Path(value)) if isinstance(value, os.PathLike) else value

        return plain(self._keys)

    @contextmanager
    def _as_job(self) -> Iterator[Any]:
        with tempfile.TemporaryDirectory() as files:
            try:
                yield self._json(Path(files), str)
            except (UsageError, Refused) as error:
                if error._findings:
                    error.args = ("\n".join(map(self._reword_for_python, error._findings)),)
                raise

    def _reword_for_python(self, finding: _Finding) -> str:
        """The user has not seen the file that was submitted, so an error in it names the call of its step."""
        key = finding.get("key")
        place = finding.get("file")
        if place == SUBMITTED_FILE:
            calls = [call for step, call in self._places.items() if f"{key}.".startswith(f"{step}.")]
            place = calls[-1] if calls else None
        elif place and finding["line"]:
            place = f"{place}:{finding['line']}"
        text = ": ".join(part for part in (place, key, finding["what"]) if part)
        return f"{text}; {ADVICE[needs]}" if (needs := finding.get("needs")) else text

    def write(self, file: str | os.PathLike[str]) -> Path:
        """Writes the pipeline file, with paths that start at its folder. Functions go into the folder `NAME.files` beside it."""
        path = Path(file).absolute()
        keys = self._json(path.with_suffix(".files"), lambda to: "./" + Path(os.path.relpath(to, path.parent)).as_posix())
        path.write_text(yaml.safe_dump(keys, sort_keys=False, allow_unicode=True), encoding="utf-8")
        return path


def _infer_input_type(value: object) -> str | None:
    """The type of the pipeline's input for an argument, or `None` if the argument stays a Python value."""
    if isinstance(value, Port):
        return value._kind
    if isinstance(value, Input):
        return "path"
    return LITERALS.get(str if is_text(value) else type(value))


class Pipeline(Configurable):
    """A function that makes a pipeline. A call gives a `PipelineJob`, and within another pipeline a `Step`."""

    def __init__(self, function: Callable[..., object], keys: Mapping[str, Any]) -> None:
        functools.update_wrapper(self, function)
        self._function = function
        self._keys = keys
        self.name = function.__name__.strip("<>")

    def __call__(self, *args: object, **kwargs: object) -> Any:
        outer = building.get()
        graph = Graph()
        call = inspect.signature(self._function).bind(*args, **kwargs)
        allowed = set() if outer is None else {"name", "pool"}
        if set(self._options) - allowed:
            raise UsageError(f"pipeline {self.name} takes only `name` and `pool`, as a step; give others to its steps or `submit`")
        call.apply_defaults()
        given = {}
        declared = {}
        for name, wanted in annotations(self._function).items():
            value = (outer or graph).port(self._check_value(name, call.arguments[name], wanted))
            if kind := _infer_input_type(value):
                given[name] = (outer or graph).input(name, value)
                declared[name] = {"type": kind}
                if isinstance(given[name], str):
                    graph.texts["${{parent.inputs." + name + "}}"] = str((outer or graph).fill_in(given[name]))
                call.arguments[name] = Port(graph, f"inputs.{name}", kind, value._modules if isinstance(value, Port) else None)
        token = building.set(graph)
        try:
            ports = self._bind(graph, self._function(*call.args, **call.kwargs))
        finally:
            building.reset(token)
        keys: dict[str, Any] = {"type": "pipeline", "inputs": given, "outputs": {name: {} for name in ports}, "jobs": graph.jobs}
        if outer is None:
            for name, port in ports.items():
                if "name" in port._keys:
                    keys["outputs"][name] = {"type": port._keys["type"], "name": port._keys.pop("name")}
            about = {"display_name": self.name, "experiment_name": self.name, "description": inspect.getdoc(self._function)}
            return PipelineJob({key: value for key, value in about.items() if value} | dict(self._keys) | keys, graph.places)
        keys |= {"inputs": declared, "outputs": {name: {"type": port._kind} for name, port in ports.items()}}
        options = {"pool": self._keys.get("settings", {}).get("default_compute"), **self._options}
        outputs = {name: (port._kind, port._modules) for name, port in ports.items()}
        step = outer.add(self.name, options, {"component": keys, "inputs": given}, outputs)
        outer.places |= {f"jobs.{step.name}.component.{key}": place for key, place in graph.places.items()}
        return step

    def _check_value(self, name: str, value: Any, wanted: Any) -> Any:
        if wanted in (Path, Input) and isinstance(value, str):
            return Input(value)
        if value is None or isinstance(value, Promise) or not any(wanted is kind for kind in LITERALS):
            return value
        if not isinstance(value, int | float if wanted is float else wanted) or (type(value) is bool and wanted is not bool):
            raise TypeError(f"input `{name}` of pipeline {self.name} takes {wanted.__name__}, not {value!r}")
        return check_text(value) if is_text(value) else wanted(value)

    def _bind(self, graph: Graph, returned: object) -> dict[str, Port]:
        """Makes what the function has returned the outputs of the pipeline."""
        if isinstance(returned, Outputs):
            returned = returned._ports_by_name()
        if returned is None:
            return {}
        named = returned if isinstance(returned, Mapping) else {"result": returned}
        ports = {name: graph.port(value) for name, value in named.items()}
        for name, port in ports.items():
            if not isinstance(port, Port) or port._keys is None or "path" in port._keys:
                raise UsageError(
                    f"pipeline {self.name} returns {port!r}; return a step's output, or a dictionary of different ones"
                )
            port._keys["path"] = "${{parent.outputs." + name + "}}"
        return ports


def pipeline(function: Callable[..., object] | None = None, /, **keys: Any) -> Any:
    """Makes a function a `Pipeline`. `keys` are those of a pipeline file, such as `tags`, or of its `settings`.

    When a function step is not reused, `run explain` reports what has changed under one of these names:

    arg_NAME     An argument.
    module_NAME  One of your modules, or a data file of its package.
    settings     A value that the script has changed in a module.
    imports      The random numbers or library settings with which a module was imported, or an entry of its caches.
    local        Which of the files and environment variables that the step names exist on your machine.
    packages     An installed package that the step imports, or one that this requires. They are read on your machine,
                 for the interpreter in `python` if it exists there. With `environment`, its rules apply instead.
    files        The size or time of a file that the step's arguments, variables or imported modules name by an absolute
                 path, a pattern or the start of a path, or of a file in such a directory. Those of a function whose
                 result the step gets count too.
    function     The source code, a variable that it uses, an argument that is an object, a library setting, or a seed.
    part_...     A large variable or argument.

    Line numbers in the tracebacks of a step are relative to the start of its function.
    """
    if function is None:
        return lambda function: pipeline(function, **keys)
    for key in {"default_compute", "continue_on_step_failure", "is_deterministic", "force_rerun"} & set(keys):
        keys["settings"] = {**keys.get("settings", {}), key: keys.pop(key)}
    return Pipeline(function, keys)
