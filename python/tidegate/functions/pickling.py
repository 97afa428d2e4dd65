"""Turns functions and arguments into bytes. Large values become parts that are named by their content, and so travel once."""

import dis
import functools
import hashlib
import inspect
import io
import marshal
import operator
import os
import pickle
import pkgutil
import sys
import weakref
from collections.abc import Callable, Iterator, Mapping, Sequence
from concurrent.futures import Future
from contextlib import suppress
from pathlib import Path, WindowsPath
from types import BuiltinFunctionType, CodeType, FunctionType, ModuleType
from typing import Any, ClassVar

import cloudpickle

from .._system import IS_WINDOWS
from ..errors import UsageError
from .caches import CACHED_FUNCTION, read_entries, restore_cache, watch_cache
from .generators import choose_seeds
from .imports import find_aliases
from .library_state import read_settings
from .recording import is_atom, is_generator

#: Bytes, and items of a container, from which a value is a part.
LARGE_BYTES = 64 << 10
LARGE_ITEMS = 4096
#: The most bytes that a function may bring along in its global variables and its closure.
FUNCTION_LIMIT = 512 << 20

_ATOMS = {str, bytes, int, float, bool, type(None)}
#: The identity of these does not matter, or is kept by their names.
_UNSHARED = (str, bytes, tuple, frozenset, CodeType, ModuleType, BuiltinFunctionType)
_LARGE: dict[type, int] = {
    str: LARGE_BYTES,
    bytes: LARGE_BYTES,
    bytearray: LARGE_BYTES,
    list: LARGE_ITEMS,
    tuple: LARGE_ITEMS,
    dict: LARGE_ITEMS,
}

#: The generators behind `random.random` and `numpy.random.rand`, by module. A call uses those of its node.
_GLOBAL_GENERATORS = [("random", "_inst"), ("numpy.random.mtrand", "_rand")]

#: Among the modules that code needs, this says that it imports by a name that it computes.
ANY_MODULE = "*"
_CLOUDPICKLE = vars(cloudpickle.cloudpickle)

#: A pickle or the digest of one, and the digests of its buffers.
Pickled = tuple[bytes | str, list[str]]
#: Gives a private copy of the part with a digest.
PartReader = Callable[[str], Any]


class Part:
    """Bytes as they were at a submission. Calls that wait share equal ones."""

    _known: ClassVar["weakref.WeakValueDictionary[str, Part]"] = weakref.WeakValueDictionary()

    def __init__(self, digest: str, data: bytes) -> None:
        self.digest = digest
        self.data = data

    @classmethod
    def of(cls, data: bytes | memoryview) -> "Part":
        digest = hashlib.sha256(data).hexdigest()
        return cls._known.get(digest) or cls._known.setdefault(digest, cls(digest, bytes(data)))


class Made:
    """Is unpickled as the result of a call."""

    def __init__(self, function: object, *args: object) -> None:
        self._call = function, args

    def __reduce__(self) -> Any:
        return self._call


