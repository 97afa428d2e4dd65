"""Finds the table in a file: its text, its delimiter, its header, and the lines that are not one row each."""

from __future__ import annotations

import codecs
import csv
import importlib.util
import io
import itertools
import json
import re
import statistics
import zipfile
from pathlib import Path
from typing import Any, Callable, Container, Iterator

from tidegate_columns import TableError, is_gap, whole_numbers

# Of two that fit equally well, the first is taken: a file has semicolons because its numbers have commas.
DELIMITERS = (";", "\t", "|", ",")
# The names of encodings in Azure and on the web, where Python has another one.
ENCODINGS = {
    "utf8bom": "utf-8",
    "ascii": "utf-8",
    "iso88591": "latin-1",
    "windows1252": "windows-1252",
    "windows874": "cp874",
    "xmaccyrillic": "mac-cyrillic",
}
BOMS = {
    codecs.BOM_UTF8: "utf-8-sig",
    codecs.BOM_UTF32_LE: "utf-32",
    codecs.BOM_UTF32_BE: "utf-32",
    codecs.BOM_UTF16_LE: "utf-16",
    codecs.BOM_UTF16_BE: "utf-16",
}
# So many lines decide the layout.
HEAD_LINES = 50
LINE = re.compile(rb"[^\r\n]+(?:\r\n?|\n)?|\r\n?|\n")
FIGURE = re.compile(r"[^\w]*\d[\d\W]*")
# The columns of JSON that pandas takes for times.
TIME_NAME = re.compile(r".*_at|.*_time|timestamp.*|modified|date|datetime", re.IGNORECASE)

Note = Callable[[str], None]


class EncodingError(TableError):
    """The bytes of a table are invalid in its encoding."""


def as_utf8(data: bytes, encoding: str | None) -> bytes:
    """A byte order mark goes before `encoding`, which is UTF-8 by default. Nothing is guessed, and no byte is replaced."""
    if data.startswith((b"PK\x03\x04", b"\xd0\xcf\x11\xe0")):
        raise TableError("it is a workbook or an archive, not text; save it as CSV, or as a file that ends with .xlsx")
    encoding = next((name for bom, name in BOMS.items() if data.startswith(bom)), encoding or "utf-8")
    encoding = ENCODINGS.get(encoding.lower().replace("-", ""), encoding)
    try:
        text = data.decode(encoding)
    except UnicodeDecodeError as error:
        line = data[: error.start].decode(encoding, "ignore").count("\n") + 1
        raise EncodingError(f"line {line} is not {encoding} text") from None
    # UTF-16 without a mark would pass for UTF-8 in which every other character is NUL.
    if "\0" in text[:2]:
        raise EncodingError(f"line 1 is not {encoding} text")
    return text.encode()


