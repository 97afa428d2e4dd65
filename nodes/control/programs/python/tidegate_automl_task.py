"""What AutoML is asked to learn: the rows, the kinds of their columns, and the folds on which a model is judged."""

from __future__ import annotations

import re
from typing import Any

import numpy
import pandas
from sklearn import model_selection

from tidegate_automl_model import Classifier, Features, Forecaster, Model, UnusableRows, split_series
from tidegate_columns import Dates, Numbers, TableError, as_text, holds_text, trimmed, with_nan, without_zone
from tidegate_mltable import require_columns
from tidegate_tables import Purpose, TableReader

# The steps in the season of a frequency.
SEASONS = {"min": 60, "h": 24, "D": 7, "B": 5, "W": 52, "MS": 12, "ME": 12, "QS": 4, "QE": 4}
# Azure has the letters that pandas once had.
FREQUENCIES = {"H": "h", "T": "min", "S": "s", "M": "ME", "Q": "QE", "Y": "YE", "A": "YE", "AS": "YS"}
MIN_ROWS = 10
COUNTS_ROWS = "it numbers the rows; to use it, set its type in `featurization.column_name_and_types`"


def create_training_reader(settings: dict[str, Any]) -> TableReader:
    featurization = settings.get("featurization") or {}
    forecasting = settings.get("forecasting") or {}
    reader = TableReader(Purpose.TRAINING, date_order=featurization.get("date_order"))
    reader.encoding = featurization.get("encoding")
    named = [settings.get(key) for key in ("target_column_name", "weight_column_name", "cv_split_column_names")]
    named += [
        forecasting.get(key) for key in ("time_column_name", "time_series_id_column_names", "features_unknown_at_forecast_time")
    ]
    named += [imputer["fields"] for imputer in featurization.get("imputers") or []]
    reader.names.update(featurization.get("column_name_and_types") or {}, *map(_as_list, named))
    return reader


