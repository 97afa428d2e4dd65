"""Tables and progress bars, for terminals and notebooks. The text of users stays text in both."""

import html
import shutil
import sys
import time
from collections.abc import Iterable, Mapping, Sequence
from typing import Any, TypeVar

from typing_extensions import Self

Row = TypeVar("Row", bound=Mapping[str, Any])

#: A table shows this many of its rows.
SHOWN_ROWS = 50
#: Work that ends within this many seconds gets no bar.
BAR_AFTER = 0.5


def _format_value(value: object) -> str:
    if isinstance(value, Mapping):
        value = [f"{count} {key}" for key, count in value.items() if count]
    if isinstance(value, list):
        value = ", ".join(map(str, value))
    text = "-" if value is None or value == "" else str(value)
    return "".join(char if char.isprintable() else ascii(char)[1:-1] for char in text)


class Table(list[Row]):
    """A list of dictionaries that shows its main columns. `pandas.DataFrame(table)` has all of them."""

    def __init__(self, rows: Iterable[Row] = (), columns: Sequence[str] = ()) -> None:
        super().__init__(rows)
        self._columns = columns
        #: Whether the server has more rows than `limit` allowed.
        self.has_more = False

    def _format_cells(self) -> list[list[str]]:
        columns = self._columns or list(dict.fromkeys(key for row in self[:SHOWN_ROWS] for key in row))
        return [
            [_format_value(key) for key in columns],
            *([_format_value(row.get(key)) for key in columns] for row in self[:SHOWN_ROWS]),
        ]

    def _format_notes(self) -> list[str]:
        hidden = [f"and {len(self) - SHOWN_ROWS} more rows"] if len(self) > SHOWN_ROWS else []
        return hidden + (["the server has more: raise `limit`"] if self.has_more else [])

    def __repr__(self) -> str:
        cells = self._format_cells()
        widths = [max(map(len, column)) for column in zip(*cells, strict=True)]
        lines = ["  ".join(map(str.ljust, row, widths)).rstrip() for row in cells]
        return "\n".join(lines + self._format_notes())

    def _repr_html_(self) -> str:
        head, *rows = ([html.escape(cell) for cell in row] for row in self._format_cells())
        body = "".join(f"<tr><td>{'</td><td>'.join(row)}</td></tr>" for row in rows)
        notes = "".join(f"<p>{note}</p>" for note in self._format_notes())
        return f"<table><thead><tr><th>{'</th><th>'.join(head)}</th></tr></thead><tbody>{body}</tbody></table>{notes}"


class ProgressBar:
    """A line that says how far some work is. Unless `shown` says otherwise, only terminals and notebooks get it."""

    def __init__(self, shown: bool | None = None) -> None:
        shell = sys.modules["IPython"].get_ipython() if "IPython" in sys.modules else None
        self._in_notebook = hasattr(shell, "kernel")
        self.is_shown = (self._in_notebook or bool(sys.stderr and sys.stderr.isatty())) if shown is None else shown
        self._from = time.monotonic() + (0 if shown else BAR_AFTER)
        self._last: tuple[str, float | None] | None = None
        self._output: Any = None

    def show(self, text: str, done: float | None = None) -> None:
        """`done` is a fraction from 0 to 1, or `None` if it is not known."""
        if not self.is_shown or time.monotonic() < self._from or self._last == (text, done):
            return
        self._last = (text, done)
        text = _format_value(text)
        if self._in_notebook:
            value = "" if done is None else f' value="{done:.3f}"'
            self._display({"text/html": f"<progress{value}></progress> {html.escape(text)}", "text/plain": text})
        else:
            bar = "" if done is None else f"{'█' * round(20 * done):░<20} {done:4.0%} "
            print(f"\r\x1b[2K{(bar + text)[: shutil.get_terminal_size().columns - 1]}", end="", file=sys.stderr, flush=True)

    def _display(self, content: dict[str, str]) -> None:
        if self._output is None:
            self._output = sys.modules["IPython.display"].display(content, raw=True, display_id=True)
        else:
            self._output.update(content, raw=True)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        if self._output is not None:
            self._display({"text/html": "", "text/plain": ""})
        elif self._last is not None:
            print("\r\x1b[2K", end="", file=sys.stderr, flush=True)
