"""The one reader of tables, for AutoML, batch scoring and endpoints.

It reads cells as text, and then gives each column one format: that of its declared type, or else one that loses nothing.
"""

from __future__ import annotations

import csv
import datetime
import enum
import gzip
import io
import math
import re
import zlib
from pathlib import Path
from typing import Any, Iterable

from tidegate_columns import (
    CODE,
    Booleans,
    Cells,
    Dates,
    Format,
    Labels,
    Numbers,
    TableError,
    decimal_marks,
    find_common_unit,
    holds_text,
    looks_like_date,
    trimmed,
)
from tidegate_table_files import HEAD_LINES, EncodingError, Layout, Note, as_utf8, read_json_lines, read_parquet, sheet_as_csv

READERS = {".csv": "read_delimited", ".tsv": "read_delimited", ".parquet": "read_parquet", ".jsonl": "read_json_lines"}
# In a directory, such files are more often notes beside the table.
OTHER_READERS = {".xlsx": "read_delimited", ".txt": "read_delimited", ".pqt": "read_parquet"}
# The option of an MLTable that makes columns of an index, and of directories such as `shop=north`.
KEY_COLUMNS = "include_index_and_partitions"
RAW_TYPES = ("raw", "raw_number")
# In training, this share of a column may be stray words among its numbers or dates.
FEW = 0.05
# So many values of a column are enough to tell that it is text.
SAMPLE = 200
# A last row is taken for totals if it has the sum of at least so many numbers above it.
SUMMANDS = 10
# A fraction whose point cannot separate thousands.
MEASUREMENT = re.compile(r"-?(0\.\d+|[1-9]\d{0,14}\.(\d\d?|\d{4,}))([eE][-+]?\d+)?")
TOTAL = re.compile(r"(grand )?totals?|totale|totaal|sum|summe|suma|gesamt(ergebnis|summe)?|итого|合計|合计", re.IGNORECASE)


class Purpose(enum.Enum):
    """Who gets the rows, which decides how much may be changed."""

    # A script gets all rows, and the names, dates and units as they are written.
    SCRIPT = enum.auto()
    # AutoML also gets dates and amounts, trimmed text, and no rows that are not data.
    TRAINING = enum.auto()
    # An MLflow model gets what MLflow's own server would give it.
    MODEL = enum.auto()
    # The same, but a caller sees no notes, so a cell that would need one is refused.
    REQUEST = enum.auto()


def find_reader(file: Path, readers: dict[str, str] | None = None) -> str | None:
    ending = Path(file.stem if file.suffix == ".gz" else file.name).suffix.lower()
    return (readers or {**READERS, **OTHER_READERS}).get(ending)


