"""The programs of an AutoML trial, without a cluster. `tests/soak/automl.rs` runs this with their packages."""

import json
from pathlib import Path

import mlflow
import numpy
import openpyxl
import pandas
import pyarrow.parquet
import pytest
import tidegate_automl_search as search
from sklearn import datasets, metrics
from tidegate_automl_model import UnusableRows
from tidegate_automl_scores import Judge
from tidegate_automl_task import Task, create_training_reader
from tidegate_columns import TableError
from tidegate_mlflow import MlflowModel
from tidegate_mltable import list_table_files, read_table

TREES = ["light_gbm", "random_forest", "extreme_random_trees", "gradient_boosting", "decision_tree", "knn", "sgd"]
CLASSIFIERS = [
    "logistic_regression",
    "xg_boost_classifier",
    "svm",
    "linear_svm",
    "bernoulli_naive_bayes",
    "multinomial_naive_bayes",
]
REGRESSORS = ["elastic_net", "lasso_lars", "xg_boost_regressor"]
METRICS = {"classification": "accuracy", "regression": "r2_score", "forecasting": "normalized_root_mean_squared_error"}


@pytest.fixture
def trial(tmp_path, monkeypatch):
    """Runs a trial, and gives the last value of each metric, and the model as MLflow loads it."""
    logged = {}
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("TIDEGATE_CHECKPOINT_DIR", str(tmp_path))
    monkeypatch.setattr(mlflow, "log_metric", lambda name, value, step: logged.update({name: value, "step": step}))
    monkeypatch.setattr(mlflow, "log_metrics", logged.update)
    monkeypatch.setattr(mlflow, "log_params", logged.update)

    def run(task, learner, rows, test=None, **more):
        reader = create_training_reader(settings(task, **more))
        rows = read_table(rows, reader) if isinstance(rows, Path) else rows
        tables = {"training_data": rows} if test is None else {"training_data": rows, "test_data": test}
        search.run(Task(settings(task, **more), tables, reader), learner, 0, tmp_path / "model")
        return logged, mlflow.pyfunc.load_model(str(tmp_path / "model"))

    return run


def settings(task, **more):
    return dict(task=task, target_column_name="y", primary_metric=METRICS[task], seconds=0.4, early_termination=True) | more


def customers(count):
    """Columns of each kind, with gaps. `y` follows from `age` and `plan`."""
    random = numpy.random.default_rng(count)
    age = random.uniform(20, 70, count)
    plan = random.choice(["None", "small", "large"], count)
    rows = pandas.DataFrame({"id": [f"c{n}" for n in range(count)], "age": age, "plan": plan, "noise": random.normal(size=count)})
    rows["since"] = pandas.date_range("2020-01-01", periods=count).strftime("%d.%m.%Y")
    rows["note"] = [" ".join(random.choice(["called", "about", "the", "bill", "late", "again"], 6)) for _ in range(count)]
    rows.loc[::9, ["noise", "note"]] = None
    return rows.assign(y=age + 40 * (plan == "large"))


def sales():
    """Two shops that grow, with a week's cycle and a missing day."""
    day = numpy.arange(140)
    shop = lambda name, size: {
        "shop": name,
        "day": pandas.date_range("2024-01-01", periods=140),
        "y": size * (50 + day / 5 + 9 * (day % 7)),
    }
    rows = pandas.concat([pandas.DataFrame(shop("a", 1)), pandas.DataFrame(shop("b", 100))]).drop(index=30)
    return rows[rows.index < 133], rows[rows.index >= 133]


@pytest.mark.parametrize("learner", TREES + CLASSIFIERS)
def test_each_classifier_learns_from_columns_of_each_kind(trial, learner):
    rows, test = (frame.assign(y=numpy.where(frame.y > 72, "stays", "None")) for frame in (customers(300), customers(100)))
    rows.loc[0, "y"] = "rare"
    logged, model = trial("classification", learner, rows, test, positive_label="stays")
    assert (model.predict(test.drop(columns="y")) == test.y).mean() == logged["test_accuracy"] > 0.7


@pytest.mark.parametrize("learner", TREES + REGRESSORS)
def test_each_regressor_learns_from_columns_of_each_kind(trial, learner):
    logged, model = trial("regression", learner, customers(300), test := customers(100), explain=True)
    assert metrics.r2_score(test.y, model.predict(test)) == pytest.approx(logged["test_r2_score"])
    assert logged["test_r2_score"] > 0.2
    assert set(pandas.read_csv("outputs/importances.csv").column[:2]) == {"plan", "age"}


