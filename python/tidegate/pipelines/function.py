"""Makes the call of a function a step. Equal calls give equal bytes in any process and folder, so that they are reused."""

import functools
import inspect
import json
import linecache
import operator
import os
import pickle
import re
import zlib
from collections import defaultdict
from collections.abc import Iterator, Mapping
from types import CodeType, FunctionType
from typing import Any, cast, get_args, get_origin

from cloudpickle.cloudpickle import _DYNAMIC_CLASS_TRACKER_BY_CLASS, _DYNAMIC_CLASS_TRACKER_BY_ID

from .._credentials import check_directory
from ..functions import modules, node, packages
from ..functions.decorator import Function
from ..functions.durable import _build_inputs
from ..functions.jobs import CallOptions, _runtime, _start_script, start_command
from ..functions.pickling import _ATOMS, Made, Part, Request, _Pickler, name_of, pack_function
from ..functions.settings import SettingsPickler
from .graph import Graph, Step
from .outside import NamedPaths, list_search_path
from .texts import check_text, is_text
from .values import LITERALS, Input, Item, Output, Port, Promise, annotations, evaluated


def _read_source(code: CodeType) -> str:
    last = max(line or 0 for *_, line in code.co_lines())
    return "".join(linecache.getlines(code.co_filename)[code.co_firstlineno - 1 : last])


class _StablePickler(_Pickler):
    """Leaves out what tells the place or the process."""

    keeps_caches = False

    def reducer_override(self, value: Any) -> Any:
        if type(value) is CodeType:
            # Lines count from the function's start, so that an edit above it changes nothing.
            source = _read_source(value)
            file = f"<{value.co_name} {zlib.crc32(source.encode()):x}>"
            rebuild, fields = super().reducer_override(value.replace(co_filename=file, co_firstlineno=1))
            return node.with_source, (Made(rebuild, *fields), source)
        if type(value) is FunctionType:
            self.globals_ref.setdefault(
                id(value.__globals__), {key: value.__globals__.get(key) for key in ("__name__", "__package__")}
            )
        elif isinstance(value, type) and (value.__module__ == "__main__" or "<locals>" in value.__qualname__):
            _identify(value)
        return super().reducer_override(value)


class _StableSettingsPickler(SettingsPickler, _StablePickler):
    pass


class _StepPickler(_StablePickler):
    """Notes the inputs of the step, the modules that it needs, and the paths that it names."""

    def __init__(
        self,
        graph: Graph,
        names: dict[int, str],
        inputs: dict[str, Any],
        needs: set[str],
        paths: NamedPaths,
        *args: Any,
        **how: Any,
    ) -> None:
        super().__init__(*args, **how)
        self._graph = graph
        self._names = names
        self._inputs = inputs
        self._needs = needs
        self._paths = paths

    def _given(self, value: object, title: str = "") -> Made:
        title = title or self._names.get(id(value), "in_function")
        if isinstance(value, Item):
            return Made(operator.getitem, self._given(value._whole, title), value._key)
        name = f"arg_{title}"
        port = self._graph.port(value)
        number = 1
        while name in self._inputs:
            number += 1
            name = f"arg_{title}_{number}"
        self._inputs[name] = self._graph.input(name, port)
        self._paths.add(self._graph.fill_in(self._inputs[name]))
        kind = "string" if is_text(port) else "path"
        if isinstance(port, Port):
            kind = port._kind if port._modules is None else "result"
            for needed in port._modules or ():
                (self._paths.paths if needed.startswith("/") else self._needs).add(needed)
        return Made(node.step_value, f"INPUT_{name}", kind)

    def persistent_id(self, value: Any) -> object:
        # Pickle offers texts and sets only here. The order of a set differs between processes.
        is_set = type(value) in (set, frozenset) and _ATOMS.issuperset(map(type, value))
        if not is_set and not (is_text(value) and "${{parent.inputs." in check_text(value)):
            self._paths.add(value)
            return super().persistent_id(value)
        if id(value) not in self.seen:
            self.seen[id(value)] = value, [Made(type(value), sorted(value, key=repr)) if is_set else self._given(value)]
        return self.seen[id(value)][1]

    def reducer_override(self, value: Any) -> Any:
        if isinstance(value, Promise | Input):
            return self._given(value).__reduce__()
        self._paths.add(value)
        return super().reducer_override(value)


def _identify(kind: type) -> None:
    """cloudpickle would give the class a random name, by which it knows it again in results."""
    methods = "".join(_read_source(item.__code__) for item in vars(kind).values() if isinstance(item, FunctionType))
    name = f"{kind.__qualname__} {zlib.crc32(methods.encode())}"
    while _DYNAMIC_CLASS_TRACKER_BY_ID.setdefault(name, kind) is not kind:
        name += "'"
    _DYNAMIC_CLASS_TRACKER_BY_CLASS[kind] = name
    # Pickle notes this at the first instance.
    if "__slotnames__" in vars(kind):
        delattr(kind, "__slotnames__")


def _flatten(value: Any, depth: int = 4) -> Iterator[object]:
    """The items of nested lists, tuples and dictionaries, or else the value."""
    if depth and type(value) in (list, tuple, dict):
        for item in [*value, *value.values()] if isinstance(value, dict) else value:
            yield from _flatten(item, depth - 1)
    else:
        yield value