class Task:
    """All trials of a job divide the rows alike, so their scores can be compared."""

    def __init__(self, settings: dict[str, Any], tables: dict[str, Any], reader: TableReader | None = None) -> None:
        self.reader = reader or create_training_reader(settings)
        self.notes = self.reader.notes
        self.kind = settings["task"]
        self.named = (settings.get("featurization") or {}).get("column_name_and_types") or {}
        self.settings = settings
        self.target = settings["target_column_name"]
        self.weight = settings.get("weight_column_name")
        self.forecasting = dict(settings.get("forecasting") or {})
        self.ids = self.forecasting["time_series_id_column_names"] = _as_list(self.forecasting.get("time_series_id_column_names"))
        self.fold_columns = settings.get("cv_split_column_names") or []
        # For each column that is no feature: why not.
        self.left_out = dict.fromkeys(
            _as_list(self.forecasting.get("features_unknown_at_forecast_time")), "it is not known in advance"
        )
        self.left_out.update(dict.fromkeys(self.fold_columns, "it marks a fold"))
        self.left_out.update(dict.fromkeys(_as_list(self.weight), "it has the weights"))
        tables = {name: self._prepare_target(table, name) for name, table in tables.items()}
        self.rows = tables["training_data"]
        self.validation = tables.get("validation_data")
        self.test = tables.get("test_data")
        if self.kind == "classification":
            self.classes = self._find_classes(pandas.concat([table[self.target] for table in tables.values()]))
        if self.kind == "forecasting":
            self._complete_forecasting()
        require_columns(self.rows, list(self.left_out), "training_data")
        self.columns = [name for name in self.rows if name != self.target and name not in self.left_out]
        self.features = self._select_features(settings.get("featurization") or {})
        if settings.get("test_data_size"):
            kept, held = self._split_rows(1, settings["test_data_size"])[0]
            self.rows, self.test = self.rows.iloc[kept], self.rows.iloc[held]

    def new_model(self) -> Model:
        features = Features(*self.features)
        if self.kind == "classification":
            model: Model = Classifier(features, self.columns, self.classes)
        elif self.kind == "forecasting":
            model = Forecaster(features, self.columns, self.target, self.forecasting)
        else:
            model = Model(features, self.columns)
        used = [*self.features[0], *([self.target] if self.kind == "forecasting" else [])]
        used += [*self.ids, *_as_list(self.forecasting.get("time_column_name"))]
        model.formats = {name: self.reader.formats[name] for name in used if name in self.reader.formats}
        return model

    def truth(self, rows: Any) -> Any:
        """The target as numbers; of classes, their positions."""
        if self.kind == "classification":
            return pandas.Index([as_text(label) for label in self.classes.tolist()]).get_indexer(rows[self.target].map(as_text))
        return rows[self.target].to_numpy(float)

    def weights(self, rows: Any) -> Any:
        return rows[self.weight].to_numpy(float) if self.weight in rows else None

    def folds(self) -> list[tuple[Any, Any]]:
        """Pairs of rows to learn from, and rows to be judged by."""
        if self.validation is not None:
            return [(self.rows, self.validation)]
        if self.fold_columns:
            return [(self.rows[self.rows[name] == 1], self.rows[self.rows[name] == 0]) for name in self.fold_columns]
        count = self.settings.get("n_cross_validations")
        share = self.settings.get("validation_data_size")
        if not isinstance(count, int):
            share = share or (0.1 if len(self.rows) > 20_000 and self.kind != "forecasting" else None)
            count = 1 if share else 5 if len(self.rows) < 1000 and self.kind != "forecasting" else 3
        return [(self.rows.iloc[kept], self.rows.iloc[held]) for kept, held in self._split_rows(count, share)]

    def _prepare_target(self, table: Any, name: str) -> Any:
        table = table.rename(columns=str)
        time = self.forecasting.get("time_column_name")
        require_columns(table, [self.target, *_as_list(time), *self.ids], name)
        table = table if table.index.is_unique and table.index.dtype.kind == "i" else table.reset_index(drop=True)
        target = self._convert_column(table[self.target], name)
        if target.hasnans:
            self.notes.append(f"{name}: rows without a value of `{self.target}` are left out: {target.isna().sum()}")
        table = table[target.notna()]
        target = target.dropna().infer_objects()
        if len(table) < (MIN_ROWS if name == "training_data" else 1):
            raise UnusableRows(f"{name} has only {len(table)} rows with a `{self.target}`; AutoML needs more")
        columns = {column: target if column == self.target else self._convert_column(table[column], name) for column in table}
        table = pandas.DataFrame(columns).reset_index(drop=True)
        numeric = [] if self.kind == "classification" else [self.target]
        if self.weight in table:
            numeric.append(self.weight)
        for column in numeric:
            wrong = table[column][~numpy.isfinite(pandas.to_numeric(table[column], errors="coerce").astype(float))]
            if len(wrong):
                raise UnusableRows(f"{name}: `{column}` must have finite numbers, but has {wrong.iloc[0]}; correct it")
            table[column] = table[column].astype(float)
        if name == "training_data" and table[self.target].nunique() < 2:
            raise UnusableRows(f"`{self.target}` has the same value in all rows, so there is nothing to learn")
        return self._resample(table, time, name) if time else table

    def _convert_column(self, column: Any, table: str) -> Any:
        """The values of a column. The training table comes first, and its formats hold for the others."""
        reader = self.reader
        name = column.name
        wanted = self._wanted_type(column.name)
        # Parquet has these types, and later rows may have them as text.
        wanted = wanted or {"date": "datetime", "boolean": "boolean"}.get(pandas.api.types.infer_dtype(column))
        is_label = name == self.target and self.kind == "classification"
        time = self.forecasting.get("time_column_name")
        noted = len(self.notes)
        try:
            if column.dtype.kind == "M":
                reader.formats.setdefault(name, Dates(reader.date_order))
            elif column.dtype.kind in "iuf" and wanted != "datetime" and isinstance(reader.formats.get(name, Numbers()), Numbers):
                reader.formats.setdefault(name, Numbers(unit=""))
            elif known := reader.formats.get(name, wanted):
                column = reader.convert(column, known, allows_strays=not is_label and name != time)
            elif holds_text(column) and table == "training_data":
                is_feature = not (is_label or name in self.ids or name in self.named or name in self.left_out)
                column = reader.guess(column, is_feature)
        except TableError as error:
            advice = "; if these are classes, the task is classification" if name == self.target and not is_label else ""
            raise UnusableRows(f"{table}: {error}{advice}") from None
        if table != "training_data":
            self.notes[noted:] = [f"{table}: {note}" for note in self.notes[noted:]]
        return without_zone(column) if column.dtype.kind == "M" else with_nan(column)

    def _wanted_type(self, name: str) -> str | None:
        if name == self.forecasting.get("time_column_name"):
            return "datetime"
        if name == self.weight or name == self.target and self.kind != "classification":
            return "number"
        if name in self.named:
            return {"numeric": "number", "datetime": "datetime", "text": "string", "ignore": "string"}.get(self.named[name])
        return self.reader.types.get(name)

    def _find_classes(self, labels: Any) -> Any:
        count = labels.nunique()
        if count > max(20, len(labels) / 3):
            raise UnusableRows(f"`{self.target}` has {count} values in {len(labels)} rows; for amounts the task is regression")
        if labels.dtype.kind == "f" and (labels % 1 == 0).all():
            labels = labels.astype(int)
        classes = numpy.unique(labels.to_numpy() if labels.dtype.kind in "biuf" else labels.map(as_text).to_numpy(object))
        positive = self.settings.get("positive_label")
        if isinstance(positive, str):
            positive = self.settings["positive_label"] = trimmed(positive)
        if positive is not None and as_text(positive) not in map(as_text, classes.tolist()):
            raise UnusableRows(f"positive_label: `{self.target}` has no class `{positive}`")
        return classes

    def _select_features(self, given: dict[str, Any]) -> tuple[dict[str, str], dict[str, dict[str, Any]], list[str]]:
        named = self.named
        blocked = given.get("blocked_transformers") or []
        imputers = {name: imputer.get("parameters") or {} for imputer in given.get("imputers") or [] for name in imputer["fields"]}
        require_columns(self.rows, [*named, *imputers], "featurization")
        kinds = {}
        for name in self.columns:
            kind = named.get(name) or ("categorical" if name in self.ids else _classify_column(self.rows[name], self.kind))
            if given.get("mode") == "off" and self.kind != "forecasting" and self.rows[name].dtype.kind not in "biuf":
                raise UnusableRows(f"featurization is off, but `{name}` has no numbers; set `featurization.mode: auto`")
            if (kind == "text" and "tf_idf" in blocked) or (
                kind == "categorical" and {"one_hot_encoder", "label_encoder"} <= set(blocked)
            ):
                kind = "its transformers are blocked"
            if kind in ("numeric", "categorical", "datetime", "text"):
                kinds[name] = kind
            else:
                self.left_out[name] = "the job ignores it" if kind == "ignore" else kind
        counters = [name for name, why in self.left_out.items() if why == COUNTS_ROWS]
        if counters and not kinds:
            self.notes.append(f"`{counters[0]}` seems to number the rows, and is used only because no other column is left")
            kinds[counters[0]] = "numeric"
            del self.left_out[counters[0]]
        if not kinds:
            reasons = [f"`{name}`: {why}" for name, why in self.left_out.items()][:10] or ["check the delimiter of the file"]
            raise UnusableRows(
                "; ".join([f"no column is left from which `{self.target}` could be learnt", *reasons, *self.notes[:5]])
            )
        return kinds, imputers, blocked

    def _split_rows(self, count: int, share: float | None) -> list[tuple[Any, Any]]:
        if self.kind == "forecasting":
            return self._split_by_time(count, share)
        truth = self.truth(self.rows)
        if count > len(truth):
            raise UnusableRows(f"{len(truth)} rows are too few for {count} folds; lower `n_cross_validations`")
        sizes = numpy.unique(truth, return_counts=True)[1]
        if share:
            fits = sizes.min() > 1 and min(share, 1 - share) * len(truth) >= len(sizes)
            split = (
                model_selection.StratifiedShuffleSplit if self.kind == "classification" and fits else model_selection.ShuffleSplit
            )
            return list(split(count, test_size=share, random_state=0).split(truth, truth))
        fits = self.kind == "classification" and sizes.max() >= count
        split = model_selection.StratifiedKFold if fits else model_selection.KFold
        return list(split(count, shuffle=True, random_state=0).split(truth, truth))

    def _split_by_time(self, count: int, share: float | None) -> list[tuple[Any, Any]]:
        """Each fold learns from the past of each series, and is judged by the horizon that follows."""
        times = self.rows.groupby(self.ids or numpy.zeros(len(self.rows)), dropna=False)[self.forecasting["time_column_name"]]
        from_end = times.rank(ascending=False).to_numpy()
        length = times.transform("size").to_numpy()
        horizon = numpy.ceil(length * share) if share else self.forecasting["forecast_horizon"]
        step = self.forecasting.get("cv_step_size") or horizon
        is_long = length >= horizon + step * (count - 1) + 5
        if not is_long.any():
            raise UnusableRows(f"no series is long enough for {count} folds; lower `n_cross_validations` or `forecast_horizon`")
        if not is_long.all():
            self.notes.append(
                f"{(~is_long).sum()} rows are of series that are too short to judge a model by; it only learns from them"
            )
        ends = [step * fold for fold in range(count)]
        return [
            (
                numpy.flatnonzero(~is_long | (from_end > end + horizon)),
                numpy.flatnonzero(is_long & (from_end > end) & (from_end <= end + horizon)),
            )
            for end in ends
        ]

    def _resample(self, table: Any, time: str, name: str) -> Any:
        """The table in the order of its times, with one row for each series and time."""
        if table[time].isna().any():
            raise UnusableRows(f"{name}: some rows have no `{time}`; remove them")
        how = self.forecasting.get("target_aggregate_function")
        frequency = self._parse_frequency()
        if how and how != "none":
            others = [column for column in table if column not in (time, *self.ids)]
            ways = {column: "mean" if pandas.api.types.is_numeric_dtype(table[column]) else "first" for column in others}
            groups = table.groupby([*self.ids, pandas.Grouper(key=time, freq=frequency)])
            table = groups.agg({**ways, self.target: how})[groups.size() > 0].reset_index()
        twice = table[time][table.duplicated([*self.ids, time])]
        if len(twice):
            raise UnusableRows(
                f"{name} has several rows for {twice.iloc[0]}; name the columns that tell its series apart "
                "(`time_series_id_column_names`), or set `target_aggregate_function` and `frequency`"
            )
        return table.sort_values(time, kind="stable", ignore_index=True)

    def _parse_frequency(self) -> str | None:
        written = self.forecasting.get("frequency") or ""
        unit = written.lstrip("0123456789")
        frequency = written[: len(written) - len(unit)] + FREQUENCIES.get(unit, unit)
        try:
            return pandas.tseries.frequencies.to_offset(frequency).freqstr if frequency else None
        except ValueError:
            raise UnusableRows(f"`{written}` is no frequency; write one such as H, D, B, W, MS or QS") from None

    def _complete_forecasting(self) -> None:
        given = self.forecasting
        time = self.forecasting["time_column_name"]
        series = [pandas.DatetimeIndex(part[time]) for _, part in split_series(self.rows, self.ids)]
        longest = max(series, key=len)
        stated = self._parse_frequency()
        # With gaps pandas finds no frequency in the whole series, but in parts of it.
        parts = (longest[at : at + size] for size in (len(longest), 8, 3) for at in range(min(len(longest) - size + 1, 200)))
        found = (pandas.infer_freq(part) for part in parts if len(part) > 2)
        # `W` means Sundays to pandas, and any day to people.
        likely = [stated, f"W-{longest[0].day_name()[:3].upper()}"] if stated == "W-SUN" else [stated] if stated else found
        fits = (
            frequency
            for frequency in likely
            if frequency and all(times.isin(pandas.date_range(times[0], times[-1], freq=frequency)).all() for times in series)
        )
        given["frequency"] = next(fits, None)
        if not given["frequency"]:
            steps = f"steps of {stated}" if stated else "regular steps"
            raise UnusableRows(f"the times in `{time}` are not in {steps}; set `frequency` and `target_aggregate_function`")
        defaults = {"forecast_horizon": 1, "seasonality": SEASONS.get(given["frequency"].split("-")[0], 1)}
        given.update({key: value for key, value in defaults.items() if not isinstance(given.get(key), int)})
        if not isinstance(given.get("target_rolling_window_size"), int):
            given["target_rolling_window_size"] = max(given["seasonality"], 3)
        lags = given.get("target_lags", "auto")
        given["target_lags"] = (
            sorted({1, 2, 3, given["seasonality"], 2 * given["seasonality"]}) if lags == "auto" else _as_list(lags)
        )
        if country := given.get("country_or_region_for_holidays"):
            import holidays

            if country not in holidays.list_supported_countries():
                raise UnusableRows(f"the holidays of `{country}` are not known; write a code such as US or DE")
        self.notes.append(f"{len(series)} series in steps of {given['frequency']}, with a season of {given['seasonality']}")