class TableReader:
    """`types` declares columns, by name or position, as `string`, `integer`, `number`, `boolean` or `datetime`.

    The types `raw` and `raw_number` are for a model that knows the formats of its columns itself.
    """

    def __init__(self, purpose: Purpose = Purpose.SCRIPT, types: dict[Any, str] | None = None, date_order: str | None = None):
        self.purpose = purpose
        self.types = dict(types or {})
        self.date_order = date_order
        # The encoding of files for which no MLTable names one.
        self.encoding: str | None = None
        self.is_like_mlflow = purpose in (Purpose.MODEL, Purpose.REQUEST) and set(RAW_TYPES).isdisjoint(self.types.values())
        # Columns that the job or the model names. They show where the header is, and keep their spaces.
        self.names = set(self.types)
        self.formats: dict[str, Format] = {}
        # What was dropped, repaired or guessed, for the user.
        self.notes: list[str] = []
        self.delimiter = ","
        # The decimal marks that the first rows leave no doubt about.
        self.known_decimal_marks: set[str] = set()
        # Columns that are declared as text only until an MLTable converts them to numbers.
        self.later_numbers: set[str] = set()
        self._has_read_text = False

    def read_file(self, file: Path, reader: str | None = None, options: dict[str, Any] | None = None) -> Any:
        """The cells of a file. `reader` and `options` are those of an MLTable."""

        def note(text: str) -> None:
            self.notes.append(f"{file.name}: {text}")

        reader = reader or find_reader(file)
        options = options or {}
        try:
            if reader == "read_parquet":
                table, index = read_parquet(file, bool(options.get(KEY_COLUMNS)))
                self.note_key_columns("the index of the Parquet table", index)
                return table
            if file.suffix.lower() == ".xlsx":
                return self.read_text(sheet_as_csv(file, note), dict(options, delimiter=",", encoding="utf8"), note)
            data = _read_content(file)
            if reader == "read_json_lines":
                return read_json_lines(as_utf8(data, options.get("encoding") or self.encoding), note)
            return self.read_text(data, options, note)
        except EncodingError as error:
            where = "with `--encoding` or `featurization.encoding`" if self.purpose is Purpose.TRAINING else "in an MLTable file"
            raise TableError(
                f"{file.name}: {error}; save it as UTF-8, or name its encoding, such as windows-1252, {where}"
            ) from None
        except (ValueError, OSError, LookupError, EOFError, csv.Error, zlib.error) as error:
            raise TableError(f"{file.name} cannot be read as a table: {str(error).strip()}") from None

    def note_key_columns(self, place: str, names: list[str]) -> None:
        """Names columns that are not among the cells of a file, once for all files."""
        listed = ", ".join(f"`{name}`" for name in names)
        text = f"columns in {place} are left out: {listed}; to read them, give the reader in an MLTable file `{KEY_COLUMNS}: true`"
        if names and text not in self.notes:
            self.notes.append(text)

    def read_text(self, data: bytes, options: dict[str, Any], note: Note) -> Any:
        """Numbers stay text until all files are joined, unless this file writes them in another way than the first."""
        delimiter, marks = self.delimiter, self.known_decimal_marks
        self.known_decimal_marks = set()
        table = self._parse_text(data, options, note)
        own = self.known_decimal_marks
        if not self._has_read_text:
            self._has_read_text = True
        elif self.delimiter == delimiter and (own <= marks or not marks):
            self.known_decimal_marks = marks | own
        else:
            if ";" in (delimiter, self.delimiter) or "," in marks | own:
                table = self._convert_marked_numbers(table, note)
            self.delimiter, self.known_decimal_marks = delimiter, marks
        return table

    def _convert_marked_numbers(self, table: Any, note: Note) -> Any:
        """Gives the numbers with a point or a comma their values, by the decimal mark of their own file."""
        table = table.copy(deep=False)
        is_training = self.purpose is Purpose.TRAINING
        for at, name in enumerate(table.columns):
            is_number = self.types.get(name, self.types.get(at)) in (None, "integer", "number", "raw_number")
            if not (is_number or name in self.later_numbers) or not holds_text(table[name]):
                continue
            cells = Cells(table[name])
            noted = len(self.notes)
            form = Numbers(self._choose_decimal_mark(cells), find_common_unit(cells) if is_training else None)
            guesses, self.notes[noted:] = self.notes[noted:], []
            numbers = {text: form.number(text) for text in cells.texts}
            marked = {text: number for text, number in numbers.items() if number is not None and re.search("[.,]", text)}
            strays = [text for text, number in numbers.items() if number is None]
            if not marked or any(map(CODE.fullmatch, marked)) or strays and not (is_training and _are_few(cells, strays)):
                continue
            values = [marked.get(value.strip(), value) if isinstance(value, str) else value for value in table[name]]
            table[name] = type(table[name])(values, index=table.index, dtype=object).infer_objects()
            for text in guesses:
                note(text)
        return table

    def _parse_text(self, data: bytes, options: dict[str, Any], note: Note) -> Any:
        import pandas

        data = as_utf8(data, options.get("encoding") or self.encoding)
        has_header = options.get("header") != "no_header"
        delimiter = str(options.get("delimiter", "")).replace("\\t", "\t")
        keeps_rows = options.get("counts_rows") or self.purpose is Purpose.REQUEST
        layout = Layout(data, delimiter, self.names, has_header and not keeps_rows)
        if title := " ".join(cell for row in layout.title for cell in row if cell):
            note(f"the lines above the header are skipped: {title[:60]!r}")
        self.delimiter = layout.delimiter
        header = layout.rows[0]
        if self.delimiter != ",":
            found = (decimal_marks([cell.strip()]) for row in layout.rows for cell in row)
            self.known_decimal_marks.update(marks[0] for marks in found if len(marks) == 1)
        if has_header and not keeps_rows and layout.has_header_like_data(self.names):
            advice = "if it is a row, add a header, or set `header: no_header` in an MLTable file"
            note(f"the first line, {self.delimiter.join(header)[:60]!r}, is read as the header but looks like data; {advice}")
        skips_spaces = len(header) > 1 and all(name[:1] == " " and self._name(name) != name for name in header[1:])
        names = None if has_header else options.get("names") or [f"Column{at + 1}" for at in range(len(header))]
        # Earlier versions round the last digits of a fraction wrongly, unless they are told not to.
        is_inexact = pandas.__version__ < "3.1"
        stream = io.BytesIO(data)
        stream.seek(layout.start)
        table = pandas.read_csv(
            stream,
            sep=self.delimiter,
            names=names,
            dtype=dict.fromkeys(self._find_text_columns(layout, names or header, options, note), str),
            skipinitialspace=skips_spaces,
            quoting=layout.quoting,
            keep_default_na=self.is_like_mlflow,
            na_values=[""],
            low_memory=False,
            **({"float_precision": "round_trip"} if is_inexact and not self.is_like_mlflow else {}),
        )
        if not table.index.equals(pandas.RangeIndex(len(table))) or _has_more_fields(layout, table):
            raise TableError(f"its rows have more fields than its header; put values with {self.delimiter!r} in quotes")
        layout.account_for_lines(table, has_header, skips_spaces, note)
        renamed = [self._name(name) for name in table.columns]
        if len(set(renamed)) == len(renamed):
            table.columns = renamed
        if spaced := [name for name in table.columns if name != name.strip() and name not in self.names]:
            note(f"the name of the column {spaced[0]!r} has spaces around it")
        return table if keeps_rows else self._select_data_rows(table, note)

    def _name(self, written: str) -> str:
        is_wanted = self.purpose is Purpose.TRAINING or trimmed(written) in self.names
        return trimmed(written) if is_wanted and written not in self.names else written

    def _find_text_columns(self, layout: Layout, names: list[str], options: dict[str, Any], note: Note) -> Iterable[int]:
        """The other columns are left to pandas, which is much faster, and gives text too if a cell is no number."""
        for at, name in enumerate(names):
            declared = self.types.get(self._name(name), self.types.get(at))
            head = [row[at] for row in layout.rows[1:] if at < len(row) and row[at]]
            # Between commas, 1.234 is a fraction, even for a model whose table had decimal commas.
            if declared == "raw_number" and self.delimiter == ",":
                continue
            if options.get("infer_column_types") is False or declared not in (None, "integer", "number"):
                yield at
            elif self.is_like_mlflow and (not declared or self.delimiter == ","):
                if not self.types and (code := next(filter(CODE.fullmatch, head), None)):
                    note(f"`{name}` has {code!r}, which MLflow reads as a number; to keep it text, give the model a signature")
            elif not _are_measurements(head):
                yield at

    def _select_data_rows(self, table: Any, note: Note) -> Any:
        """In scoring, only empty rows at the end are dropped, so that results stay beside their rows."""
        is_training = self.purpose is Purpose.TRAINING
        is_filled = table.notna().any(axis=1)
        kept = is_filled if is_training else is_filled[::-1].cummax()[::-1]
        if not kept.all():
            note(f"empty rows are skipped: {(~kept).sum()}")
            table = table[kept]
        if table.empty:
            return table
        name, label = next(iter(table.iloc[-1].dropna().items()))
        has_label = TOTAL.fullmatch(str(label).strip(" :")) and (table[name] == label).sum() == 1
        if has_label or any(_ends_with_its_sum(column) for _, column in table.items()):
            fate = "left out" if is_training else "scored like the others"
            note(f"the last row, {str(label)!r}, looks like totals, and is {fate}")
            table = table.iloc[:-1] if is_training else table
        return table

    def typed(self, table: Any, guesses: bool = True) -> Any:
        """Turns the text of a table into values. Without `guesses`, only declared columns change."""
        table = table.copy(deep=False)
        for at, name in enumerate(table.columns):
            declared = self.types.get(name, self.types.get(at))
            if declared == "string" or table[name].dtype.kind != "O":
                continue
            if not holds_text(table[name]):
                if table[name].isna().all() and declared in (None, "integer", "number") and guesses:
                    table[name] = float("nan")
                continue
            if declared:
                table[name] = self.convert(table[name], declared)
            elif guesses and self.purpose is not Purpose.REQUEST:
                table[name] = self.guess(table[name])
        return table

    def convert(self, column: Any, wanted: str | Format, allows_strays: bool = False) -> Any:
        """The column in a type or format that is known."""
        cells = Cells(column)
        if wanted in RAW_TYPES:
            self._report_gaps(cells, cells.errors())
            if wanted == "raw_number" and len(decimal_marks(cells.texts)) > 1:
                place = cells.locate(text for text in cells.texts if decimal_marks([text]))
                self.notes.append(f"{place}, which can be read in two ways; the decimal mark of the training table is taken")
            return column
        form = self._choose_format(cells, wanted) if isinstance(wanted, str) else wanted
        values, wrong = form.read(cells)
        if self.purpose is Purpose.REQUEST:
            wrong += cells.gaps
        if wrong and not (allows_strays and _are_few(cells, wrong)):
            raise TableError(f"{cells.locate(wrong)}, which is not {form.noun}; correct it")
        self._adopt(cells, form, wrong)
        return values

    def guess(self, column: Any, is_feature: bool = False) -> Any:
        """The column in the type that its text has. Only a feature may be dates, have a unit, or lose a few stray words."""
        cells = Cells(column)
        form = self._guess_format(cells, is_feature)
        if form:
            values, wrong = form.read(cells)
            if wrong and not (is_feature and _are_few(cells, wrong)):
                if cells.share(wrong) < 0.5:
                    self.notes.append(f"{cells.locate(wrong)}, which is not {form.noun}, so the column stays text")
            elif isinstance(form, Numbers) and (altered := form.altered(cells, values)):
                if is_feature:
                    self.notes.append(f"{cells.locate(altered)}, which would lose a digit as a number, so the column stays text")
            else:
                if twins := _find_padded_twins(cells.texts):
                    self.notes.append(
                        f"{cells.locate(twins[:1])}, which is read as the same number as {twins[0][:-1]!r};"
                        " if they differ, give the column the type `string` in an MLTable file"
                    )
                elif isinstance(form, Numbers) and (codes := _find_codes(cells.texts)):
                    self.notes.append(
                        f"{cells.locate(codes)}, which is read as a number;"
                        " if it is a code, give the column the type `string` in an MLTable file"
                    )
                self._adopt(cells, form, wrong)
                return values
        return self.convert(column, "string") if self.purpose is Purpose.TRAINING else column

    def _guess_format(self, cells: Cells, is_feature: bool) -> Format | None:
        if cells.texts and all(text.lower() in ("true", "false") for text in cells.texts):
            return Booleans()
        sample = cells.texts[:: len(cells.texts) // SAMPLE + 1]
        if is_feature and any(map(looks_like_date, sample)):
            others = [text for text in cells.texts if not looks_like_date(text)]
            if _are_few(cells, others):
                return self._choose_format(cells, "datetime")
            if cells.share(others) < 0.5:
                self.notes.append(f"{cells.locate(others)}, which is not a date, so the column stays text")
        unit = find_common_unit(cells) if is_feature else None
        has_numbers = any(Numbers(mark, unit).number(text) is not None for text in sample for mark in ".,")
        if has_numbers or any(isinstance(value, (int, float)) for value in cells.values):
            return Numbers(self._choose_decimal_mark(cells), unit)
        return None

    def _choose_format(self, cells: Cells, kind: str) -> Format:
        is_training = self.purpose is Purpose.TRAINING
        if kind == "datetime":
            advice = "write the dates as 2024-01-31"
            if is_training:
                advice = "say which with `--date-order dmy`, `mdy` or `ymd`, or with `featurization.date_order` in a job file"
            elif self.purpose is Purpose.SCRIPT:
                advice += ", or give their `formats` in MLTable"
            return Dates.of(cells, self.date_order, advice)
        if kind in ("integer", "number"):
            # Another model may have learnt `5%` as 0.05, so a unit is not dropped for it.
            return Numbers(self._choose_decimal_mark(cells), find_common_unit(cells) if is_training else "")
        return Booleans() if kind == "boolean" else Labels.of(cells)

    def _choose_decimal_mark(self, cells: Cells) -> str:
        has_commas = any("," in text for text in cells.texts)
        if not has_commas and self.delimiter == ",":
            return "."
        if self.purpose is Purpose.REQUEST and self.delimiter == ",":
            raise TableError(f"{cells.locate(text for text in cells.texts if ',' in text)}; write numbers without commas")
        marks = decimal_marks(cells.texts)
        if len(marks) == 1:
            return marks[0]
        if len(self.known_decimal_marks) == 1:
            mark = next(iter(self.known_decimal_marks))
        else:
            mark = "," if self.delimiter == ";" and has_commas else "."
        if marks and (has_commas or mark == "," or self.delimiter == ";" and self.known_decimal_marks != {"."}):
            place = cells.locate([next(text for text in cells.texts if decimal_marks([text]))])
            if self.purpose is Purpose.REQUEST and has_commas and len(self.known_decimal_marks) != 1:
                raise TableError(f"{place}, whose comma can be a decimal mark or separate thousands; write it without a comma")
            self.notes.append(f"{place}, which can be read in two ways; {mark!r} is taken as the decimal mark")
        return mark

    def _adopt(self, cells: Cells, form: Format, strays: list[Any]) -> None:
        # Unlike `NA`, a sign such as `?` may be a value of its own, and pandas keeps it.
        signs = [text for text in cells.gaps if len(text) == 1 and not isinstance(form, Labels)]
        self._report_gaps(cells, strays + cells.errors() + signs)
        if isinstance(form, Dates) and (short := [text for text in cells.texts if not re.search(r"\d{4}", text)]):
            years = dict(zip(short, (time.year for time in form.parse(short))))
            this_year = datetime.datetime.now(datetime.timezone.utc).year
            if future := [text for text in short if years[text] > this_year + 1]:
                self.notes.append(f"{cells.locate(future)}, which is read as in {years[future[0]]}; write years with four digits")
        form.strays = form.strays.union(strays)
        self.formats.setdefault(cells.name, form)

    def _report_gaps(self, cells: Cells, values: list[Any]) -> None:
        if values:
            self.notes.append(f"{cells.locate(values)}, which is read as a missing value")


def _are_few(cells: Cells, values: list[Any]) -> bool:
    """In a short table, one cell is few too."""
    share = cells.share(values)
    return share <= FEW or share <= 0.1 and len(cells.rows_with(values)) == 1


def _ends_with_its_sum(column: Any) -> bool:
    """Such a row often has no label. Few numbers, or those of both signs, could add up by chance."""
    for form in (Numbers(".", ""), Numbers(",", "")):
        last, *before = (form.number(value) for value in column.iloc[: -SUMMANDS - 2 : -1])
        # This rules out nearly all columns before they are parsed.
        if not last or not last >= sum(number for number in before if number and number > 0):
            continue
        numbers = form.read(Cells(column.iloc[:-1]))[0].dropna().astype(float)
        if (numbers > 0).sum() >= SUMMANDS and numbers.min() >= 0 and math.isclose(numbers.sum(), last):
            return True
    return False


def _are_measurements(head: list[str]) -> bool:
    if any(map(CODE.fullmatch, head)) or _find_padded_twins(head) or _find_codes(head):
        return False
    return sum(1 for cell in head if MEASUREMENT.fullmatch(cell)) >= HEAD_LINES / 2


def _find_padded_twins(texts: list[str]) -> list[str]:
    """Such as `3.10` beside `3.1`, which are one amount, but two versions."""
    known = set(texts)
    return [text for text in texts if text.endswith("0") and text[:-1] in known and re.fullmatch(r"\d+\.[1-9]\d*", text)]


def _find_codes(texts: list[str]) -> list[str]:
    """Such as `1E5`, or `250.00` beside `401.9`. Amounts that are padded with zeros all have as many decimals."""
    found = [text for text in texts if "E" in text and re.fullmatch(r"\d+E\d+", text)]
    padded = [text for text in texts if text.endswith("0") and re.fullmatch(r"\d+\.\d0", text)]
    return found + (padded if padded and any(re.fullmatch(r"\d+\.\d", text) for text in texts) else [])


def _has_more_fields(layout: Layout, table: Any) -> bool:
    """pandas makes an index of the first field then, which does not show if that counts from 0."""
    row = layout.rows[1] if len(layout.rows) > 1 else []
    return len(row) > table.shape[1] and row[0].strip() == "0" and not any('"' in cell for cell in row)


def _read_content(file: Path) -> bytes:
    if file.suffix == ".gz":
        return gzip.decompress(file.read_bytes())
    if file.suffix in (".bz2", ".xz", ".zip", ".zst"):
        from pandas.io.common import get_handle

        with get_handle(file, "rb", compression="infer", is_text=False) as opened:
            return opened.handle.read()
    return file.read_bytes()
