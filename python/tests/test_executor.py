"""`tidegate.Executor`, on interpreters that have no packages. Functions stand inside the tests, so that they travel by value."""

import asyncio
import concurrent.futures
import contextlib
import os
import pickle
import random
import select
import signal
import socket
import subprocess
import sys
import threading
import time

import numpy
import pytest
from conftest import is_dead, until

import tidegate
from tidegate.functions import interpreter, jobs, modules, pickling, websocket, wire

pytestmark = pytest.mark.usefixtures("bare_python")


@pytest.fixture(scope="module")
def executor(client, bare_python):
    with tidegate.Executor(1, python=bare_python, pool="functions") as shared:
        yield shared


def waiter(path):
    """A function that prints its process, and goes on until the file exists."""

    def wait(*_):
        print(os.getpid())
        while not os.path.exists(path):
            time.sleep(0.01)
        return os.getpid()

    return wait


def test_submit_returns_standard_futures_and_executes_every_call(executor):
    futures = [executor.submit(os.urandom, 8) for _ in range(50)]
    assert len({future.result() for future in concurrent.futures.as_completed(futures)}) == 50
    assert sum(executor.map(abs, range(5000))) == sum(range(5000))
    assert list(executor.map(pow, [2, 3, 4], [2, 2, 2], buffersize=1)) == [4, 9, 16]
    assert executor.submit(lambda: os.environ["OMP_NUM_THREADS"]).result() == "1"


def test_a_future_as_an_argument_becomes_its_result(executor, folder):
    assert executor.submit(sum, [executor.submit(abs, -1), executor.submit(abs, -2)]).result() == 3
    last = first = concurrent.futures.Future()
    for _ in range(2000):
        last = executor.submit(abs, last)
    first.set_exception(KeyError("first"))
    assert isinstance(last.exception(), KeyError)


def test_exceptions_come_back_with_their_tracebacks(executor):
    class Own(Exception):
        def __init__(self, code, text):
            super().__init__(f"{code}: {text}")
            self.code = code

    def fail(is_picklable):
        raise Own(7, "seven") if is_picklable else ValueError(threading.Lock())

    error = executor.submit(fail, True).exception()
    assert (type(error), str(error), error.code) == (Own, "7: seven", 7)
    assert "raise Own(7" in str(error.__cause__)
    with pytest.raises(tidegate.RemoteError, match="ValueError: <unlocked"):
        executor.submit(fail, False).result()
    with pytest.raises(tidegate.RemoteError, match="SystemExit: 3"):
        executor.submit(sys.exit, 3).result()
    one, error, half = executor.map(lambda x: 1 / x, [1, 0, 2], return_exceptions=True)
    assert (one, type(error), half) == (1, ZeroDivisionError, 0.5)


def test_pickling_errors_name_the_offending_object(executor, monkeypatch):
    lock = threading.Lock()
    table = bytes(3 << 20)
    with pytest.raises(pickle.PicklingError, match="argument 2 of max cannot be sent.*inside the function"):
        executor.submit(max, 1, lock)
    with pytest.raises(pickle.PicklingError, match="argument 1 of print"):
        tidegate.Executor(initializer=print, initargs=[lock])
    with pytest.raises(pickle.PicklingError, match="the variable `lock`"):
        executor.submit(lambda: lock)
    with pytest.raises(pickle.PicklingError, match="the result of .* return plain values"):
        executor.submit(lambda: threading.Lock()).result()
    monkeypatch.setattr(pickling, "FUNCTION_LIMIT", 1 << 20)
    with pytest.raises(pickle.PicklingError, match="the variable `table` has 3 MiB; pass it as an argument"):
        executor.submit(lambda: len(table))
    assert executor.submit(len, table).result() == 3 << 20


def test_the_error_for_a_missing_module_suggests_a_fix(executor, bare_python):
    with pytest.raises(ModuleNotFoundError, match=f"'numpy' on the node, whose Python is {bare_python}; .*environment="):
        executor.submit(len, numpy.zeros(3)).result()