def _as_list(value: Any) -> list[Any]:
    return value if isinstance(value, list) else [] if value is None else [value]


def _counts_rows(values: Any, task: str) -> bool:
    """In a table that was sorted by its target when it was numbered, such a column gives the target away."""
    if values.dtype.kind not in "iuf" or not (values % 1 == 0).all() or values.nunique() < max(0.95 * len(values), MIN_ROWS):
        return False
    # pandas writes the first name.
    if re.fullmatch(r"Unnamed: 0|(?i:(.*[_ ])?id)|.*[a-z]I[dD]", values.name):
        return True
    # Rows may have been deleted or shuffled since. A forecast is judged on later rows, so there a counter is an honest trend.
    is_sorted = values.is_monotonic_increasing or values.is_monotonic_decreasing
    return task != "forecasting" and (numpy.diff(numpy.unique(values)) == 1).mean() >= (0.5 if is_sorted else 0.9)


def _classify_column(column: Any, task: str) -> str:
    """The kind of a column, or why it is of no use."""
    values = column.dropna()
    if values.empty:
        return "it is empty"
    if column.dtype.kind == "M":
        return "datetime"
    if _counts_rows(values, task):
        return COUNTS_ROWS
    if pandas.api.types.is_numeric_dtype(column) or pandas.api.types.infer_dtype(values) in ("decimal", "boolean"):
        return "numeric"
    text = values.astype(str)
    if text.nunique() > 32 and text.str.count(r"\w\w+").mean() > 3:
        return "text"
    return "each row has another value, as in a column of names" if text.is_unique and len(text) > MIN_ROWS else "categorical"
