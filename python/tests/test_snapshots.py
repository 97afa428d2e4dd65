"""A call gets the caller's code as it is, or a warning says what it does not get."""

import os
import subprocess
import sys
from pathlib import Path

import yaml


def run_script(folder, files, variables=None):
    for name, text in files.items():
        (folder / name).parent.mkdir(parents=True, exist_ok=True)
        (folder / name).write_text(text)
    ended = subprocess.run(
        [sys.executable, "main.py"], env=os.environ | (variables or {}), capture_output=True, text=True, check=False
    )
    assert ended.returncode == 0, ended.stderr
    return ended.stdout, ended.stderr


def test_a_remote_call_of_a_random_program_gives_the_local_result_or_warns():
    seeds = os.environ.get("PROGRAM_SEEDS", "10")
    subprocess.run([sys.executable, Path(__file__).with_name("random_programs.py"), "0", seeds], check=True)


def test_a_changed_module_variable_reaches_executors_calls_children_and_steps(client, bare_python, folder):
    script = f"""
import functools, os, tidegate, config
options = dict(python={bare_python!r}, pool="functions")
config.RATE = 0.5
@functools.cache
def load(): return os.urandom(8)
def read(): return config.RATE
inner = tidegate.function(read, **options)
with tidegate.Executor(1, **options) as executor:
    print(len({{executor.submit(lambda: load()).result() for _ in range(2)}}), executor.submit(read).result())
    config.RATE = 0.1
    print(executor.submit(read).result())
    # As `%autoreload` does it, the function is replaced in place.
    open("config.py", "a").write("def loss(): return 'new'")
    os.utime("config.py", (1, 1))
    config.loss.__code__ = (lambda: "new").__code__
    print(executor.submit(config.loss).result())
config.RATE = 0.7
step = tidegate.Client().submit(tidegate.pipeline(lambda: inner())(), progress=False)
print(tidegate.function(lambda: inner.remote(), **options).remote(), step.result())
"""
    files = {"main.py": script, "config.py": "RATE = 0.1\ndef loss(): return 'old'\n"}
    printed, warnings = run_script(folder, files, client.variables())
    assert printed == "1 0.5\n0.1\nnew\n0.7 0.7\n"
    assert "calls get `config.RATE`" in warnings and "config.py has changed" not in warnings


def test_module_variables_and_lazily_imported_data_affect_step_reuse(folder):
    script = """
import os, tidegate, config, unused
config.TAGS = {"a", "b", os.environ["TAG"]}
unused.N = os.getpid()
@tidegate.function
def work():
    import judge
    return config.TAGS
tidegate.pipeline(lambda: work())().write("p.yml")
"""
    files = {"main.py": script, "config.py": "TAGS = None", "unused.py": "N = 0", "judge/__init__.py": "", ".amlignore": "*.bin"}

    def write_step(tag, prompt, ignored):
        _, warnings = run_script(folder, files | {"judge/prompts/a.txt": prompt, "judge/big.bin": ignored}, {"TAG": tag})
        assert "the ignore rules leave judge/big.bin out" in warnings
        return yaml.safe_load((folder / "p.yml").read_text())["jobs"]["work"]["inputs"]

    first, same, other = write_step("c", "1", "1"), write_step("c", "1", "2"), write_step("d", "2", "1")
    assert first == same
    assert {name for name in first if first[name] != other[name]} == {"settings", "module_judge"}


def test_a_package_that_imports_tidegate_sends_literals_but_no_computed_values(folder):
    files = {
        "app/__init__.py": "import os, tidegate\nfrom . import config\nconfig.TOKEN = os.environ['KEY']\nKEY = os.environ['KEY']",
        "app/config.py": "import os\nRATE = 0.1\nTOKEN = None\nDEVICE = os.name",
        "main.py": "import app\napp.config.RATE = 0.5\napp.config.DEVICE = 'cpu'\nfrom tidegate.functions import modules\n"
        "print(b'hunter2' in modules.snapshot(['app']).settings.data)",
    }
    printed, warnings = run_script(folder, files, {"KEY": "hunter2"})
    assert printed == "False\n"
    assert "calls get `app.config.RATE`" in warnings and "the script may change `app.config.DEVICE`" in warnings


def test_a_module_variable_can_be_a_numpy_scalar(client, bare_python, folder):
    script = """
import sys, tidegate, config, numpy
def read(): return repr((config.RATE, config.OPTIONS))
with tidegate.Executor(1, python=sys.executable, pool="functions") as executor:
    for value in [*numpy.linspace(0.2, 0.4, 2), numpy.float32(0.1), numpy.arange(3)[2], numpy.True_, numpy.str_("a"), 0.1]:
        config.RATE = value
        config.OPTIONS["steps"] = [value]
        assert executor.submit(read).result() == read(), read()
"""
    _, warnings = run_script(folder, {"main.py": script, "config.py": "RATE = 0.1\nOPTIONS = {}\n"}, client.variables())
    assert "calls do not get it" not in warnings
