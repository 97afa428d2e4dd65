"""Executes calls on a node: one as a run, or many for a supervisor."""

import faulthandler
import linecache
import mmap
import os
import pickle
import shutil
import signal
import socket
import struct
import sys
import traceback
import zipfile
from contextlib import nullcontext, suppress
from pathlib import Path
from types import CodeType
from typing import IO, Any

import cloudpickle

from . import caches, generators, packages, refusals, wire
from .changes import applied
from .imports import leftovers, sharing, watch_lookups
from .inside import BUNDLED, RUNTIME, Here, awaited
from .lookups import lookups
from .misses import Expected, Miss
from .pickling import FunctionObjects, PartReader, list_generators, name_of, unpack
from .process import baseline
from .script import Script
from .stage import Stage

#: The files of a call that is a run, below `outputs/`.
RESULT_FILE = "result.pickle"
ERROR_FILE = "error.pickle"
#: The file of calls begins with the start and the length of each.
INDEX_ENTRY = struct.Struct("<QQ")


def input_name(digest: str) -> str:
    return f"part_{digest[:32]}"


def _result_file(path: str) -> str:
    """A result that is registered has the type of a model, which is a folder."""
    return os.path.join(path, "result") if os.path.isdir(path) else path


def step_value(variable: str, kind: str) -> object:
    """An argument that a pipeline gives to a step."""
    text = os.environ[f"AZURE_ML_{variable}"]
    if kind == "result":
        with open(_result_file(text), "rb") as file:
            result = pickle.load(file)
            if file.peek(1):
                lookups.pass_on(pickle.load(file)[1])
            return result
    if kind == "boolean":
        return {"true": True, "false": False}[text.lower()]
    return {"integer": int, "number": float, "string": str}.get(kind, Path)(text)


def with_source(code: CodeType, source: str) -> CodeType:
    """Lets tracebacks show the lines of a step's function."""
    linecache.cache[code.co_filename] = len(source), None, source.splitlines(True), code.co_filename
    return code


def _mapped(path: str) -> mmap.mmap | bytes:
    """A private copy of a file, which takes memory only where it is changed."""
    with open(path, "rb") as file:
        return mmap.mmap(file.fileno(), 0, access=mmap.ACCESS_COPY) if os.path.getsize(path) else b""


def _rebuild(kind: type[BaseException], args: tuple[Any, ...], state: dict[str, Any]) -> BaseException:
    error = kind.__new__(kind)
    error.args = args
    vars(error).update(state)
    return error


class _WithoutConstructor:
    """Pickle gives a constructor the `args` of the exception, which one with its own parameters refuses or mistakes."""

    def __init__(self, error: BaseException) -> None:
        self._error = error

    def __reduce__(self) -> tuple[Any, ...]:
        return _rebuild, (type(self._error), self._error.args, vars(self._error))


def _describe(error: BaseException) -> bytes:
    """The exception if it survives pickling, its last lines, and its traceback."""
    if isinstance(error, ModuleNotFoundError):
        error.msg = (
            f"{error} on the node, whose Python is {sys.executable}; name a package in `environment='requirements.txt'`, "
            "or an interpreter that has it in `python=`; import a file of your own before you submit"
        )
        error.args = (error.msg,)
    if isinstance(error, FileNotFoundError) and isinstance(error.filename, str) and not os.path.isabs(error.filename):
        error.strerror = f"{error.strerror} on the node (`code='.'` gives calls a copy of your folder)"
        error.args = (error.errno, error.strerror)
    elif isinstance(error, FileNotFoundError) and os.path.basename(Here.modules) in str(error.filename):
        error.strerror = f"{error.strerror} on the node, which has your modules with only the data files inside packages"
        error.args = (error.errno, error.strerror)
    pickled = None
    if isinstance(error, Exception):
        for form in (error, _WithoutConstructor(error)):
            with suppress(Exception):
                copy = pickle.loads(candidate := cloudpickle.dumps(form))
                pickled = candidate
                if str(copy) == str(error):
                    break
    frames = error.__traceback__
    while frames and frames.tb_frame.f_globals.get("__package__") == __package__:
        frames = frames.tb_next
    summary = "".join(traceback.format_exception_only(error)).strip()
    return pickle.dumps((pickled, summary, "".join(traceback.format_exception(type(error), error, frames))))