class Packed:
    """A value as it was when it was packed, with the parts and the futures that are in it.

    Arguments are packed `beside` their function. They refer to the objects that it has too, which therefore arrive once.
    What is packed `along` with a function shares its global variables on the node.
    """

    def __init__(self, value: object, kind: Any = None, beside: "Packed | None" = None, along: Sequence[object] = ()) -> None:
        self.beside = beside
        self.shares_objects = False
        self.parts: list[Part] = []
        self.futures: list[Future[Any]] = []
        self.generators: list[object] = []
        #: The modules that it refers to or imports.
        self.needs = set[str]()
        buffers: list[str] = []

        def stays_inside(buffer: pickle.PickleBuffer) -> bool:
            if buffer.raw().nbytes < LARGE_BYTES:
                return True
            buffers.append(self.add(buffer.raw()))
            return False

        file = io.BytesIO()
        pickler = (kind or _Pickler)(file, 5, buffer_callback=stays_inside)
        pickler.packed = self
        self.seen: dict[int, tuple[object, object]] = dict(beside.seen) if beside else {}
        pickler.seen = self.seen
        pickler.shared = beside.memo if beside else {}
        pickler.dump(Made(operator.getitem, [value, *along], 0) if along else value)
        # The memo keeps the pickler alive, and a cycle would leave large values to the garbage collector.
        del pickler.packed
        self.full_memo = pickler.memo
        #: For a function, the position of each object in the pickle's memo, and the object, by its id.
        self.memo: dict[int, tuple[int, object]] = {}
        if callable(value) and not kind:
            self.memo = {key: entry for key, entry in pickler.memo.copy().items() if type(entry[1]) not in _UNSHARED}
        body = file.getvalue()
        self.pickled: Pickled = (body if len(body) < LARGE_BYTES else self.add(body), buffers)

    def add(self, data: bytes | memoryview) -> str:
        self.parts.append(Part.of(data))
        return self.parts[-1].digest

    @property
    def size(self) -> int:
        return sum(len(part.data) for part in self.parts)


def _read_only(array: Any) -> Any:
    array.flags.writeable = False
    return array


@functools.cache
def _warn_of_memmap(file: object) -> None:
    from .._program import log

    log.warning(
        "calls get a read-only copy of the memmap %s; to write to it, pass a path on shared storage, and open it there", file
    )


def _has_gradient_hooks(tensor: object) -> bool:
    return any(getattr(tensor, name, None) for name in ("_backward_hooks", "_post_accumulate_grad_hooks"))


def _loaded(module: str, name: str) -> Any:
    return getattr(sys.modules.get(module), name, None)


@functools.lru_cache(maxsize=4096)
def _list_imports(code: CodeType) -> list[str]:
    names = [step.argval for step in dis.get_instructions(code) if step.opname == "IMPORT_NAME"]
    names += [name for inner in code.co_consts if type(inner) is CodeType for name in _list_imports(inner)]
    return names + [ANY_MODULE] * bool({"import_module", "__import__"} & {*code.co_names})


#: On a node, the attributes that each class of the script had when it was created.
_blank_classes: "weakref.WeakKeyDictionary[type, set[str]]" = weakref.WeakKeyDictionary()


def _replace_class_state(kind: type, state: Any) -> None:
    """A worker has one object for each class of the script, to which cloudpickle would only ever add attributes."""
    for name in vars(kind).keys() - _blank_classes.setdefault(kind, {*vars(kind)}) - state[0].keys():
        delattr(kind, name)
    cloudpickle.cloudpickle._class_setstate(kind, state)


def _find_portable_name(value: object) -> str | None:
    """Windows implements `os` and `os.path` in modules of its own. On a node, those are missing or write backslashes."""
    if value is os.path:
        return "os:path"
    if isinstance(value, FunctionType | BuiltinFunctionType) and value.__module__ in ("nt", "ntpath"):
        for module, prefix in (os, "os:"), (os.path, "os:path."):
            for name in module.__all__:
                if getattr(module, name) is value:
                    return prefix + name
    return None


