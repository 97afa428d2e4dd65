"""Reads tables: folders with an `MLTable` file, and plain delimited, Parquet and JSON Lines files."""

from __future__ import annotations

import codecs
import csv
import glob
import sys
from pathlib import Path
from typing import Any

READERS = {".csv": "read_delimited", ".tsv": "read_delimited", ".parquet": "read_parquet", ".jsonl": "read_json_lines"}
STEPS = ("keep_columns", "drop_columns", "convert_column_types", "skip", "take", "take_random_sample")
# Azure's names of encodings, where Python has another one or the file may begin with a byte order mark.
ENCODINGS = {"utf8": "utf-8-sig", "utf8bom": "utf-8-sig", "ascii": "utf-8-sig", "iso88591": "latin-1", "windows1252": "cp1252"}
# These mean "missing" only among numbers: `None` and `NA` can be a class and a country.
NO_NUMBER = ["", "?", "-", "na", "n/a", "#n/a", "nan", "null", "none"]


class TableError(Exception):
    """A table cannot be read. The text says why, and what to do."""


def table_files(folder: Path) -> list[Path]:
    """The files that the `paths` of a folder's MLTable name."""
    found: list[Path] = []
    for entry in _definition(folder).get("paths") or []:
        if not isinstance(entry, dict) or len(entry) != 1 or not set(entry) <= {"file", "folder", "pattern"}:
            raise TableError(f"MLTable: each entry of `paths` must be `file:`, `folder:` or `pattern:`, not {entry!r}")
        kind, written = next((key, str(value)) for key, value in entry.items())
        if "://" in written or written.startswith("/") or ".." in Path(written).parts:
            raise TableError(f"MLTable: `{written}` is outside of its folder, which is all that a run gets; move the data there")
        matches = glob.glob(f"{glob.escape(str(folder))}/{written}", recursive=True) if kind == "pattern" else [folder / written]
        files = [file for match in sorted(map(Path, matches)) for file in _files(match)]
        if not files:
            raise TableError(f"MLTable: there is no file at `{written}`; check the path, and that no ignore file leaves it out")
        found += files
    if not found:
        raise TableError("MLTable: `paths` names no file; add `- file: ./data.csv`")
    return list(dict.fromkeys(found))


def read_table(path: Path) -> Any:
    """The rows of an MLTable's folder, of a file, or of the files in a folder, as a pandas DataFrame."""
    import pandas

    if path.name == "MLTable":
        path = path.parent
    if (path / "MLTable").is_file():
        files, steps = table_files(path), [_step(step) for step in _definition(path).get("transformations") or []]
    else:
        files, steps = [file for file in _files(path) if file == path or _reader(file)], []
    if not files:
        raise TableError(f"{path.name} has no MLTable file, and no file that ends with {', '.join(READERS)}")
    reader, options = steps.pop(0) if steps and steps[0][0] in READERS.values() else (None, None)
    kinds = {
        column: change.get("column_type")
        for name, changes in steps
        if name == "convert_column_types"
        for change in changes
        for column in _names(change.get("columns"))
    }
    options = dict(options or {}, texts=[name for name, kind in kinds.items() if kind == "string"], commas={})
    parts: list[Any] = []
    for file in files:
        part = _read_file(file, reader or _reader(file) or "read_delimited", options)
        if options.get("header") == "from_first_file":
            options = dict(options, header="no_header", names=list(part.columns))
        if options.get("include_path_column"):
            part[options.get("path_column", "Path")] = str(file.relative_to(path))
        if parts and set(part.columns) != set(parts[0].columns) and options.get("header") != "all_files_different_headers":
            raise TableError(f"{file.name} has other columns than {files[0].name}; name only files of one table")
        parts.append(part)
    table, commas = pandas.concat(parts, ignore_index=True), options["commas"]
    for name, options in steps:
        table = _transform(table, name, options)
    table = table.reset_index(drop=True)
    # For each column of numbers that were written with commas: whether these are decimal marks.
    table.attrs["commas"] = commas
    return table