class Layout:
    """The delimiter of a text, the offset at which its table starts, and its first rows from there on."""

    def __init__(self, data: bytes, delimiter: str | None, names: Container[str], may_have_title: bool) -> None:
        hint = re.match(rb'"?sep=([\t -~])"?(\r\n?|\n)', data)
        self.start = hint.end() if hint else 0
        lines = [line[0] for line in itertools.islice(LINE.finditer(data, self.start), HEAD_LINES)]
        delimiter = delimiter or (hint[1].decode() if hint else None)
        split = {candidate: _parse_records(lines, candidate) for candidate in (*DELIMITERS, delimiter or ",")}
        if not all(split.values()):
            raise TableError("it is empty")
        rows = {candidate: list(records.values()) for candidate, records in split.items()}
        titles = {candidate: _count_title_rows(found, names) if may_have_title else 0 for candidate, found in rows.items()}

        def fitness(candidate: str) -> tuple[Any, ...]:
            header, *body = rows[candidate][titles[candidate] :]
            is_even = len(header) > 1 and len(header) == statistics.mode(map(len, body or [header]))
            known = sum(name in names or name.strip() in names for name in header)
            return known, is_even, -titles[candidate], len(header), len(header) == 1 and candidate == ","

        likely = max(DELIMITERS, key=fitness)
        self.delimiter = delimiter or likely
        skipped = titles[self.delimiter]
        self.title = rows[self.delimiter][:skipped]
        self.rows = rows[self.delimiter][skipped:]
        if self.delimiter in DELIMITERS and len(self.rows[0]) == 1 and len(rows[likely][titles[likely]]) > 1:
            raise TableError(f"it has {likely!r} between its columns, not {delimiter!r}; change `delimiter` in MLTable")
        above = list(split[self.delimiter])[skipped]
        self.start += sum(map(len, lines[:above]))
        self._data = data
        self._first_line = above + 1 + bool(hint)
        self.quoting: Any = csv.QUOTE_MINIMAL
        if self.delimiter == "\t" and b'"' not in lines[above] and self._has_stray_quote():
            self.quoting = csv.QUOTE_NONE
            self.rows = list(_parse_records(lines[above:], self.delimiter, self.quoting).values())

    def _iterate_lines(self) -> Iterator[bytes]:
        return (line[0] for line in LINE.finditer(self._data, self.start))

    def _has_stray_quote(self) -> bool:
        """Databases write TSV without quoting. Then each line has all fields, also those that a quote seems to enclose."""
        tabs = len(self.rows[0]) - 1
        if not tabs or b'"' not in self._data or any(line.count(b"\t") != tabs for line in self._iterate_lines() if line.strip()):
            return False
        rows = csv.reader((line.decode().replace("\0", "") for line in self._iterate_lines()), delimiter="\t")
        return any("\n" in cell or "\r" in cell for row in rows for cell in row)

    def has_header_like_data(self, names: Container[str]) -> bool:
        """Whether the first row has figures wherever the next ones do, or has a value that comes again below it."""
        header, *body = ([cell.strip() for cell in row] for row in self.rows)
        if not body or any(name in names for name in header):
            return False
        columns = [(name, [row[at] for row in body if at < len(row) and row[at]]) for at, name in enumerate(header)]
        above_figures = [name for name, cells in columns if cells and all(map(FIGURE.fullmatch, cells))]
        if not above_figures:
            return any(name in cells for name, cells in columns)
        # Columns are often numbered, or named after years.
        numbers = [int(name) for name in above_figures if name.isdecimal() and len(name) < 10]
        is_counted = len(numbers) == len(above_figures) > 1 and all(b - a == 1 for a, b in zip(numbers, numbers[1:]))
        return all(map(FIGURE.fullmatch, above_figures)) and not is_counted

    def account_for_lines(self, table: Any, has_header: bool, skips_spaces: bool, note: Note) -> None:
        """Names the lines that have not become one whole row each. Empty lines at the end are no rows."""
        if self.quoting == csv.QUOTE_NONE:
            note("quotes are read as plain characters, because each line has all fields and a quote would join several lines")
        data, start, expected = self._data, self.start, len(table) + has_header
        breaks = data.count(b"\n", start) + data.count(b"\r", start) - data.count(b"\r\n", start)
        has_all_fields = b'"' not in data and data.count(self.delimiter.encode(), start) == expected * (table.shape[1] - 1)
        if breaks + (not data.endswith((b"\n", b"\r"))) == expected and (has_all_fields or not table.iloc[:, -1].hasnans):
            return
        if len(self.delimiter) > 1:
            return _note_count(
                note, "lines that are no rows", max(0, sum(1 for line in self._iterate_lines() if line.strip()) - expected)
            )
        lines = list(self._iterate_lines())
        texts = (line.decode().replace("\0", "") for line in lines)
        reader = csv.reader(texts, delimiter=self.delimiter, quoting=self.quoting, skipinitialspace=skips_spaces)
        empty: list[int] = []
        joined: list[int] = []
        short: list[int] = []
        at = rows = last = 0
        for row in reader:
            numbers = range(self._first_line + at, self._first_line + reader.line_num)
            if len(row) < 2 and not lines[at].strip(b" \t\r\n"):
                empty += numbers
            else:
                rows, last = rows + 1, numbers[0]
                joined += numbers[1:]
                short += numbers[:1] if len(row) < table.shape[1] else []
            at = reader.line_num
        note_lines(note, "empty lines are skipped", [number for number in empty if number < last])
        note_lines(note, "lines that continue a quoted cell are no rows", joined, "; if that quote is a stray one, remove it")
        note_lines(note, "rows with fewer fields than the header get missing values", short)
        _note_count(note, "lines that are no rows", max(0, rows - expected))


def note_lines(note: Note, what: str, numbers: list[int], advice: str = "") -> None:
    if numbers:
        _note_count(note, what, len(numbers), f", the first is line {numbers[0]}{advice}")


def _note_count(note: Note, what: str, count: int, more: str = "") -> None:
    if count:
        note(f"{what}: {count}{more}")


def _parse_records(lines: list[bytes], delimiter: str, quoting: Any = csv.QUOTE_MINIMAL) -> dict[int, list[str]]:
    """The rows that are not blank, by their first line."""
    # A cell may hold a whole document.
    csv.field_size_limit(2**31 - 1)
    reader = csv.reader((line.decode().replace("\0", "") for line in lines), delimiter=delimiter[0], quoting=quoting)
    records = {}
    line = 0
    for row in reader:
        if len(row) > 1 or "".join(row).strip():
            records[line] = row
        line = reader.line_num
    return records


