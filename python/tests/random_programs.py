"""Generates programs, and compares their remote results with the local ones. `test_snapshots.py` runs this with a range of seeds.

The caller and the node of each program are forks of this process, which has imported neither tidegate nor any of their modules.
"""

import functools
import importlib
import logging
import multiprocessing
import os
import random
import runpy
import sys
import tempfile
from pathlib import Path

# Imported once for all forks.
import cloudpickle
import httpx  # noqa: F401

CONFIG = """
import argparse, dataclasses, os
RATE = 0.1
NAMES = ["a"]
PARAMS = {"depth": 2, "inner": {"x": 1}}
DEVICE = os.environ["DEVICE"]
MIXED = {"key": os.environ["KEY"], "size": 1}
HOOK = None
ARGS = None
_lazy = None
class Defaults:
    width = 3
@dataclasses.dataclass
class Options:
    steps: int = 5
OPTIONS = Options()
def set_rate(rate):
    global RATE
    RATE = rate
def device():
    global _lazy
    _lazy = _lazy or os.environ["DEVICE"]
    return _lazy
def loss():
    return "loss"
"""
MODULES = {
    "config.py": CONFIG,
    "derived.py": "import config\nfrom config import PARAMS, RATE\nDOUBLE = config.RATE * 2",
    "plugin.py": "import os, config\nconfig.NAMES = [os.environ['KEY']]",
    "judge/__init__.py": "import config, pathlib\nSEEN = config.RATE\ndef read(): return pathlib.Path(__file__).with_name('p').read_text()",
    "judge/p": "prompt",
}
SCRIPT = """
import functools
from os import environ
scale = 1
class Model:
    bias = 0
    def predict(self): return scale, self.bias
@functools.cache
def fib(n): return n if n < 2 else fib(n - 1) + fib(n - 2)
def close_over(value): return lambda: (value, scale)
closure = close_over(0)
def late():
    import judge
    return judge.read(), judge.SEEN
"""
CHANGES = [
    "config.RATE = {n}",
    "config.set_rate({n})",
    "config.NAMES.append('{n}')",
    "config.PARAMS['inner']['x'] = {n}",
    "config.PARAMS.pop('depth', 0)",
    "config.Defaults.width = {n}",
    "config.ARGS = config.argparse.Namespace(tags={{'a', '{n}'}})",
    "config.DEVICE = 'chosen'",
    "config.MIXED['size'] = {n}",
    "config.OPTIONS.steps = {n}",
    "config.HOOK = lambda: {n}",
    "config.loss = lambda: {n}",
    "config.device()",
    "scale = {n}",
    "Model.bias = {n}",
    "closure = close_over({n})",
    "import derived",
    "import derived",
    "import plugin",
]
#: Each with the words that a warning must have if it differs. Without any, it may never differ.
READS = {
    "config.RATE": "",
    "config.NAMES": "config.NAMES",
    "config.PARAMS": "",
    "config.Defaults.width": "",
    "config.ARGS": "",
    "config.MIXED['size']": "config.MIXED",
    "config.OPTIONS.steps": "config.OPTIONS",
    "config.HOOK and config.HOOK()": "config.HOOK",
    "config.loss()": "config.loss",
    "config.DEVICE == 'chosen'": "config.DEVICE",
    "Model().predict()": "",
    "closure()": "",
    "fib(9)": "",
    "late()": "",
    "derived and (derived.RATE, derived.DOUBLE)": "import tidegate first",
    "derived and derived.PARAMS": "",
}
#: What a node must compute for itself.
OF_NODE = "environ['DEVICE'], config.MIXED['key'], config.device(), config.DEVICE"
FORK = multiprocessing.get_context("fork")


def generate(choose):
    def changes(count):
        return [choose.choice(CHANGES).format(n=choose.randrange(2, 99)) for _ in range(count)]

    is_watched = choose.random() < 0.5
    start = (
        ["import tidegate", "import config"] if is_watched else ["import config", *changes(choose.randrange(3)), "import tidegate"]
    )
    lines = [
        SCRIPT,
        "derived = None",
        f"def work(): return [{', '.join(f'({read})' for read in READS)}], ({OF_NODE}), Model()",
        *start,
    ]
    for _ in range(choose.randint(1, 3)):
        lines += [*changes(choose.randrange(5)), "compare(globals())"]
    return "\n".join(lines), is_watched