class Caller:
    """Executes calls in this process."""

    def __init__(self, read_part: PartReader) -> None:
        #: Of the function of the latest call.
        self._name = ""
        #: Those that no result has taken to the caller yet.
        self._warnings = set[str]()
        #: For a step, whose result the caller may never load, what the caller has that the step might look for.
        self.expected: Expected | None = None
        self._read_part = read_part
        self._stage = Stage(read_part)
        self._pid = os.getpid()
        self._script = Script(self._stage.folder)
        #: The digest of the initializer that has executed, and the generation of the modules that it has used.
        self._initialized = "", 0
        baseline.directory = os.getcwd()
        faulthandler.enable()
        sys.path[1:1] = [self._stage.folder, os.getcwd()]
        # With these a call can make calls. Packages that are installed on the node come first.
        sys.path.append(os.path.join(RUNTIME, BUNDLED))
        if cpus := os.environ.get("PYTHON_CPU_COUNT"):
            for name in ("OMP_NUM_THREADS", "LOKY_MAX_CPU_COUNT", "NUMBA_NUM_THREADS"):
                os.environ.setdefault(name, cpus)
        watch_lookups()

    def _initialize(self, digest: str) -> None:
        """Executes the initializer with the snapshot of its own submission."""
        snapshot, pickled, settings, seeds = pickle.loads(self._read_part(digest))
        if self._initialized[0] and self._initialized[1] == self._stage.generation:
            self._stage.discard_modules()
        self._stage.use(snapshot)
        items: list[Any] = []
        initializer = unpack(pickled, self._read_part, items)
        baseline.begin_call(settings, seeds)
        with self._stage.initializing():
            self._script.initialize(items, lambda: awaited(initializer()))
        generators.keep_seeds()
        baseline.end_call()
        self._stage.check_caches()
        if refusals.raised:
            raise refusals.raised[0]
        self._initialized = digest, self._stage.generation

    def _execute(self, request: bytes) -> object:
        snapshot, aliases, function, arguments, settings, seeds, results, initializer = pickle.loads(request)
        self._stage.use(snapshot)
        if initializer and (initializer, self._stage.generation) != self._initialized:
            self._initialize(initializer)
            self._stage.use(snapshot)
            if self._stage.generation != self._initialized[1]:
                refusals.refuse("one of your modules has changed while the call was being submitted; submit it again")

        items: list[Any] = []
        shared = FunctionObjects()
        function = unpack(function, self._read_part, items, shared=shared)
        self._name = name_of(function)
        if generators.OWN in seeds:
            generators.seed_own(list_generators(shared), seeds[generators.OWN])
        objects = [(module, name, shared.memo[at]) for module, name, at in aliases[0]] if aliases[0] else []
        results = [unpack(result, self._read_part, items) for result in results] if results else []
        args, kwargs = unpack(arguments, self._read_part, items, results, shared)
        if aliases[1]:
            objects += [(module, name, shared.memo[at]) for module, name, at in aliases[1]]

        baseline.begin_call(settings, seeds)
        try:
            with self._script.calling(items), sharing(objects) if objects else nullcontext():
                result = awaited(function(*args, **kwargs))
        finally:
            if os.getpid() != self._pid:
                # The function has forked, and only one process may answer.
                os._exit(sys.exc_info()[0] is not None)
        self._stage.check_caches()
        if refusals.raised:
            raise refusals.raised[0]
        return result

    def _end_call(self) -> list[Miss]:
        """Takes back what the call has changed. Returns what it has looked for in vain."""
        baseline.end_call()
        caches.brought.clear()
        if places := leftovers.undo():
            cost = "imports your modules anew" if leftovers.are_spoiled else "takes that back"
            self._warnings.add(
                f"a call of {self._name} has changed `{places[0]}`, which your program has not, so the worker {cost} for the "
                "next call; change a copy instead, or set it in an `initializer` if calls are to share it"
            )
        while leftovers.slow:
            self._warnings.add(
                f"after each call, a worker reads the large values of `{leftovers.slow.pop()}` to see whether they have changed; "
                "short calls are faster if a function with `functools.cache` returns those values"
            )
        misses = lookups.end_call()
        if leftovers.are_spoiled:
            self._stage.discard_modules()
        return misses

    def call(self, request: bytes, file: "_Reply") -> bytes | None:
        """Writes the result to `file`, or returns the description of an exception."""
        refusals.raised.clear()
        try:
            try:
                self._write(self._execute(request), file)
            finally:
                misses = self._end_call()
            if obstacle := self.expected and self.expected.find_obstacle(misses, Here.modules):
                refusals.refuse(obstacle)
        except BaseException as error:
            return _describe(next(iter(refusals.raised), error))
        # A program that loads the result by itself stops before these notes.
        if misses or self._warnings:
            pickle.dump((sorted(self._warnings), misses), file, 5)
            self._warnings.clear()
        return None

    def _write(self, result: object, file: "_Reply") -> None:
        try:
            # To set up cloudpickle takes longer than the rest of an empty call's answer.
            (pickle if result is None or type(result) in (bool, int, float) else cloudpickle).dump(result, file, 5)
        except Exception as error:
            advice = "return plain values, and write large data to shared storage"
            raise pickle.PicklingError(f"the result of {self._name} cannot be sent: {error!r}; {advice}") from error