class _Pickler(cloudpickle.Pickler):  # type: ignore[misc]
    packed: Packed
    seen: dict[int, tuple[object, object]]
    shared: dict[int, tuple[int, object]]
    #: Whether a later call may use the caches that this one fills.
    keeps_caches = True

    def _reduce_cached(self, cached: Any) -> Any:
        """Pickle would send only the name, and no node has the script."""
        version = ""
        if self.keeps_caches:
            watch_cache(cached)
            version = hashlib.sha256(repr(Packed(cached.__wrapped__, _VersionPickler).pickled).encode()).hexdigest()
        return restore_cache, (
            cached.__wrapped__,
            cached.__qualname__,
            version,
            cached.cache_parameters(),
            self._read_entries(cached),
        )

    def _read_entries(self, cached: Any) -> object:
        return read_entries(cached)

    def _reduce_definition(self, value: Any) -> Any:
        """A function or a class. `NotImplemented` sends it by its name."""
        return super().reducer_override(value)

    def _reduce_function(self, function: FunctionType) -> Any:
        """`from os import environ` means the variables of the node, as `os.environ` does."""
        reduced = self._reduce_definition(function)
        if reduced is not NotImplemented:
            variables = reduced[2][1]["__globals__"]
            for name, value in variables.items():
                if value is os.environ or value is getattr(os, "environb", os.environ):
                    variables[name] = Made(pkgutil.resolve_name, "os:environ" if value is os.environ else "os:environb")
        return reduced

    def reducer_override(self, value: Any) -> Any:
        # Each function is rebuilt by several of cloudpickle's own, and to find that they go by name takes a tenth of a submission.
        if type(value) is FunctionType and value.__globals__ is _CLOUDPICKLE and "<" not in value.__qualname__:
            return NotImplemented
        if value is marshal.loads:
            return NotImplemented
        if isinstance(value, ModuleType) or callable(value):
            self.packed.needs.add(value.__name__ if isinstance(value, ModuleType) else str(getattr(value, "__module__", "")))
        if IS_WINDOWS and (name := _find_portable_name(value)):
            return pkgutil.resolve_name, (name,)
        if type(value) is FunctionType:
            return self._reduce_function(value)
        # Pickle would look these up in `posix`, where a node does not watch them.
        if type(value) is BuiltinFunctionType and value in (os.access, os.listdir, os.scandir, os.stat):
            return pkgutil.resolve_name, (f"os:{value.__name__}",)
        if type(value) is CACHED_FUNCTION and (value.__module__ == "__main__" or "<locals>" in getattr(value, "__qualname__", "")):
            return self._reduce_cached(value)
        if isinstance(value, type):
            reduced = self._reduce_definition(value)
            has_state = reduced is not NotImplemented and reduced[-1] is cloudpickle.cloudpickle._class_setstate
            return (*reduced[:-1], _replace_class_state) if has_state else reduced
        # A function of the script with `functools.singledispatch` has one.
        if type(value) is weakref.WeakKeyDictionary:
            return weakref.WeakKeyDictionary, (dict(value),)
        if isinstance(value, WindowsPath):
            if value.anchor:
                raise pickle.PicklingError(f"{value} is a path on this Windows machine, and calls execute on Linux")
            return Path, (value.as_posix(),)
        # What a call wrote to its copy would be lost without a word.
        if type(value) is getattr(sys.modules.get("numpy"), "memmap", None) and value.mode in ("r+", "w+"):
            _warn_of_memmap(value.filename)
            return _read_only, (sys.modules["numpy"].asarray(value),)
        if issubclass(type(value), _loaded("torch", "Tensor") or ()) and _has_gradient_hooks(value):
            raise pickle.PicklingError("PyTorch does not pickle the gradient hooks of a tensor")
        if is_generator(type(value)):
            for module, name in _GLOBAL_GENERATORS:
                if value is _loaded(module, name):
                    return pkgutil.resolve_name, (f"{module}:{name}",)
            self.packed.generators.append(value)
        if not isinstance(value, CodeType):
            return super().reducer_override(value)
        self.packed.needs.update(_list_imports(value))
        # One string of bytes is faster than the fields, which other picklers must see. From version 3, `marshal` is not repeatable.
        if type(self) is _Pickler:
            return marshal.loads, (marshal.dumps(value, 2),)
        # cloudpickle drops the name of the file, which tracebacks need.
        rebuild, fields = self.dispatch_table[CodeType](value)
        return rebuild, tuple(value.co_filename if field == "<dynamic-code>" else field for field in fields)

    def persistent_id(self, value: Any) -> object:
        if id(value) in self.shared:
            self.packed.shares_objects |= not (isinstance(value, (type, FunctionType)) or is_atom(type(value)))
            return str(self.shared[id(value)][0])
        min_length = _LARGE.get(type(value))
        if min_length is None:
            if not isinstance(value, Future):
                return None
            self.packed.futures.append(value)
            return len(self.packed.futures) - 1
        if len(value) < min_length:
            return None
        if id(value) not in self.seen:
            # Other items could be shared with the rest of the pickle, and would then arrive twice.
            is_flat = min_length == LARGE_BYTES or _ATOMS.issuperset(map(type, value))
            if not is_flat or (type(value) is dict and not _ATOMS.issuperset(map(type, value.values()))):
                return None
            self.seen[id(value)] = value, (self.packed.add(pickle.dumps(value, 5)), len(self.seen))
        elif self.packed.beside and id(value) in self.packed.beside.seen:
            self.packed.shares_objects = True
        return self.seen[id(value)][1]