def serve_node(connection):
    os.environ.update(DEVICE="node's device", KEY="node's key")
    from tidegate.functions.node import Caller

    parts = {}
    caller = Caller(lambda digest: parts[digest])
    while message := connection.recv():
        parts.update(message[1])
        if failure := caller.call(message[0], lambda result: connection.send(cloudpickle.dumps(result))):
            connection.send(cloudpickle.loads(failure)[2])


def call_in_fork(function):
    """The result of a local call, which then has changed nothing here."""
    ours, theirs = FORK.Pipe()
    (process := FORK.Process(target=lambda: theirs.send(function()[0]))).start()
    theirs.close()
    result = ours.recv()
    process.join()
    return result


class Comparison(logging.Handler):
    def __init__(self, node, is_watched, uses_executor):
        super().__init__()
        self.node, self.is_watched, self.uses_executor = node, is_watched, uses_executor
        self.warnings = ""
        self.has_called = False

    def emit(self, record):
        if not record.getMessage().startswith("calls get"):
            self.warnings += f"{record.getMessage()}\n"

    @functools.cached_property
    def take_snapshot(self):
        modules = importlib.import_module("tidegate.functions.modules")
        return modules.LoadedModules().current if self.uses_executor else modules.snapshot

    def __call__(self, script):
        from tidegate.functions.outcomes import load_result
        from tidegate.functions.pickling import Request, pack_function

        work, kind = script["work"], script["Model"]
        local = call_in_fork(work)
        request = Request(self.take_snapshot, work, pack_function(work), (), {})
        sealed = request.seal()
        parts = {part.digest: part.data for part in request.parts}
        assert b"caller's" not in sealed + b"".join(parts.values()), "a computed value has travelled"
        self.node.send((sealed, parts))
        reply = self.node.recv()
        assert isinstance(reply, bytes), reply
        kind.bias, script["scale"] = kind.bias + 100, script["scale"] + 100
        before = dict(vars(kind)), dict(script), kind().predict()
        remote, of_node, model = load_result(reply, "work")
        assert type(model) is kind and before == (dict(vars(kind)), dict(script), kind().predict()), "the caller has changed"
        assert of_node[:3] == ("node's device", "node's key", "node's device") and of_node[3] in ("node's device", "chosen"), (
            of_node
        )
        for (read, word), here, there in zip(READS.items(), local, remote, strict=True):
            # The node keeps a module that the first call has imported, as this process would have.
            if here != there and not (read == "late()" and self.has_called):
                assert word and word in self.warnings, f"{read} is {here} here and {there} there, with warnings {self.warnings!r}"
                assert not self.is_watched or word in ("config.HOOK", "config.loss", "config.NAMES"), f"{read} has not travelled"
        self.has_called = True


def run_program(seed, folder, node):
    os.environ.update(DEVICE="caller's device", KEY="caller's key")
    choose = random.Random(seed)
    text, is_watched = generate(choose)
    for name, content in {**MODULES, "main.py": text}.items():
        Path(folder, name).parent.mkdir(exist_ok=True)
        Path(folder, name).write_text(content)
    sys.path[0] = folder
    compare = Comparison(node, is_watched, choose.random() < 0.5)
    logging.getLogger("tidegate").addHandler(compare)
    try:
        runpy.run_path(f"{folder}/main.py", {"compare": compare}, "__main__")
    except BaseException:
        print(f"seed {seed}:\n{text.partition('Model()' + chr(10))[2]}", file=sys.stderr)
        raise


def check(seed):
    with tempfile.TemporaryDirectory() as folder:
        tempfile.tempdir = folder
        os.mkdir(code := f"{folder}/code")
        ours, theirs = FORK.Pipe()
        processes = [FORK.Process(target=serve_node, args=[theirs]), FORK.Process(target=run_program, args=[seed, code, ours])]
        for process in processes:
            process.start()
        theirs.close()
        processes[1].join()
        ours.send(None)
        processes[0].join()
        tempfile.tempdir = None
    return processes[1].exitcode == 0


if __name__ == "__main__":
    failed = [seed for seed in range(int(sys.argv[1]), int(sys.argv[2])) if not check(seed)]
    sys.exit(f"these seeds fail: {failed}" if failed else 0)