def require_columns(table: Any, names: list[str], what: str) -> None:
    """Refuses names that the table lacks, and says which columns it has."""
    import difflib

    known = [str(column) for column in table.columns]
    for name in (name for name in names if name not in known):
        near = [it for it in known if it.strip().lower() == name.lower()] or difflib.get_close_matches(name, known, 1)
        advice = f"did you mean `{near[0]}`?" if near else "name one of them"
        listed = ", ".join(known[:30]) + (" and others" if len(known) > 30 else "")
        raise TableError(f"{what}: there is no column `{name}`. The columns are {listed}; {advice}")


def _definition(folder: Path) -> dict[str, Any]:
    import yaml  # type: ignore[import-untyped,unused-ignore]

    try:
        definition = yaml.safe_load((folder / "MLTable").read_bytes())
    except (OSError, yaml.YAMLError) as error:
        raise TableError(f"MLTable cannot be read: {error}") from None
    if not isinstance(definition, dict):
        raise TableError("MLTable must be a map with `paths` and `transformations`")
    return definition


def _files(path: Path) -> list[Path]:
    if not path.is_dir():
        return [path] if path.is_file() else []
    below = (file for file in path.rglob("*") if file.is_file() and file.name not in ("MLTable", "_SUCCESS"))
    return sorted(file for file in below if not any(part.startswith(".") for part in file.relative_to(path).parts))


def _reader(file: Path) -> str | None:
    return READERS.get(Path(file.stem if file.suffix == ".gz" else file.name).suffix.lower())


def _names(written: Any) -> list[str]:
    return [str(name) for name in (written if isinstance(written, list) else [written])]


def _step(step: Any) -> tuple[str, Any]:
    name, options = next(iter(step.items())) if isinstance(step, dict) and len(step) == 1 else (str(step), None)
    if name not in (*READERS.values(), *STEPS):
        known = ", ".join(dict.fromkeys((*READERS.values(), *STEPS)))
        raise TableError(f"MLTable: `{name}` is not supported; do that in an earlier step. Supported are {known}")
    return name, options


def _read_file(file: Path, reader: str, options: dict[str, Any]) -> Any:
    import pandas

    try:
        if reader == "read_parquet":
            return pandas.read_parquet(file)
        if reader == "read_json_lines":
            return pandas.read_json(file, lines=True)
        return _read_delimited(file, options)
    except UnicodeError as error:
        raise TableError(f"{file.name}: {error}; save it as UTF-8, or name its `encoding` in an MLTable file") from None
    except (ValueError, OSError, LookupError, csv.Error) as error:
        raise TableError(f"{file.name} cannot be read as a table: {str(error).strip()}") from None


def _read_delimited(file: Path, options: dict[str, Any]) -> Any:
    import gzip

    import pandas

    with gzip.open(file) if file.suffix == ".gz" else file.open("rb") as stream:
        head = stream.read(1 << 16)
    encoding = str(options.get("encoding", "utf16" if head[:2] in (codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE) else "utf8"))
    encoding = ENCODINGS.get(encoding.lower().replace("-", ""), encoding)
    lines = head.decode(encoding, "ignore").splitlines()[:1]
    widths = {it: len(next(csv.reader(lines, delimiter=it), [])) for it in (";", "\t", "|", ",")}
    likely = max(widths, key=lambda it: widths[it]) if max(widths.values()) > 1 else ","
    delimiter = str(options.get("delimiter", likely)).replace("\\t", "\t")
    if widths.get(delimiter) == 1 and widths[likely] > 1:
        raise TableError(f"{file.name} has {likely!r} between its columns, not {delimiter!r}; change `delimiter` in MLTable")
    has_header = options.get("header") != "no_header"
    table = pandas.read_csv(
        file,
        sep=delimiter,
        encoding=encoding,
        header=0 if has_header else None,
        names=options.get("names"),
        keep_default_na=False,
        na_values=[""],
        low_memory=False,
        dtype=str if options.get("infer_column_types") is False else dict.fromkeys(options["texts"], str),
    )
    if not isinstance(table.index, pandas.RangeIndex):
        raise TableError(f"{file.name}: its rows have more fields than its header; put values with {delimiter!r} in quotes")
    if not has_header and "names" not in options:
        table.columns = [f"Column{at + 1}" for at in range(table.shape[1])]
    for name in table.select_dtypes(exclude=["number", "bool"]):
        if name not in options["texts"] and options.get("infer_column_types") is not False:
            table[name] = _numbers(table[name], delimiter, file.name, options["commas"])
        if options.get("empty_as_string") and not pandas.api.types.is_numeric_dtype(table[name]):
            table[name] = table[name].fillna("")
    return table


