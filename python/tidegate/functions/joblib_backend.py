"""The backend `tidegate` of joblib, and so of scikit-learn. It uses only public names of joblib."""

import importlib.util
import os
import sys
import weakref
from collections.abc import Callable
from typing import Any

#: Seconds for which interpreters wait for the next `Parallel`: joblib does not tell a backend that its `with` has ended.
IDLE_SECONDS = 10


def _register(joblib: Any) -> None:
    from concurrent.futures import Future

    from .inside import Here, reusable

    made = weakref.WeakSet[Any]()

    class TidegateBackend(joblib.parallel.ParallelBackendBase):  # type: ignore[misc]
        default_n_jobs = -1
        supports_retrieve_callback = True

        def __init__(self, nesting_level: int | None = None, **options: Any) -> None:
            super().__init__(nesting_level=nesting_level)
            if not Here.is_node:
                from .executor import check_executor_options

                check_executor_options(options)
            self._options = {"idle_timeout": IDLE_SECONDS, **reusable(options)}
            self._executors = dict[int, Any]()

        def _executor(self, n_jobs: int) -> Any:
            from .executor import Executor

            if n_jobs not in self._executors:
                # Those of an earlier `with` would keep the pool full until they have been idle for long enough.
                for earlier in list(made):
                    if earlier._pid == os.getpid():
                        earlier._give_way()
                self._executors[n_jobs] = Executor(**{"max_workers": n_jobs if n_jobs > 0 else None, **self._options})
                made.add(self._executors[n_jobs])
            return self._executors[n_jobs]

        def effective_n_jobs(self, n_jobs: int | None) -> int:
            if n_jobs == 0:
                raise ValueError("n_jobs == 0 in Parallel has no meaning")
            if Here.is_node:
                return 1
            # With 1, joblib would execute the calls here, which only `n_jobs=1` asks for.
            return n_jobs if n_jobs and n_jobs > 0 else max(self._executor(-1)._start(), 2)

        def configure(self, n_jobs: int | None = 1, parallel: Any = None, **_: Any) -> int:
            self.parallel = parallel
            count = self.effective_n_jobs(n_jobs)
            self._current = self._executor(max(n_jobs or -1, -1)) if count > 1 else None
            return count

        def submit(self, func: Callable[[], Any], callback: Any = None) -> Any:
            try:
                future = self._current.submit(func)  # type: ignore[union-attr]
            except Exception as error:
                # joblib submits in callbacks too, where nobody would see the exception.
                future = Future()
                future.set_exception(error)
            if callback:
                future.add_done_callback(callback)
            return future

        # Its name before joblib 1.5.
        apply_async = submit

        def retrieve_result_callback(self, out: Any) -> Any:
            return out.result()

        def abort_everything(self, ensure_ready: bool = True) -> None:
            if self._current:
                self._current.terminate_workers()

    joblib.register_parallel_backend("tidegate", TidegateBackend)


class _AfterImport:
    """Registers the backend when joblib is imported. To import it with this package would slow down every program."""

    def find_spec(self, name: str, *_: object) -> Any:
        if name != "joblib" or self not in sys.meta_path:
            return None
        sys.meta_path.remove(self)
        try:
            spec: Any = importlib.util.find_spec(name)
        finally:
            # A search is not always followed by an import.
            sys.meta_path.insert(0, self)
        if spec and spec.loader:
            execute = spec.loader.exec_module

            def execute_and_register(module: Any) -> None:
                execute(module)
                if module.__name__ == name:
                    _register(module)

            spec.loader.exec_module = execute_and_register
        return spec


def offer_to_joblib() -> None:
    if "joblib" in sys.modules:
        _register(sys.modules["joblib"])
    elif not any(isinstance(finder, _AfterImport) for finder in sys.meta_path):
        sys.meta_path.insert(0, _AfterImport())