@pytest.mark.parametrize(
    ("learner", "max_error"),
    dict(light_gbm=0.25, elastic_net=0.03, exponential_smoothing=0.03, seasonal_naive=0.03, auto_arima=0.3, naive=0.5).items(),
)
def test_forecasts_continue_each_series(trial, learner, max_error):
    rows, test = sales()
    given = dict(
        time_column_name="day", time_series_id_column_names="shop", forecast_horizon=7, country_or_region_for_holidays="US"
    )
    logged, model = trial("forecasting", learner, rows, test, forecasting=given, seconds=3)
    assert logged["test_normalized_root_mean_squared_error"] < max_error
    queries = test[["shop", "day"]].astype(str)
    assert model.predict(queries[::-3]) == pytest.approx(model.predict(queries)[::-3])
    with pytest.raises(ValueError, match="forecasts steps of D after 2024-05-12"):
        model.predict(rows[["shop", "day"]])


def test_forecast_folds_do_not_leak_future_data():
    given = dict(time_column_name="day", time_series_id_column_names="shop", forecast_horizon=7)
    folds = Task(settings("forecasting", forecasting=given), {"training_data": sales()[0]}).folds()
    assert [(len(held), (held.day.min() - learnt.day.max()).days) for learnt, held in folds] == [(14, 1)] * 3


def test_a_later_attempt_resumes_from_the_best_settings(trial, tmp_path):
    (tmp_path / "search.json").write_text(json.dumps({"seconds": 60, "step": 17, "config": {"alpha": 0.0123}}))
    logged, _ = trial("regression", "lasso_lars", customers(100))
    assert (logged["step"], logged["alpha"]) == pytest.approx((18, 0.0123))


def test_a_large_table_is_sampled_for_the_search_but_the_final_fit_uses_all_rows(trial):
    features, target = datasets.make_classification(60_000, 4, n_redundant=0, random_state=0)
    logged, model = trial("classification", "decision_tree", pandas.DataFrame(features).assign(y=target))
    assert model.get_raw_model().estimator.tree_.n_node_samples[0] == 60_000
    assert (model.predict(features) == target).mean() == pytest.approx(logged["accuracy"], abs=0.05)


def test_scores_match_scikit_learn():
    random = numpy.random.default_rng(0)
    rows = pandas.DataFrame({"x": range(90), "y": random.integers(3, size=90), "w": random.uniform(size=90)})
    chances = random.dirichlet([1, 1, 1], 90)
    weighted = {"sample_weight": rows.w}
    scores = Judge(Task(settings("classification", weight_column_name="w"), {"training_data": rows}), rows).scores(chances)
    area = metrics.roc_auc_score(rows.y, chances, multi_class="ovr", average="weighted", **weighted)
    assert (scores["AUC_weighted"], scores["log_loss"]) == pytest.approx((area, metrics.log_loss(rows.y, chances, **weighted)))
    scores = Judge(Task(settings("regression"), {"training_data": rows}), rows).scores(chances[:, 0])
    assert scores["normalized_root_mean_squared_error"] == pytest.approx(metrics.root_mean_squared_error(rows.y, chances[:, 0]) / 2)


@pytest.mark.parametrize(
    ("task", "more", "message"),
    [
        ("regression", {"target_column_name": "Age"}, "no column `Age`. The columns are id, age, .* did you mean `age`"),
        ("regression", {"target_column_name": "plan"}, "the task is classification"),
        ("classification", {}, "the task is regression"),
        ("regression", {"featurization": {"mode": "off"}}, "set `featurization.mode: auto`"),
        ("forecasting", {"forecasting": {"time_column_name": "plan"}}, "row 1 of `plan` has .* not a date"),
        ("forecasting", {"forecasting": {"time_column_name": "since", "frequency": "W"}}, "target_aggregate_function"),
    ],
)
def test_errors_for_unusable_training_data_suggest_a_fix(task, more, message):
    with pytest.raises((UnusableRows, TableError), match=message):
        Task(settings(task, **more), {"training_data": customers(50)})


def table(folder, **files):
    for name, text in files.items():
        (folder / name.replace("_", ".")).write_text(text)
    return read_table(folder).astype(object).fillna("gap").to_dict("list")


