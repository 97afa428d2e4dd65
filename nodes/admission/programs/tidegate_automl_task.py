"""What AutoML is asked to learn: the rows, the kinds of their columns, and the folds on which a model is judged."""

from __future__ import annotations

import re
from typing import Any

import numpy
import pandas
from sklearn import model_selection

from tidegate_automl_model import Classifier, Features, Forecaster, Model, UnusableRows, as_text, as_times, series_of
from tidegate_mltable import require_columns

# The steps in the season of a frequency.
SEASONS = {"min": 60, "h": 24, "D": 7, "B": 5, "W": 52, "MS": 12, "ME": 12, "QS": 4, "QE": 4}
# Azure has the letters that pandas once had.
FREQUENCIES = {"H": "h", "T": "min", "S": "s", "M": "ME", "Q": "QE", "Y": "YE", "A": "YE", "AS": "YS"}
MIN_ROWS = 10


class Task:
    """All trials of a job divide the rows alike, so their scores can be compared."""

    def __init__(self, settings: dict[str, Any], tables: dict[str, Any]) -> None:
        self.settings, self.target, self.weight = settings, settings["target_column_name"], settings.get("weight_column_name")
        self.forecasting = dict(settings.get("forecasting") or {})
        self.ids = self.forecasting["time_series_id_column_names"] = _listed(self.forecasting.get("time_series_id_column_names"))
        self.marks = settings.get("cv_split_column_names") or []
        self.commas = tables["training_data"].attrs.get("commas", {})
        tables = {name: self._with_target(table, name) for name, table in tables.items()}
        self.rows, self.validation, self.test = tables["training_data"], tables.get("validation_data"), tables.get("test_data")
        self.kind = settings["task"]
        if self.kind == "classification":
            self.classes = self._classes(pandas.concat([table[self.target] for table in tables.values()]))
        if self.kind == "forecasting":
            self._complete_forecasting()
        if settings.get("test_data_size"):
            kept, held = self._splits(1, settings["test_data_size"])[0]
            self.rows, self.test = self.rows.iloc[kept], self.rows.iloc[held]
        others = [self.target, self.weight, *self.marks, *_listed(self.forecasting.get("features_unknown_at_forecast_time"))]
        require_columns(self.rows, [name for name in others if name], "training_data")
        self.columns = [name for name in self.rows if name not in others]
        self.features = self._features(settings.get("featurization") or {})

    def new_model(self) -> Model:
        features = Features(*self.features)
        if self.kind == "classification":
            model: Model = Classifier(features, self.columns, self.classes)
        elif self.kind == "forecasting":
            model = Forecaster(features, self.columns, self.target, self.forecasting)
        else:
            model = Model(features, self.columns)
        model.numbers = {name: self.commas.get(name) for name in self.rows.select_dtypes("number")}
        return model

    def truth(self, rows: Any) -> Any:
        """The target as numbers; of classes, their positions."""
        if self.kind == "classification":
            return pandas.Index([as_text(it) for it in self.classes.tolist()]).get_indexer(rows[self.target].map(as_text))
        return rows[self.target].to_numpy(float)

    def weights(self, rows: Any) -> Any:
        return rows[self.weight].to_numpy(float) if self.weight in rows else None

    def folds(self) -> list[tuple[Any, Any]]:
        """Pairs of rows to learn from, and rows to be judged by."""
        if self.validation is not None:
            return [(self.rows, self.validation)]
        if self.marks:
            return [(self.rows[self.rows[name] == 1], self.rows[self.rows[name] == 0]) for name in self.marks]
        count, share = self.settings.get("n_cross_validations"), self.settings.get("validation_data_size")
        if not isinstance(count, int):
            share = share or (0.1 if len(self.rows) > 20_000 and self.kind != "forecasting" else None)
            count = 1 if share else 5 if len(self.rows) < 1000 and self.kind != "forecasting" else 3
        return [(self.rows.iloc[kept], self.rows.iloc[held]) for kept, held in self._splits(count, share)]

    def _with_target(self, table: Any, name: str) -> Any:
        table = table.rename(columns=str)
        time = self.forecasting.get("time_column_name")
        require_columns(table, [self.target, *_listed(time), *self.ids], name)
        if lacking := int(table[self.target].isna().sum()):
            print(f"{name}: {lacking} rows have no `{self.target}`, and are left out")
        table = table[table[self.target].notna()].reset_index(drop=True)
        if len(table) < (MIN_ROWS if name == "training_data" else 1):
            raise UnusableRows(f"{name} has only {len(table)} rows with a `{self.target}`; AutoML needs more")
        for column in [self.target] * (self.settings["task"] != "classification") + [self.weight] * (self.weight in table):
            wrong = table[column][~numpy.isfinite(pandas.to_numeric(table[column], errors="coerce").astype(float))]
            if len(wrong):
                advice = "; if these are classes, the task is classification" if column == self.target else ""
                raise UnusableRows(f"{name}: `{column}` must have numbers, but has {wrong.iloc[0]!r}{advice}")
            table[column] = table[column].astype(float)
        if name == "training_data" and table[self.target].nunique() < 2:
            raise UnusableRows(f"`{self.target}` has the same value in all rows, so there is nothing to learn")
        return self._in_steps(table, time, name) if time else table

    def _classes(self, labels: Any) -> Any:
        count = labels.nunique()
        if count > max(20, len(labels) / 3):
            raise UnusableRows(f"`{self.target}` has {count} values in {len(labels)} rows; for amounts the task is regression")
        if labels.dtype.kind == "f" and (labels % 1 == 0).all():
            labels = labels.astype(int)
        classes = numpy.unique(labels.to_numpy() if labels.dtype.kind in "biuf" else labels.map(as_text).to_numpy(object))
        positive = self.settings.get("positive_label")
        if positive is not None and as_text(positive) not in map(as_text, classes.tolist()):
            raise UnusableRows(f"positive_label: `{self.target}` has no class `{positive}`")
        return classes

    def _features(self, given: dict[str, Any]) -> tuple[dict[str, str], dict[str, dict[str, Any]], list[str]]:
        named, blocked = given.get("column_name_and_types") or {}, given.get("blocked_transformers") or []
        imputers = {name: it.get("parameters") or {} for it in given.get("imputers") or [] for name in it["fields"]}
        require_columns(self.rows, [*named, *imputers], "featurization")
        kinds = {}
        for name in self.columns:
            kind = named.get(name) or ("categorical" if name in self.ids else _kind(self.rows[name]))
            if given.get("mode") == "off" and self.kind != "forecasting" and self.rows[name].dtype.kind not in "biuf":
                raise UnusableRows(f"featurization is off, but `{name}` has no numbers; set `featurization.mode: auto`")
            if (kind == "text" and "tf_idf" in blocked) or (
                kind == "categorical" and {"one_hot_encoder", "label_encoder"} <= set(blocked)
            ):
                kind = "its transformers are blocked"
            if kind in ("numeric", "categorical", "datetime", "text"):
                kinds[name] = kind
            else:
                print(f"the column `{name}` is left out: {'its type is Ignore' if kind == 'ignore' else kind}")
        if not kinds:
            raise UnusableRows(f"no column is left from which `{self.target}` could be learnt; check the delimiter of the file")
        for kind in ("categorical", "datetime", "text"):
            if names := [name for name in kinds if kinds[name] == kind]:
                print(f"{kind} columns: {', '.join(names)}")
        return kinds, imputers, blocked

    def _splits(self, count: int, share: float | None) -> list[tuple[Any, Any]]:
        if self.kind == "forecasting":
            return self._origins(count, share)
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

    def _origins(self, count: int, share: float | None) -> list[tuple[Any, Any]]:
        """Each fold learns from the past of each series, and is judged by the horizon that follows."""
        times = self.rows.groupby(self.ids or numpy.zeros(len(self.rows)), dropna=False)[self.forecasting["time_column_name"]]
        from_end, length = times.rank(ascending=False).to_numpy(), times.transform("size").to_numpy()
        horizon = numpy.ceil(length * share) if share else self.forecasting["forecast_horizon"]
        step = self.forecasting.get("cv_step_size") or horizon
        is_long = length >= horizon + step * (count - 1) + 5
        if not is_long.any():
            raise UnusableRows(f"no series is long enough for {count} folds; lower `n_cross_validations` or `forecast_horizon`")
        if not is_long.all():
            print(f"{(~is_long).sum()} rows are of series that are too short to judge a model by; it only learns from them")
        ends = [step * fold for fold in range(count)]
        return [
            (
                numpy.flatnonzero(~is_long | (from_end > end + horizon)),
                numpy.flatnonzero(is_long & (from_end > end) & (from_end <= end + horizon)),
            )
            for end in ends
        ]

    def _in_steps(self, table: Any, time: str, name: str) -> Any:
        """The table in the order of its times, with one row for each series and time."""
        try:
            table[time] = as_times(table[time])
        except ValueError as error:
            raise UnusableRows(f"{name}: `{time}` must have times: {error}") from None
        if table[time].isna().any():
            raise UnusableRows(f"{name}: some rows have no `{time}`; remove them")
        how, frequency = self.forecasting.get("target_aggregate_function"), self._frequency()
        if how and how != "none":
            others = [it for it in table if it not in (time, *self.ids)]
            ways = {it: "mean" if pandas.api.types.is_numeric_dtype(table[it]) else "first" for it in others}
            groups = table.groupby([*self.ids, pandas.Grouper(key=time, freq=frequency)])
            table = groups.agg({**ways, self.target: how})[groups.size() > 0].reset_index()
        twice = table[time][table.duplicated([*self.ids, time])]
        if len(twice):
            raise UnusableRows(
                f"{name} has several rows for {twice.iloc[0]}; name the columns that tell its series apart "
                "(`time_series_id_column_names`), or set `target_aggregate_function` and `frequency`"
            )
        return table.sort_values(time, kind="stable", ignore_index=True)

    def _frequency(self) -> str | None:
        written = self.forecasting.get("frequency") or ""
        letters = written.lstrip("0123456789")
        frequency = written[: len(written) - len(letters)] + FREQUENCIES.get(letters, letters)
        try:
            return pandas.tseries.frequencies.to_offset(frequency).freqstr if frequency else None
        except ValueError:
            raise UnusableRows(f"`{written}` is no frequency; write one such as H, D, B, W, MS or QS") from None

    def _complete_forecasting(self) -> None:
        given, time = self.forecasting, self.forecasting["time_column_name"]
        series = [pandas.DatetimeIndex(part[time]) for _, part in series_of(self.rows, self.ids)]
        longest, stated = max(series, key=len), self._frequency()
        # With gaps pandas finds no frequency in the whole series, but in parts of it.
        parts = (longest[at : at + size] for size in (len(longest), 8, 3) for at in range(min(len(longest) - size + 1, 200)))
        found = (pandas.infer_freq(part) for part in parts if len(part) > 2)
        # `W` means Sundays to pandas, and any day to people.
        likely = [stated, f"W-{longest[0].day_name()[:3].upper()}"] if stated == "W-SUN" else [stated] if stated else found
        fits = (
            it for it in likely if it and all(times.isin(pandas.date_range(times[0], times[-1], freq=it)).all() for times in series)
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
            sorted({1, 2, 3, given["seasonality"], 2 * given["seasonality"]}) if lags == "auto" else _listed(lags)
        )
        if country := given.get("country_or_region_for_holidays"):
            import holidays

            if country not in holidays.list_supported_countries():
                raise UnusableRows(f"the holidays of `{country}` are not known; write a code such as US or DE")
        print(f"{len(series)} series in steps of {given['frequency']}, with a season of {given['seasonality']}")


