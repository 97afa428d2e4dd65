"""The server of `tidegate.up()` lasts as long as its program, in a script or a notebook."""

import concurrent.futures
import os
import subprocess
import sys
import threading

import pytest
from conftest import is_dead, until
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


@pytest.mark.parametrize("end", ["kill", "exception"])
def test_exiting_the_program_removes_its_server_runs_and_data_directory(end):
    pipes = dict.fromkeys(["stdin", "stdout", "stderr"], subprocess.PIPE)
    with subprocess.Popen([sys.executable, "-c", PROGRAM, end], text=True, **pipes) as program:
        data, server, run = program.stdout.readline().split()
        assert program.wait() != 0
        until(lambda: is_dead(server) and is_dead(run) and not os.path.exists(data))
        assert end == "kill" or "stops with 1 unfinished run; all its runs are deleted" in program.communicate()[1]


def test_a_named_data_directory_persists_is_not_uploaded_and_saves_no_context(folder, home, caplog):
    (folder / "train.py").touch()
    started = []
    # The server must outlive the thread that has started it.
    thread = threading.Thread(target=lambda: started.append(tidegate.up("data")))
    thread.start()
    thread.join()
    with started[0] as first:
        first.submit("find . -type f; python -c 'import sys; print(sys.prefix)'", name="kept").wait()
        with pytest.raises(tidegate.UsageError, match="(?s)has not started.*in use"):
            tidegate.up("data")
    with pytest.raises(tidegate.Unreachable, match="was stopped"):
        first.status()
    with tidegate.up("data"):
        assert tidegate.Client().run("kept").logs() == f"./train.py\n{sys.prefix}\n"
    assert not (home / ".config/tidegate").exists() and "unfinished" not in caplog.text


def test_a_second_server_warns_and_its_clients_fail_once_it_stops(client, caplog):
    with tidegate.up():
        assert "has a server already" in caplog.text
        other = tidegate.Client()
        executor = tidegate.Executor(hold=True)
        futures = [executor.submit(abs, 1), tidegate.function(abs, hold=True).spawn(1)]
    executor.shutdown()
    assert not concurrent.futures.wait(futures).not_done
    for call in [other.status, *(future.result for future in futures)]:
        with pytest.raises(tidegate.Unreachable, match="was stopped"):
            call()
    assert "may still run" not in caplog.text


def test_errors_for_invalid_options_name_the_keyword_argument(folder):
    with pytest.raises(tidegate.UsageError, match="`data` is the current directory"):
        tidegate.up(".")
    (folder / "tls.toml").write_text("http.tls = true")
    with pytest.raises(tidegate.UsageError, match="remove HTTPS from `config`"):
        tidegate.up(config="tls.toml")
    with pytest.raises(TypeError, match="path of a TOML file"):
        tidegate.up(config={"logs": {}})
    with pytest.raises(tidegate.UsageError, match=r"(?s)'0' for `controllers`(?!.*--help)"):
        tidegate.up(controllers=0)


def test_a_notebook_shows_progress_bars_and_tables_and_survives_an_interrupt():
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