class _VersionPickler(_Pickler):
    """Finds the version of a cached function, which may refer to itself."""

    keeps_caches = False

    def _read_entries(self, cached: Any) -> object:
        return {}


class FunctionObjects:
    """What unpacking a function has made, for the arguments that refer to it."""

    def __init__(self) -> None:
        self.memo: dict[int, Any] = {}
        self.parts: dict[object, object] = {}


class _Unpickler(pickle.Unpickler):
    read_part: PartReader
    results: Sequence[object]
    loaded: dict[object, object]
    shared: dict[int, Any]

    def persistent_load(self, name: Any) -> object:
        if isinstance(name, int):
            return self.results[name]
        if isinstance(name, str):
            return self.shared[int(name)]
        if isinstance(name, list):
            # A step's pickler has put this in place of a text or a set.
            return name[0]
        if name not in self.loaded:
            self.loaded[name] = pickle.loads(self.read_part(name[0]))
        return self.loaded[name]


def unpack(
    pickled: Pickled,
    read_part: PartReader,
    script: list[Any],
    results: Sequence[object] = (),
    shared: FunctionObjects | None = None,
) -> Any:
    """The value, with `results` in place of its futures. `script` gets the functions and classes of the script that are in it."""
    body, buffers = pickled
    unpickler = _Unpickler(io.BytesIO(body if isinstance(body, bytes) else read_part(body)), buffers=map(read_part, buffers))
    unpickler.read_part = read_part
    unpickler.results = results
    shared = shared or FunctionObjects()
    unpickler.loaded = shared.parts
    unpickler.shared = shared.memo
    value = unpickler.load()
    shared.memo = made = unpickler.memo.copy()
    script += [item for item in made.values() if issubclass(type(item), (type, FunctionType)) and item.__module__ == "__main__"]
    return value


def list_generators(shared: FunctionObjects) -> list[object]:
    """The copies of random generators in a function that was just unpacked."""
    of_libraries = [_loaded(module, name) for module, name in _GLOBAL_GENERATORS]
    found = {id(item): item for item in shared.memo.values() if is_generator(type(item))}
    return [item for item in found.values() if not any(item is other for other in of_libraries)]


def name_of(function: object) -> str:
    return str(getattr(function, "__name__", type(function).__name__))


def _list_variables(function: object) -> Iterator[tuple[str, object]]:
    """What a function brings along."""
    if isinstance(function, functools.partial):
        yield from ((f"argument {at}", value) for at, value in enumerate(function.args, 1))
    with suppress(TypeError, ValueError):
        found = inspect.getclosurevars(inspect.unwrap(function))  # type: ignore[arg-type]
        yield from ((f"the variable `{name}`", value) for name, value in {**found.globals, **found.nonlocals}.items())


def _build_pickling_error(
    error: Exception, function: object, suspects: Iterator[tuple[str, object]], kind: Any = None
) -> pickle.PicklingError:
    culprit = "something"
    for name, value in suspects:
        try:
            Packed(value, kind)
        except Exception:
            culprit = name
            break
    return pickle.PicklingError(
        f"{culprit} of {name_of(function)} cannot be sent to a node: {error}; "
        "make such an object inside the function, from a path or other plain values"
    )