def _count_title_rows(rows: list[list[str]], names: Container[str]) -> int:
    """Counts the half-empty rows above a row of names. Figures below it, or a known name, tell that row from data."""
    filled = [[cell.strip() for cell in row if cell.strip()] for row in rows]
    half = (max(map(len, filled)) + 1) // 2
    at = next((at for at, cells in enumerate(filled) if len(cells) > half), 0)
    if not at or any(cell in names for cell in filled[0]) and not any(cell in names for cell in filled[at]):
        return 0
    has_names = not any(FIGURE.fullmatch(cell) or is_gap(cell) for cell in filled[at])
    has_figures = any(FIGURE.fullmatch(cell) for cells in filled[at + 1 : at + 4] for cell in cells)
    return at if has_names and has_figures or any(cell in names for cell in filled[at]) else 0


def sheet_as_csv(file: Path, note: Note) -> bytes:
    """The first visible sheet of a workbook, with the results of its formulas."""
    if not importlib.util.find_spec("openpyxl"):
        raise TableError("a workbook needs the package openpyxl; add it to the environment, or save the sheet as CSV")
    import openpyxl  # type: ignore[import-untyped,unused-ignore]

    text = io.StringIO()
    with file.open("rb") as stream:
        try:
            book = openpyxl.load_workbook(stream, read_only=True, data_only=True)
        except zipfile.BadZipFile:
            raise TableError("it is damaged, or has a password; save it again without one") from None
        sheets = [sheet for sheet in book.worksheets if sheet.sheet_state == "visible"]
        if len(sheets) > 1:
            note(f"only the first of its {len(sheets)} sheets is read, `{sheets[0].title}`")
        # Some programs state a wrong size, which would cut the table short.
        sheets[0].reset_dimensions()
        rows = [[_format_cell(cell) for cell in row] for row in sheets[0].iter_rows()]
    width = max(map(len, rows), default=0)
    csv.writer(text).writerows(row + [None] * (width - len(row)) for row in rows)
    return text.getvalue().encode()


def _format_cell(cell: Any) -> Any:
    """Excel stores the postcode 02134 as 2134 with the format 00000."""
    is_padded = type(cell.value) is int and re.fullmatch("00+", cell.number_format or "")
    return str(cell.value).zfill(len(cell.number_format)) if is_padded else cell.value


def read_json_lines(data: bytes, note: Note) -> Any:
    """pandas alone would make numbers of strings, and round whole numbers with gaps."""
    import pandas

    rows = []
    lines = data.rstrip().splitlines()
    note_lines(note, "empty lines are skipped", [number for number, line in enumerate(lines, 1) if not line.strip()])
    for number, line in enumerate(lines, 1):
        try:
            rows += [json.loads(line)] if line.strip() else []
        except ValueError as error:
            raise TableError(f"line {number} is not JSON: {error}") from None
    table = pandas.DataFrame(rows, dtype=object)
    for name in table:
        values = table[name].dropna()
        kind = pandas.api.types.infer_dtype(values)
        if TIME_NAME.fullmatch(str(name)) and all(re.match(r"[1-9]\d{3}(-|\d{4})", str(value)) for value in values):
            times = pandas.read_json(io.StringIO(table[[name]].to_json(orient="records")))[name]
            if times.dtype.kind == "M":
                table[name] = times
                continue
        if kind == "integer" and table[name].hasnans and values.abs().max() < 2**63:
            table[name] = whole_numbers(table[name].tolist())
        elif kind in ("floating", "mixed-integer-float"):
            table[name] = table[name].astype(float)
    return table.infer_objects()


def read_parquet(file: Path, keeps_index: bool) -> tuple[Any, list[str]]:
    """The table, and the columns of its index that are left out. An unnamed index of whole numbers only counts rows."""
    import pandas

    table = pandas.read_parquet(file)
    names = ["index" + (f"_{at}" if at else "") if name is None else name for at, name in enumerate(table.index.names)]
    index = pandas.DataFrame({name: table.index.get_level_values(at) for at, name in enumerate(names)})
    is_counter = table.index.names == [None] and table.index.dtype.kind in "iu"
    index = index[[name for name in index if name not in table and not is_counter]]
    table = table.reset_index(drop=True)
    if keeps_index and len(index.columns):
        table = pandas.concat([index, table], axis=1)
    if importlib.util.find_spec("pyarrow"):
        import pyarrow.parquet

        # pandas makes floats of whole numbers with gaps.
        for column in pyarrow.parquet.read_schema(file):
            if pyarrow.types.is_signed_integer(column.type) and column.name in table and table[column.name].dtype.kind == "f":
                values = pyarrow.parquet.read_table(file, columns=[column.name])[0].to_pylist()
                table[column.name] = whole_numbers(values)
    return table, [] if keeps_index else [str(name) for name in index]