def _numbers(column: Any, delimiter: str, file: str, commas: dict[str, bool]) -> Any:
    """The column as numbers, if each of its values is one or stands for a missing one."""
    import pandas

    text = column.dropna().astype(str).str.strip()
    text = text[~text.str.lower().isin(NO_NUMBER)]
    # `1,234` can be either; who separates columns by semicolons does so because the comma is taken.
    if delimiter != ";" and text.str.fullmatch(r"[-+]?([1-9]\d{0,2}(,\d{3})+|\d{1,3})(\.\d+)?").all():
        plain, meaning = text.str.replace(",", ""), "separates thousands"
    elif text.str.fullmatch(r"[-+]?(\d{1,3}(\.\d{3})+|\d*)(,\d+)?([eE][-+]?\d+)?").all() and text.str.contains(",").any():
        plain, meaning = text.str.replace(".", "", regex=False).str.replace(",", "."), "is the decimal mark"
    else:
        plain, meaning = text, ""
    numbers = pandas.to_numeric(plain, errors="coerce")
    if text.empty or numbers.isna().any():
        return column
    if text.str.contains(",").any():
        print(f"{file}: in `{column.name}` the comma {meaning}", file=sys.stderr)
        commas[str(column.name)] = meaning == "is the decimal mark"
    return numbers.reindex(column.index)


def _transform(table: Any, name: str, options: Any) -> Any:
    if name in ("keep_columns", "drop_columns"):
        require_columns(table, _names(options), f"MLTable: {name}")
        return table[_names(options)] if name == "keep_columns" else table.drop(columns=_names(options))
    try:
        if name == "skip":
            return table.iloc[int(options) :]
        if name == "take":
            return table.iloc[: int(options)]
        if name == "take_random_sample":
            # Without a seed, each trial would see other rows.
            return table.sample(frac=options["probability"], random_state=options.get("seed", 0)).sort_index()
        if name != "convert_column_types":
            raise ValueError("it must be the first transformation")
        for change in options:
            require_columns(table, _names(change["columns"]), f"MLTable: {name}")
            table = table.assign(**{it: _converted(table[it], change["column_type"]) for it in _names(change["columns"])})
        return table
    except (KeyError, TypeError, ValueError) as error:
        raise TableError(f"MLTable: {name}: {'it lacks ' if isinstance(error, KeyError) else ''}{error}") from None


def _converted(column: Any, kind: Any) -> Any:
    import pandas

    kind, options = _only(kind)
    if kind == "string":
        return column.map(str, na_action="ignore")
    if kind in ("int", "float"):
        new = pandas.to_numeric(column, errors="coerce")
        new = new.astype(float) if kind == "float" else new
    elif kind == "datetime":
        formats = _names(options["formats"]) if "formats" in options else ["mixed"]
        new = pandas.to_datetime(column, format=formats[0], errors="coerce")
        for form in formats[1:]:
            new = new.fillna(pandas.to_datetime(column, format=form, errors="coerce"))
    elif kind == "boolean":
        words = {word.lower(): True for word in _names(options.get("true_values", ["true", "1"]))}
        words.update({word.lower(): False for word in _names(options.get("false_values", ["false", "0"]))})
        new = column.map(lambda it: words.get(str(it).lower(), {"true": True, "false": False}.get(options.get("mismatch_as"))))
    else:
        raise ValueError(f"the type `{kind}` is not supported; the types are string, int, float, boolean and datetime")
    wrong = column[new.isna() & column.notna()]
    if len(wrong):
        raise ValueError(f"row {wrong.index[0] + 1} of `{column.name}` has {wrong.iloc[0]!r}, which is no {kind}; correct it")
    return new


def _only(kind: Any) -> tuple[str, Any]:
    """A type is a word, or a map from that word to its options."""
    return next((str(key), value or {}) for key, value in kind.items()) if isinstance(kind, dict) and kind else (str(kind), {})