def test_the_error_for_a_missing_file_suggests_a_fix(executor):
    with pytest.raises(FileNotFoundError, match="on the node .*code=.*'data.csv'"):
        executor.submit(open, "data.csv").result()


def test_a_memmap_argument_is_a_read_only_copy(client, caplog):
    array = numpy.memmap("shared.dat", "f8", "w+", shape=20_000)
    with tidegate.Executor(1, pool="functions") as executor:
        assert executor.submit(len, array).result() == 20_000
        with pytest.raises(ValueError, match="read-only"):
            executor.submit(numpy.memmap.__setitem__, array, 0, 1).result()
    assert caplog.text.count("copy of the memmap") == 1


def test_calls_get_different_random_numbers(client):
    draws = [random.random, random.gauss, numpy.random.rand]
    with tidegate.Executor(1, pool="functions") as executor:
        drawn = executor.map(lambda _: [draws[0](), draws[1](0, 1), draws[2]()], range(5))
        assert len({number for numbers in drawn for number in numbers}) == 15
        assert executor.submit(random.Random.random, random.Random(1)).result() == random.Random(1).random()


@pytest.mark.parametrize("create", [random.Random, numpy.random.default_rng, numpy.random.RandomState])
def test_a_generator_of_the_function_gives_each_call_its_own_repeatable_numbers(client, create):
    def draw(executor):
        seeded = create(1)
        return list(executor.map(lambda _: seeded.random(), range(4)))

    with tidegate.Executor(1, pool="functions") as executor:
        drawn = draw(executor)
        assert drawn[0] == create(1).random()
        assert len(set(drawn)) == 4
        assert draw(executor) == drawn


def test_prefetched_calls_can_be_cancelled(client, folder):
    with tidegate.Executor(1, pool="functions") as executor:
        executor.submit(abs, 1).result()
        with executor._lock:
            executor._interpreters[0]._capacity = 64
            first, *behind = [executor.submit(waiter(folder / "go")) for _ in range(5)]
        until(first.stdout)
        executor.shutdown(wait=False, cancel_futures=True)
        assert not concurrent.futures.wait(behind).not_done and all(future.cancelled() for future in behind)
        (folder / "go").touch()
    assert first.result()


def test_a_coroutine_is_awaited(executor):
    assert executor.submit(asyncio.sleep, 0, "awaited").result() == "awaited"


def test_subprocesses_of_a_call_can_use_the_functions_of_the_script(executor):
    source = """
import concurrent.futures, multiprocessing, threading
def prepare(): global factor; factor = 3
def scale(x): return factor * x
def work(method, other):
    with concurrent.futures.ProcessPoolExecutor(1, multiprocessing.get_context(method), prepare) as pool:
        return [pool.submit(scale, 1).result(), pool.submit(other, 2).result()]
def locked():
    global factor; factor = threading.Lock()
    with multiprocessing.get_context("spawn").Pool(1) as pool:
        return pool.map(scale, [1])
"""
    script = {"__name__": "__main__"}
    exec(source, script)  # noqa: S102
    for method in ("fork", "spawn", "forkserver"):
        assert executor.submit(script["work"], method, script["scale"]).result() == [3, 6]
    future = executor.submit(script["locked"])
    assert isinstance(future.exception(), pickle.PicklingError) and "start them by `fork`" in future.stderr()


def test_an_initializer_runs_once_and_its_variables_persist(client, bare_python, folder):
    source = """
import os, threading
model, seen, count, other = None, [], 0, 0
class State: lock = None
def prepare(name, needed):
    global model, count
    os.stat(needed)
    model, count, State.lock = name, 10, threading.Lock()
    seen.append("prepared")
def use():
    global count, other
    count, other = count + 1, other + 1
    return model, seen, count, other, State.lock.locked()
"""
    script = {"__name__": "__main__"}
    exec(source, script)  # noqa: S102
    options = {"initializer": script["prepare"], "initargs": ["large", folder / "there"]}
    with tidegate.Executor(1, python=bare_python, pool="functions", **options) as executor:
        assert "in prepare" in str(executor.submit(script["use"]).exception().__cause__)
        (folder / "there").touch()
        assert [executor.submit(script["use"]).result() for _ in range(2)] == [
            ("large", ["prepared"], n, 1, False) for n in (11, 12)
        ]