def _plain_input(name: str, value: Any, inputs: dict[str, Any]) -> Any:
    """Makes plain data an input of its own, so that the reason for a new run can name it. Other values stay in the call."""
    if not all(type(item) in _ATOMS and not (type(item) is str and "${{parent." in check_text(item)) for item in _flatten(value)):
        return value
    # Other numbers might not come back from their text as they are.
    is_literal = type(value) in (bool, int, float) and (
        repr(value) in ("False", "0", "0.0") or (1e-9 < abs(value) < 1e12 and float(f"{value:.12g}") == value)
    )
    inputs[f"arg_{name}"] = value if is_literal else {"type": "uri_file", "path": Part.of(pickle.dumps(value, 5))}
    return Made(node.step_value, f"INPUT_arg_{name}", LITERALS[type(value)] if is_literal else "result")


def _replace_paths(value: Any, depth: int = 4) -> Any:
    """The value with an `Input` for each path in it. A container without one stays the same object."""
    if isinstance(value, os.PathLike) and not isinstance(value, Promise):
        return Input(value)
    if not depth or type(value) not in (list, tuple, dict):
        return value
    old = list(value.values() if isinstance(value, dict) else value)
    new = [_replace_paths(item, depth - 1) for item in old]
    if all(map(operator.is_, old, new)):
        return value
    return dict(zip(value, new, strict=True)) if isinstance(value, dict) else type(value)(new)


def _take_snapshot(needs: set[str], options: Mapping[str, Any], paths: NamedPaths) -> dict[str, Part]:
    """The snapshot as inputs, each of which names a reason for a new run. It has only what the step reaches."""
    selection = modules.Selection(needs, _StableSettingsPickler)
    archives = defaultdict[str, dict[str, bytes]](dict)
    for name, files in sorted(selection.reached.items()):
        for path, file in files.items():
            archives["module_" + re.sub("[^a-z0-9]", "_", name.lower())][path] = file.read()
    inputs = {name: modules.zipped(files) for name, files in archives.items()}
    if selection.settings:
        inputs["settings"] = selection.settings
    if any(history := selection.read_history()):
        inputs["imports"] = Part.of(pickle.dumps(history, 5))

    # The server itself knows when an environment has changed.
    if not options.get("environment"):
        foreign = selection.list_foreign()
        versions = packages.imported.find_versions(foreign) if modules.uses_own_packages(options) else {}
        if installed := packages.describe_installed(foreign, list_search_path(options.get("python"))):
            inputs["packages"] = Part.of(pickle.dumps((versions, repr(installed)), 5))

    paths.add_modules(selection)
    if listing := paths.describe():
        inputs["files"] = Part.of(listing.encode())
    if any(expected := paths.list_expected()):
        inputs["local"] = Part.of(pickle.dumps(expected, 5))
    return inputs


def add_call(graph: Graph, function: Any, options: Mapping[str, Any], args: Any, kwargs: Any) -> Step:
    # The options are keys of the step. Only a function of a module keeps its decorator, since it is pickled by that name.
    while isinstance(function, Function) and not isinstance(function.__reduce_ex__(5), str):
        function = function._function
    title = name_of(function)
    signature = inspect.signature(function)
    written = {name: kind.type for name, kind in annotations(function).items() if isinstance(kind, Output)}
    if "result" in written:
        raise TypeError(f"the output `result` of {title} is what it returns; give the parameter another name")
    try:
        passed = [parameter for parameter in signature.parameters.values() if parameter.name not in written]
        call = signature.replace(parameters=passed).bind(*args, **kwargs)
    except TypeError as error:
        raise TypeError(f"{title}(): {error}") from None
    call.apply_defaults()
    given = {name: _replace_paths(value) for name, value in call.arguments.items()}
    inputs = dict[str, Any]()
    needs = set[str]()
    names = dict[int, str]()
    paths = NamedPaths()
    for name in filter(str.isascii, given):
        names |= {id(item): name for item in _flatten(given[name]) if isinstance(item, Promise | Input | str)}
        for item in _flatten(given[name]):
            paths.add(item)
        if signature.parameters[name].kind not in (inspect.Parameter.VAR_POSITIONAL, inspect.Parameter.VAR_KEYWORD):
            given[name] = _plain_input(name, given[name], inputs)
    given |= {name: Made(node.step_value, f"OUTPUT_{name}", "path") for name in written}
    call = inspect.BoundArguments(signature, cast(Any, given))
    whole = functools.update_wrapper(functools.partial(function, *call.args, **call.kwargs), function, ["__name__"], ())
    packed = pack_function(whole, functools.partial(_StepPickler, graph, names, inputs, needs, paths))
    # These include the step's arguments, and its reuse must not depend on which steps were built before it.
    packed.generators.clear()
    parts = {"start": _start_script(cast(CallOptions, options)), "runtime": _runtime()}
    needs |= packed.needs
    parts |= _take_snapshot(needs, options, paths)
    key = json.dumps([repr(packed.pickled), inputs], default=lambda value: getattr(value, "digest", None) or str(value))
    parts |= _build_inputs([Request(lambda _: [], function, packed, (), {}, key)])
    parts["function"] = parts.pop("calls")
    inputs |= {name: {"type": "uri_file", "path": part} for name, part in parts.items()}
    keys: dict[str, Any] = {"command": start_command("call", title), "inputs": inputs, "tidegate": {"keep_files": "10Gi"}}
    if not paths.are_listed:
        keys["is_deterministic"] = False
    if code := options.get("code"):
        keys["code"] = graph.input("code", Input(check_directory(code)))["path"]
    options = {
        "cpus": None if isinstance(gpus := options.get("gpus"), Promise) or gpus else 1,
        **options,
        "python": None,
        "code": None,
    }
    step = graph.add(
        title, options, keys, {"result": ("uri_file", needs | paths.paths)} | {name: (kind, None) for name, kind in written.items()}
    )
    if get_origin(returned := evaluated(signature.return_annotation, function)) is tuple and ... not in get_args(returned):
        vars(step)["_length"] = len(get_args(returned))
    return step