def _listed(value: Any) -> list[Any]:
    return value if isinstance(value, list) else [] if value is None else [value]


def _kind(column: Any) -> str:
    """The kind of a column, or why it is of no use."""
    if pandas.api.types.is_datetime64_any_dtype(column):
        return "datetime"
    values = column.dropna()
    # In a table that is sorted by its target, such a column gives that away. pandas writes the first.
    if re.fullmatch(r"Unnamed: 0|(?i:(.*[_ ])?id)|.*[a-z]I[dD]", column.name) and column.dtype.kind in "iu" and column.is_unique:
        return "it numbers the rows"
    if values.empty:
        return "it is empty"
    if pandas.api.types.is_numeric_dtype(column) or pandas.api.types.infer_dtype(values) == "decimal":
        return "numeric"
    text = values.astype(str)
    if text.str.fullmatch(r"(\d{4}-\d\d-\d\d|\d\d?[./]\d\d?[./]\d{4})([ T]\d\d?:\d\d.*)?").all():
        try:
            as_times(values)
            return "datetime"
        except ValueError:
            pass
    if text.nunique() > 32 and text.str.count(r"\w\w+").mean() > 3:
        return "text"
    return "each row has another value, as in a column of names" if text.is_unique and len(text) > MIN_ROWS else "categorical"