def test_an_idle_executor_releases_its_node_to_a_waiting_executor(client, monkeypatch):
    monkeypatch.setattr("tidegate.functions.executor.GIVE_WAY_SECONDS", 0)
    monkeypatch.setattr("tidegate.functions.executor.IDLE_SECONDS", 1e6)
    client.put_pool("narrow", size="Standard_D2s_v3", max_instances=1)
    with tidegate.Executor(pool="narrow", cpus=2) as first, tidegate.Executor(pool="narrow") as second:
        assert [each.submit(abs, -1).result() for each in (first, second)] == [1, 1]


def test_a_python_version_mismatch_is_refused_and_names_both_versions(client, folder):
    old = folder / "old"
    old.write_text("#!/bin/sh\necho 3.6\n")
    old.chmod(0o755)
    with tidegate.Executor(2, python=old, pool="functions") as executor:
        for future in [executor.submit(abs, 1) for _ in range(5)]:
            with pytest.raises(
                tidegate.CallFailed, match=rf"by Python 3\.{sys.version_info[1]}, .*old is 3\.6; name one in python="
            ):
                future.result()


def test_a_resource_request_that_fits_no_node_is_refused_immediately(client):
    with pytest.raises(tidegate.Refused, match="GPU"):
        tidegate.Executor(pool="functions", gpus=8)
    with pytest.raises(TypeError, match="no option 'gpu'"):
        tidegate.Executor(gpu=1)
    with pytest.raises(TypeError, match="not an `AsyncClient`"):
        tidegate.Executor(client=tidegate.AsyncClient())
    with pytest.raises(TypeError, match="not a list"):
        tidegate.Executor(environment=["six"])