def run_one() -> None:
    """Executes the call of this run or element, and leaves the result among its outputs."""

    def given(name: str) -> str:
        return os.environ.get(f"AZURE_ML_INPUT_{name}", "")

    def read_part(digest: str) -> Any:
        if path := given(input_name(digest)):
            return _mapped(path)
        with zipfile.ZipFile(given("more_parts")) as archive:
            return bytearray(archive.read(digest))

    outputs = Path("outputs").absolute()
    calls = _mapped(given("function") or given("calls"))
    start, length = INDEX_ENTRY.unpack_from(calls, int(os.environ.get("TIDEGATE_ARRAY_INDEX", "0")) * INDEX_ENTRY.size)
    Here.checkpoint = os.path.join(os.environ["TIDEGATE_CHECKPOINT_DIR"], "state.pickle")
    caller = Caller(read_part)
    if given("function"):
        for name, path in os.environ.items():
            if name.startswith("AZURE_ML_INPUT_module_"):
                shutil.unpack_archive(path, caller._stage.folder, "zip")
        if given("settings"):
            applied.use(pickle.loads(_mapped(given("settings"))))
        if given("packages"):
            packages.imported.require(pickle.loads(_mapped(given("packages")))[0])
        if given("imports"):
            caller._stage.use_history(pickle.loads(_mapped(given("imports"))))
        if given("local"):
            caller.expected = pickle.loads(_mapped(given("local")))
    reply = _Reply(str(outputs / RESULT_FILE))
    failure = caller.call(calls[start : start + length], reply)
    reply.close()
    if reply.short and not failure:
        (outputs / RESULT_FILE).write_bytes(reply.short)
    if failure or Here.is_stopping:
        (outputs / RESULT_FILE).unlink(missing_ok=True)
    if Here.is_stopping:
        # The function may have left its loop early, so this is no result.
        sys.exit(128 + signal.SIGTERM)
    if failure:
        (outputs / ERROR_FILE).write_bytes(failure)
        sys.exit(pickle.loads(failure)[2].rstrip())
    # The next steps get the result without the logs. The store keeps both files as one.
    if named := os.environ.get("AZURE_ML_OUTPUT_result"):
        shutil.copyfile(outputs / RESULT_FILE, _result_file(named))


class _Reply:
    """Takes a pickle: a short one in memory, a long one in a file."""

    def __init__(self, path: str) -> None:
        self.short = b""
        self._path = path
        self.file: IO[bytes] | None = None

    def write(self, data: bytes) -> None:
        if not self.file and len(self.short) + memoryview(data).nbytes < wire.CHUNK_SIZE:
            self.short += data
            return
        self.file = self.file or open(self._path, "wb")
        self.file.write(self.short)
        self.file.write(data if isinstance(data, bytes) else pickle.PickleBuffer(data).raw())
        self.short = b""

    def close(self) -> None:
        if self.file:
            self.file.close()


def serve(supervisor: socket.socket, folder: str) -> None:
    """Executes calls until the supervisor closes the socket. A reply without a body is in the file `answer`."""
    leftovers.is_on = True
    caller = Caller(lambda digest: _mapped(f"{folder}/{digest}"))
    requests = supervisor.makefile("rb")
    while header := requests.read(wire.HEADER.size):
        _, number, length = wire.HEADER.unpack(header)
        reply = _Reply(f"{folder}/answer")
        failure = caller.call(requests.read(length), reply)
        reply.close()
        body = failure or reply.short
        for stream in (sys.stdout, sys.stderr):
            with suppress(Exception):
                stream.flush()
        supervisor.sendall(wire.HEADER.pack(wire.RAISED if failure else wire.RESULT, number, len(body)) + body)
    caller._stage.restore_files()