def test_semicolons_and_decimal_commas_are_understood(tmp_path):
    found = table(tmp_path, a_csv="\ufeffPreis;Land;n\n1.234,5;NA;1,250\nn/a;DE;2\n")
    assert found == {"Preis": [1234.5, "gap"], "Land": ["NA", "DE"], "n": [1.25, 2]}
    assert table(tmp_path, a_csv='a,b\n"1,250","0,5"\n3,"1,25"\n') == {"a": [1250, 3], "b": [0.5, 1.25]}


def test_a_model_accepts_the_number_format_of_its_training_file(trial, tmp_path):
    file = tmp_path / "rows.csv"
    file.write_text("id;size;y\n" + "".join(f"{size};{size}.000,5;{size}\n" for size in range(1, 60)))
    _, model = trial("regression", "elastic_net", file)
    found = model.predict(pandas.DataFrame({"size": ["10.000,5", "20.000", 30_000.5, "n/a"]}))
    assert found == pytest.approx([10, 20, 30, 30], abs=0.5)


def test_a_deployed_model_parses_a_row_like_its_training_table(trial, tmp_path):
    file = tmp_path / "rows.csv"
    rents = {"02134": 900, "10115": 300, "NA": 0}
    rows = (f"{code};{size}.000,5;{rent + size}\n" for size in range(1, 30) for code, rent in rents.items())
    file.write_text("zip;size;y\n" + "".join(rows))
    _, model = trial("regression", "lasso_lars", file)
    assert model.predict(pandas.DataFrame({"zip": [2134], "size": [20_000]})) == pytest.approx([920], abs=2)
    deployed = MlflowModel(str(tmp_path / "model"))
    for code, rent in rents.items():
        file.write_text(f"zip;size\n{code};20.000\n")
        assert deployed.run([str(file)])[0].tolist() == pytest.approx([rent + 20], abs=2)
    for text in ["zip,size\n10115,20.125\n", "zip;size\n10115;20.5\n"]:
        file.write_text(text)
        assert deployed.run([str(file)])[0].tolist() == pytest.approx([300], abs=2)


def test_workbooks_and_parquet_files_are_read_without_losing_digits(tmp_path):
    book = openpyxl.Workbook()
    for row in [["Rents"], [], ["zip", "area"], [2134, 1.5], ["10115", "#DIV/0!"]]:
        book.active.append(row)
    book.active["A4"].number_format = "00000"
    book.save(tmp_path / "rents.xlsx")
    assert table(tmp_path) == {"zip": ["02134", "10115"], "area": [1.5, "gap"]}
    pyarrow.parquet.write_table(pyarrow.table({"id": [2**60 + 1, None], "zip": ["1", "2"]}), tmp_path / "ids.parquet")
    assert table(tmp_path) == {"id": [2**60 + 1, "gap"], "zip": ["1", "2"]}


def test_mltable_paths_and_transformations_are_applied(tmp_path):
    steps = "[read_delimited: {header: from_first_file}, convert_column_types: [{columns: zip, column_type: string}], drop_columns: b, skip: 1]"
    found = table(
        tmp_path, a_csv="zip,b\n01,1\n02,2\n", b_csv="03,3\n", MLTable=f"paths: [pattern: '*.csv']\ntransformations: {steps}"
    )
    assert found == {"zip": ["02", "03"]}
    assert [file.name for file in list_table_files(tmp_path)] == ["a.csv", "b.csv"]
    pandas.DataFrame({"a": [1, 2]}).to_parquet(tmp_path / "rows")
    assert table(tmp_path, MLTable="paths: [file: rows]\ntransformations: [read_parquet, take: 1]") == {"a": [1]}


@pytest.mark.parametrize(
    ("path", "steps", "message"),
    [
        ("a.csv", "read_delimited: {delimiter: ','}", "has ';' between its columns"),
        ("a.csv", "read_delimited, filter: x", "`filter` is not supported"),
        ("a.csv", "read_delimited, convert_column_types: [{columns: b, column_type: int}]", "row 1 of `b` has 'x'"),
        ("a.csv", "read_delimited, convert_column_types: {columns: b, column_type: int}", "must be a list"),
        ("a.csv", "read_delimited, convert_column_types", "must be a list"),
        ("a.csv", "read_parquet", "a.csv cannot be read as a table"),
        ("b.csv", "", "no file at `b.csv`"),
        ("../a.csv", "", "outside of its folder"),
    ],
)
def test_errors_for_an_invalid_mltable_suggest_a_fix(tmp_path, path, steps, message):
    with pytest.raises(TableError, match=message):
        table(tmp_path, a_csv="a;b\n1;x\n", MLTable=f"paths: [file: {path}]\ntransformations: [{steps}]")