def test_a_large_result_is_returned_with_advice_to_use_shared_storage(executor, caplog, monkeypatch):
    # The whole size is too slow for every run of the tests: set the variable to 2000000000.
    size = int(os.environ.get("LARGE_RESULT_BYTES", "20000000"))
    monkeypatch.setattr("tidegate.functions.outcomes.LARGE_RESULT", min(size // 2, 1 << 30))
    result = executor.submit(lambda: b"0123456789" * (size // 10)).result()
    assert len(result) == size and result.count(b"0123456789") == size // 10
    assert "write such data to shared storage" in caplog.text


def test_large_arguments_are_sent_once_and_each_call_gets_a_fresh_copy(client, monkeypatch):
    sent = []
    send = wire.Stream.send

    def recording_send(self, kind, *rest):
        sent.append(kind)
        return send(self, kind, *rest)

    monkeypatch.setattr(wire.Stream, "send", recording_send)

    def spoil(array, words, number):
        array += 1
        return int(array.sum()) + len(words) + number

    array = numpy.zeros(100_000, dtype=int)
    words = ["word"] * 10_000
    with tidegate.Executor(1, pool="functions") as executor:
        executor.submit(spoil, array[:1], [], 0).result()
        sent.clear()
        futures = [executor.submit(spoil, array, words, number) for number in range(5)]
        assert [future.result() for future in futures] == [110_000 + number for number in range(5)]
        assert sent.count(wire.PART) == 2, "the array and the words"
        monkeypatch.setattr(interpreter, "KEPT_PARTS", 0)
        for value in (1, 0):
            array[:] = value
            assert executor.submit(spoil, array, words, 0).result() == 110_000 + 100_000 * value
        assert sent.count(wire.DROP) == 2


def test_local_modules_are_uploaded_and_updated_after_a_reload(client, bare_python, folder):
    (folder / "shapes").mkdir()
    (folder / "shapes/__init__.py").write_text("def area(): import late; return late.SIDE ** 2")
    (folder / "late.py").write_text("SIDE = 3")
    script = f"""
import importlib, pathlib, shapes, tidegate
with tidegate.Executor(1, python={bare_python!r}, pool="functions") as executor:
    first = executor.submit(shapes.area)
    pathlib.Path("shapes/__init__.py").write_text("def area(): return 'edited'")
    print(first.result(), executor.submit(importlib.reload(shapes).area).result())
"""
    assert subprocess.check_output([sys.executable, "-c", script], env=os.environ | client.variables(), text=True) == "9 edited\n"


def test_the_error_for_oversized_modules_names_the_largest_file(folder, monkeypatch):
    for name in ("heavy/__init__.py", "heavy/weights.bin", "heavy/.git/pack", "heavy/env/pyvenv.cfg"):
        (folder / name).parent.mkdir(exist_ok=True)
        (folder / name).write_bytes(b"#" * (2 << 20 if name.endswith("bin") else 10))
    monkeypatch.syspath_prepend(folder)
    __import__("heavy")
    assert sorted(name for name in modules._collect_sources() if "heavy" in name) == ["heavy/__init__.py", "heavy/weights.bin"]
    monkeypatch.setattr(modules, "LIMIT", 1 << 20)
    with pytest.raises(tidegate.UsageError, match=r"largest files are \S+weights.bin \(2 MiB\)"):
        modules.snapshot()
    del sys.modules["heavy"]


def test_output_is_streamed_and_a_call_survives_a_lost_connection(executor, folder, capsys, monkeypatch):
    sockets = set()
    read = websocket.Command.read

    def recording_read(self):
        sockets.add(self.socket)
        return read(self)

    monkeypatch.setattr(websocket.Command, "read", recording_read)
    future = executor.submit(waiter(folder / "go"))
    until(lambda: future.stdout().endswith("\n"))
    until(lambda: sockets)
    sockets.pop().shutdown(socket.SHUT_RDWR)
    (folder / "go").touch()
    assert f"{future.result()}\n" == future.stdout() == capsys.readouterr().out, "it ran once"
    child = executor.submit(os.system, "echo of a child >&2")
    assert (child.result(), child.stderr()) == (0, "of a child\n")


def test_a_stream_resumes_after_a_disconnect_at_any_byte():
    messages = [(wire.CALL, 1, b"short"), (wire.PART, 0, os.urandom(2 * wire.CHUNK_SIZE)), (wire.BYE, 0, b"")]
    for cut in (0, 3, 13, 20, wire.CHUNK_SIZE + 40, 2 * wire.CHUNK_SIZE + 50):
        sender = wire.Stream()
        receiver = wire.Stream()
        for message in messages:
            sender.send(*message)
        data = sender.unsent(cut + 9)
        sender.advance(len(data))
        arrived = receiver.receive(data[:cut])
        sender.resume(receiver.received)
        arrived += receiver.receive(sender.unsent(1 << 20))
        assert [(kind, number, wire.whole(body)) for kind, number, body in arrived] == messages


def test_an_interpreter_rejects_connections_without_its_key(client, executor):
    pid = executor.submit(os.getpid).result()
    command = websocket.Command(client, executor.runs[0].name, ["sh", "-c", jobs.start_command("attach", wire.HELLO.size)])
    command.write(bytes(wire.HELLO.size))
    with command.socket, pytest.raises(ConnectionError, match="only from the executor that has started it"):
        while True:
            command.flush()
            select.select([command.socket], [], [])
            assert not command.read()
    assert executor.submit(os.getpid).result() == pid
    with pytest.raises(ConnectionError, match="has answered 404 to a WebSocket: .*absent"):
        websocket.Command(client, "absent", ["true"])


def test_a_crash_fails_only_its_call_and_names_the_cause(executor):
    def crash(number):
        if number == 150:
            print("last words", file=sys.stderr)
            os.kill(os.getpid(), signal.SIGSEGV)
        return number

    executor.submit(os.write, 2, b"of an earlier call\n").result()
    results = list(executor.map(crash, range(300), return_exceptions=True))
    error = results.pop(150)
    assert results == [number for number in range(300) if number != 150]
    assert isinstance(error, tidegate.CallFailed) and "SIGSEGV" in str(error) and "last words" in str(error)
    assert "earlier" not in str(error)


def test_calls_queued_behind_a_long_call_move_to_another_interpreter(client, folder):
    with tidegate.Executor(2, pool="functions", idle_timeout=60) as executor:
        list(executor.map(abs, range(2000)))
        futures = [executor.submit(waiter(folder / "go")) for _ in range(2)]
        until(lambda: all(future.stdout() for future in futures))
        (folder / "go").touch()
    assert [run.status()["state"] for run in executor.runs] == ["Completed"] * 2


def test_calls_do_not_hang_when_no_thread_can_be_started(client, monkeypatch):
    def refuse(_):
        raise RuntimeError("can't create new thread at interpreter shutdown")

    with tidegate.Executor(2, pool="functions") as executor:
        executor.submit(abs, 1).result()
        monkeypatch.setattr(interpreter.Interpreter, "start", refuse)
        assert sum(executor.map(abs, range(10))) == 45
        executor.terminate_workers()
        assert "new thread" in str(executor.submit(abs, 1).exception())


def test_an_idle_interpreter_ends_and_a_later_call_gets_a_new_one(client):
    with tidegate.Executor(1, pool="functions", idle_timeout=0) as executor:
        first = executor.submit(os.getpid)
        first.result()
        client.run(first.run).wait()
        assert executor.submit(os.getpid).result() != first.result()


def test_max_tasks_per_child_replaces_the_interpreter_and_no_token_is_logged(client, caplog):
    caplog.set_level("INFO", "tidegate")
    caplog.set_level("DEBUG")
    with tidegate.Executor(1, pool="functions", max_tasks_per_child=20) as executor:
        runs = list(executor.map(os.getenv, ["TIDEGATE_RUN"] * 30))
    assert [runs.count(run) for run in dict.fromkeys(runs)] == [20, 10]
    assert client.variables()["TIDEGATE_TOKEN"] not in caplog.text and "HTTP Request" not in caplog.text


def test_a_nested_executor_without_resources_runs_in_the_calling_process(executor):
    def outer():
        with tidegate.Executor() as inner:
            return inner.submit(os.getpid).result() == os.getpid(), sum(inner.map(abs, [-1, -2]))

    assert executor.submit(outer).result() == (True, 3)


def test_ctrl_c_interrupts_the_wait_and_the_next_call_works(executor, folder):
    future = executor.submit(waiter(folder / "never"))
    behind = executor.submit(abs, executor.submit(abs, 1))
    until(future.stdout)
    main = threading.get_ident()

    def interrupt():
        until(lambda: sys._current_frames()[main].f_back.f_code.co_name == "exception")
        signal.pthread_kill(main, signal.SIGINT)

    threading.Thread(target=interrupt).start()
    with pytest.raises(KeyboardInterrupt, match=r"goes on: .*terminate_workers\(\)"):
        future.result()
    executor.terminate_workers()
    assert is_dead(future.stdout())
    assert "cancelled" in str(future.exception()) and behind.done()
    assert executor.submit(abs, -1).result() == 1


@pytest.mark.filterwarnings("ignore:.*fork")
def test_an_inherited_executor_fails_after_fork_and_a_new_one_works(executor, folder):
    future = executor.submit(waiter(folder / "go"))
    if not (child := os.fork()):
        with contextlib.suppress(BaseException):
            with pytest.raises(tidegate.UsageError, match="make another one after the fork"):
                executor.submit(abs, 1)
            with pytest.raises(tidegate.UsageError, match="wait for it before the fork"):
                future.result()
            with tidegate.Executor(1, pool="functions") as own:
                code = own.submit(abs, -42).result()
            os._exit(code)
        os._exit(1)
    assert os.waitstatus_to_exitcode(os.waitpid(child, 0)[1]) == 42
    (folder / "go").touch()
    assert future.result()