def pack_function(function: object, kind: Any = None, along: Sequence[object] = ()) -> Packed:
    if not callable(function):
        raise TypeError(f"{type(function).__name__!r} object is not callable")
    try:
        packed = Packed(function, kind, along=along)
    except UsageError:
        raise
    except Exception as error:
        raise _build_pickling_error(error, function, _list_variables(function), kind) from error
    if packed.futures:
        raise pickle.PicklingError(f"{name_of(function)} refers to a future; pass it as an argument, and it becomes its result")
    # A batch of joblib also holds the arguments of its calls, and a generator among those arrives as it is.
    if type(function) is _loaded("joblib.parallel", "BatchedCalls"):
        packed.generators.clear()
    if packed.parts and packed.size > FUNCTION_LIMIT:
        sizes = [(Packed(value, kind).size, name) for name, value in _list_variables(function)]
        size, name = max(sizes, default=(packed.size, "its state"))
        raise pickle.PicklingError(
            f"{name_of(function)} brings along {packed.size >> 20} MiB, and may have {FUNCTION_LIMIT >> 20}: "
            f"{name} has {size >> 20} MiB; pass it as an argument, or load it inside the function"
        )
    return packed


def _is_small(value: Any) -> bool:
    return type(value) in _ATOMS and (type(value) not in _LARGE or len(value) < LARGE_BYTES)


def _pack_arguments(function: object, packed: Packed, args: Sequence[object], kwargs: Mapping[str, object]) -> Packed:
    try:
        return Packed((args, kwargs), beside=packed)
    except Exception as error:
        named = [(f"argument {at}", value) for at, value in enumerate(args, 1)]
        named += [(f"the argument `{name}`", value) for name, value in kwargs.items()]
        raise _build_pickling_error(error, function, iter(named)) from error


class Request:
    """One call, with everything as it was at the submission. A snapshot is given as its parts, the manifest first.

    A call that must equal an earlier submission of it has a `key`.
    """

    def __init__(
        self,
        take_snapshot: Callable[[frozenset[str]], Sequence[Part]],
        function: object,
        packed: Packed,
        args: Sequence[object],
        kwargs: Mapping[str, object],
        key: str | None = None,
    ) -> None:
        self.name = name_of(function)
        self.futures: list[Future[Any]] = []
        self.shares_objects = False
        self._initializer = ""
        arguments = None
        # Most calls have only numbers and short texts, and to set up a pickler would take longer than the rest.
        if not all(map(_is_small, (*args, *kwargs.values()))):
            arguments = _pack_arguments(function, packed, args, kwargs)
            self.futures = arguments.futures
            self.shares_objects = arguments.shares_objects

        snapshot = take_snapshot(frozenset(packed.needs | arguments.needs if arguments else packed.needs))
        self.parts = [*snapshot, *packed.parts, *(arguments.parts if arguments else ())]
        aliases = find_aliases(packed.full_memo), find_aliases(arguments.full_memo) if arguments else []
        pickled = arguments.pickled if arguments else (pickle.dumps((args, kwargs), 5), [])
        self._fields = snapshot[0].digest if snapshot else "", aliases, packed.pickled, pickled
        self._settings = read_settings()
        self._seeds = choose_seeds(key, packed.generators)

    def take_seeds(self, discarded: "Request") -> None:
        self._seeds = discarded._seeds

    def add_initializer(self, parts: Sequence[Part]) -> None:
        self._initializer = parts[0].digest
        self.parts += parts

    def seal(self) -> bytes:
        """What a node gets. Raises what the futures among the arguments raise."""
        results = [Packed(future.result()) for future in self.futures]
        self.parts += [part for result in results for part in result.parts]
        self.futures = []
        return pickle.dumps(
            (*self._fields, self._settings, self._seeds, [result.pickled for result in results], self._initializer), 5
        )
