"""The server of `tidegate.up()` lasts as long as its program, in a script or a notebook."""

import os
import subprocess
import sys
import threading
from pathlib import Path

import pytest
from conftest import until
from jupyter_client.manager import run_kernel

import tidegate

PROGRAM = """
import os, sys, tidegate
client = tidegate.up()
process = next(client.submit("echo $$; exec sleep 600").follow())
if os.fork() == 0:
    sys.stdin.read()  # A forked child that outlives the program must not keep the server.
    sys.exit()
print(client.data, (client.data / "lock").read_text().strip(), process.strip(), flush=True)
os.kill(os.getpid(), 9) if sys.argv[1] == "kill" else 1 / 0
"""


def has_ended(process):
    try:
        return Path(f"/proc/{process}/stat").read_text().rpartition(") ")[2].startswith("Z")
    except (FileNotFoundError, ProcessLookupError):
        return True


@pytest.mark.parametrize("end", ["kill", "exception"])
def test_the_server_its_runs_and_its_folder_end_with_the_program(end):
    with subprocess.Popen(
        [sys.executable, "-c", PROGRAM, end], stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True
    ) as program:
        data, server, run = program.stdout.readline().split()
        assert program.wait() != 0
        until(lambda: has_ended(server) and has_ended(run) and not os.path.exists(data))


def test_a_named_folder_keeps_the_runs_and_no_context_is_saved(tmp_path, home):
    started = []
    # The server must outlive the thread that has started it.
    thread = threading.Thread(target=lambda: started.append(tidegate.up(tmp_path / "data")))
    thread.start()
    thread.join()
    with started[0] as first:
        first.submit("python -c 'import sys; print(sys.prefix)'", name="kept").wait()
        with pytest.raises(tidegate.UsageError, match="(?s)has not started.*in use"):
            tidegate.up(tmp_path / "data")
    with pytest.raises(tidegate.Unreachable, match="was stopped"):
        first.status()
    with tidegate.up(tmp_path / "data"):
        assert tidegate.Client().run("kept").logs() == sys.prefix + "\n"
    assert not (home / ".config/tidegate").exists()


@pytest.mark.parametrize(
    ("work", "said"), [("", ""), (".submit('sleep 600')", "stops with 1 unfinished run; all its runs are deleted")]
)
def test_the_exit_warns_only_of_unfinished_runs(work, said):
    ended = subprocess.run(
        [sys.executable, "-c", f"import tidegate; tidegate.up(){work}"], capture_output=True, text=True, check=True
    )
    assert said in ended.stderr if said else ended.stderr == ""


def test_the_data_folder_with_its_token_is_not_uploaded_as_code(folder):
    (folder / "train.py").touch()
    with tidegate.up("kept") as server:
        assert "".join(server.submit("find . -type f").follow()) == "./train.py\n"
    with pytest.raises(tidegate.UsageError, match="`data` is the current folder"):
        tidegate.up(".")


def test_a_second_server_has_a_warning(client, caplog):
    with tidegate.up():
        assert "has a server already" in caplog.text


def test_wrong_options_are_refused_by_their_keyword():
    with pytest.raises(TypeError, match="path of a TOML file"):
        tidegate.up(config={"logs": {}})
    with pytest.raises(tidegate.UsageError, match=r"(?s)'0' for `controllers`(?!.*--help)"):
        tidegate.up(controllers=0)


def test_a_notebook_shows_bars_and_tables_and_goes_on_after_an_interrupt():
    with run_kernel() as kernel:

        def cell(code):
            shown = []

            def take(message):
                shown.append(message["content"].get("data", {}).get("text/html", ""))
                if "<progress" in shown[-1] and "held" in shown[-1]:
                    kernel.parent.interrupt_kernel()

            return kernel.execute_interactive(code, output_hook=take, allow_stdin=False)["content"], "".join(shown)

        ended, _ = cell("import tidegate; client = tidegate.up(); run = client.submit('true', name='nb', hold=True); run.wait()")
        assert ended["ename"] == "KeyboardInterrupt"
        assert "it goes on" in ended["evalue"] and ".cancel()" in ended["evalue"]
        _, shown = cell("run.release(); run.wait(progress=False); client.runs()")
        assert "<td>nb</td><td>Completed</td>" in shown
