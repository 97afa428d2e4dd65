"""The reader of tables. `test_tables.py` runs this in an environment that has pandas, but no pytest."""

import contextlib
import importlib.util
import os
import random
import re
import unittest
from pathlib import Path
from typing import Any

import pandas
from tidegate_automl_report import report
from tidegate_automl_scores import Judge
from tidegate_automl_task import Task, create_training_reader
from tidegate_columns import TableError
from tidegate_mltable import read_table
from tidegate_tables import Purpose, TableReader

SIZES = [1000.5 + row * row for row in range(40)]
DAYS = pandas.date_range("2023-01-01", periods=40)
CLEAN = "größe,kind,y\n" + "".join(f"{size},k{row % 2},{row}\n" for row, size in enumerate(SIZES))


def read(content: str | bytes, reader: Any = None, name: str = "t.csv") -> Any:
    Path(name).write_bytes(content.encode() if isinstance(content, str) else content)
    return read_table(Path(name), reader)


def make_task(content: str | bytes, validation: str = "", **more: Any) -> Any:
    settings = {"task": "regression", "target_column_name": "y", "primary_metric": "r2_score", **more}
    reader = create_training_reader(settings)
    tables = {"training_data": content, "validation_data": validation}
    return Task(settings, {name: read(text, reader) for name, text in tables.items() if text}, reader)


def with_column(values: Any) -> str:
    return "x,other,y\n" + "".join(f'"{value}",{row % 3},{row}\n' for row, value in enumerate(values))


class Scoring(unittest.TestCase):
    def test_a_table_for_a_script_round_trips_to_the_same_csv(self) -> None:
        text = "code,id,long,phone,mixed,price,day\n007,1234567890123456789,123456789012345678901,+4915112345678,A7,$5,01/02/2024\n"
        text += "12,,1,+4915112345679,7,$6,02/02/2024\n" * 30
        table = read(text)
        self.assertEqual(table.to_csv(index=False), text)
        self.assertEqual(table.id[0] + 1, 1234567890123456790)

    def test_json_strings_and_large_integers_are_preserved(self) -> None:
        table = read('{"code": "007", "id": 1234567890123456789}\n{"code": "1", "id": null}\n', name="t.jsonl")
        self.assertEqual(table.to_csv(index=False), "code,id\n007,1234567890123456789\n1,\n")

    def test_a_column_has_one_type_in_all_files(self) -> None:
        Path("parts").mkdir()
        Path("parts/a.csv").write_text("zip,size\n" + "10115,0.5\n" * 60)
        Path("parts/b.csv").write_text("zip,size\n02134,#DIV/0!\n")
        reader = TableReader()
        table = read_table(Path("parts"), reader)
        self.assertEqual((set(table.zip), table["size"].sum()), ({"10115", "02134"}, 30))
        self.assertEqual(reader.notes, ["row 61 of `size` has '#DIV/0!', which is read as a missing value"])

    def test_signs_that_become_missing_values_are_reported(self) -> None:
        reader = TableReader()
        read("vote,word\n0,a\n1,?\n-,b\n?,c\nNA,d\n", reader)
        self.assertEqual(reader.notes, ["row 3 of `vote` has '-' (the first of 2 such rows), which is read as a missing value"])

    def test_version_strings_that_parse_to_the_same_number_are_reported(self) -> None:
        reader = TableReader()
        read("version,a\n" + "3.1,a\n3.10,a\n3.9,a\n" * 60, reader)
        self.assertRegex(reader.notes[0], "row 2 of `version` has '3.10'.* the same number as '3.1'")

    def test_using_the_decimal_mark_of_the_training_table_is_reported(self) -> None:
        reader = TableReader(Purpose.REQUEST, {"price": "raw_number"})
        read('price,a\n"1,500",a\n', reader)
        self.assertIn("the decimal mark of the training table", reader.notes[0])

    def test_a_row_that_happens_to_equal_the_sum_is_not_a_totals_row(self) -> None:
        reader = TableReader()
        read("flag,change\n1,1\n" + "0,1\n0,-1\n" * 20 + "1,1\n", reader)
        self.assertEqual(reader.notes, [])

    def test_the_decimal_mark_is_inferred_from_other_columns(self) -> None:
        self.assertEqual(read("a;b\n12.000;0,5\n").a[0], 12000)
        self.assertEqual(read("a;b\n12.000;0.5\n").a[0], 12)

    def test_cell_text_is_not_mistaken_for_a_title_or_a_delimiter(self) -> None:
        self.assertEqual(read("text\na;b\nc;d\n").text.tolist(), ["a;b", "c;d"])
        self.assertEqual(read("id,tags\n1,a|b|c\n2,d|7|f\n").id.tolist(), [1, 2])
        with self.assertRaisesRegex(TableError, "more fields than its header"):
            read("a,b\n0,1,2\n1,2,3\n")

    def test_random_text_is_read_or_refused(self) -> None:
        fragments = (
            '1 0 07 . , , ; \t \n \n \r " - e 99999999999999999999 #N/A $ ( ) 01/02/2024 13/2/24 Jan true é ² \0 Total'.split(" ")
        )
        for seed in range(200):
            choose = random.Random(seed)
            text = choose.choice(["", "a,b\n", "a;b\n", "a\n"]) + "".join(choose.choices([*fragments, " "], k=choose.randrange(12)))
            kind = choose.choice(["string", "integer", "number", "boolean", "datetime"])
            reader = TableReader(choose.choice(list(Purpose)), choose.choice([{}, {"a": kind}]))
            with self.subTest(seed=seed, text=text), contextlib.suppress(TableError):
                table = read(text, reader)
                for name in table:
                    self.assertEqual(len(reader.guess(table[name], is_feature=True)), len(table))


def write_random_file(choose: random.Random, file: Path, first: int, width: int) -> list[float | None]:
    """Writes a table with stray quotes and with blank or short lines. Returns the weight that each of its lines has."""
    delimiter = choose.choice(",;\t")
    weights: list[float | None] = []
    lines = [delimiter.join(["id", "weight", "text"][:width])]
    for number in range(first, first + choose.randrange(3, 70)):
        weight = choose.randrange(1000, 9999) / 1000
        text = choose.choices(["plain", '"opens', 'closes"', '"quoted"', 'with " inside'], [40, 1, 2, 1, 1])[0]
        cells = [f"r{number}", f"{weight:.3f}".replace(".", "," if delimiter == ";" else "."), text][:width]
        cells = cells[: choose.choices([width, 0, 1], [60, 1, 1])[0]] if width > 1 else [choose.choice([*cells * 9, "", text])]
        lines.append(delimiter.join(cells))
        weights.append(weight if cells[1:] else None)
    lines.append(delimiter.join([f"r{first + len(weights)}", "1", "last"][:width]))
    file.write_bytes(choose.choice(["\n", "\r\n"]).join([*lines, *[""] * choose.randrange(3)]).encode())
    return [*weights, 1]


class Account(unittest.TestCase):
    def test_every_row_is_either_read_or_reported_as_skipped(self) -> None:
        seeds = range(int(os.environ.get("TABLE_SEEDS", "60")))
        read_tables = 0
        for seed in seeds:
            choose = random.Random(seed)
            (folder := Path(f"random-{seed}")).mkdir()
            width = choose.choice([1, 3, 3])
            names = ["0.csv", *(f"{at}{choose.choice(['.csv', '.tsv', '.txt'])}" for at in range(1, choose.randint(1, 3)))]
            written = {name: write_random_file(choose, folder / name, 100 * at, width) for at, name in enumerate(names)}
            reader = TableReader(choose.choice([Purpose.SCRIPT, Purpose.TRAINING]))
            with self.subTest(seed=seed):
                try:
                    table = reader.typed(read_table(folder, reader))
                except TableError as error:
                    self.assertRegex(str(error), r"^\d\.[ct]sv cannot be read as a table")
                    continue
                notes = "\n".join(reader.notes)
                named = sum(map(int, re.findall(r"(?:are skipped|are no rows): (\d+)(?:,|$)", notes, re.MULTILINE)))
                named += sum(len(rows) for name, rows in written.items() if re.search(f"other files are skipped: .*{name}", notes))
                self.assertEqual(len(table) + named, sum(map(len, written.values())), notes)
                self.assertNotIn("lines that are no rows", notes)
                for row in table.dropna(subset="weight").itertuples() if width > 1 else ():
                    file, line = divmod(int(row.id[1:]), 100)
                    self.assertEqual(row.weight, written[names[file]][line])
                read_tables += 1
        self.assertGreater(read_tables, len(seeds) / 2)

    def test_a_stray_quote_in_a_tsv_does_not_merge_rows(self) -> None:
        self.assertEqual(read('id\ttext\n1\t"a\n2\tb\n3\t15"\n').text.tolist(), ['"a', "b", '15"'])
        self.assertEqual(read('id\ttext\n1\t"a\nb"\n').text.tolist(), ["a\nb"])

    def test_ambiguous_headers_rows_and_cells_are_reported(self) -> None:
        for text, expected in [
            ("7,ann,1.5\n8,bob,2.5\n", "the first line, '7,ann,1.5', is read as the header"),
            ("a,b\n1,2\n3", "fewer fields than the header get missing values: 1, the first is line 3"),
            ("Title,,\n\na,b,c\n1,2,3\n\n4,5,6\n", "empty lines are skipped: 1, the first is line 5"),
            ("code\n1E5\n12\n", "row 1 of `code` has '1E5', which is read as a number"),
            ("code\n401.9\n250.00\n", "row 2 of `code` has '250.00', which is read as a number"),
            ("born\n1/25/55\n", "row 1 of `born` has '1/25/55', which is read as in 2055"),
            ("land,2020,2021,price\nx,1,2,y\n", None),
            ('price,text\n250.00,"a,b"\n12.50,\n\n', None),
        ]:
            reader = TableReader(types={"born": "datetime"})
            read(text, reader)
            self.assertTrue(expected in reader.notes[-1] if expected else not reader.notes, (text, reader.notes))

    def test_a_validation_file_has_its_own_decimal_mark(self) -> None:
        task = make_task("x,y\n" + "".join(f"{row}.250,{row}\n" for row in range(1, 30)), validation="x;y\n3,750;1\n4,125;2\n")
        self.assertEqual((task.rows.x[0], task.validation.x.tolist()), (1.25, [3.75, 4.125]))

    @unittest.skipUnless(importlib.util.find_spec("pyarrow"), "it needs pyarrow")
    def test_parquet_index_and_partition_columns_are_read_or_reported(self) -> None:
        whole = pandas.DataFrame({"customer": ["a", "b"], "spent": [1, 2], "shop": ["north/1", "south"], "year": [2023, 2024]})
        whole.set_index("customer").to_parquet("sales", partition_cols=["shop", "year"])
        reader = TableReader()
        self.assertEqual(list(read_table(Path("sales"), reader)), ["spent"])
        self.assertEqual(re.findall(r"`(\w+)`", " ".join(reader.notes)), ["customer", "shop", "year"])
        Path("sales/MLTable").write_text(
            "paths: [folder: .]\ntransformations: [read_parquet: {include_index_and_partitions: true}]"
        )
        reader = TableReader()
        self.assertEqual((read_table(Path("sales"), reader).to_dict(), reader.notes), (whole.to_dict(), []))


class Training(unittest.TestCase):
    def test_spreadsheet_exports_parse_like_a_clean_csv(self) -> None:
        for content in [
            CLEAN.replace(",", "\t").encode("utf-16"),
            CLEAN.replace(",", ";").replace(".", ","),
            CLEAN.replace(",", ", ").encode("utf-8-sig"),
            CLEAN.replace("\n", "\r"),
            f"sep=,\n{CLEAN},,\n",
            f"Sizes,,\n,,\n{CLEAN}Total,,780\n",
            f"{CLEAN}{sum(SIZES)},,780\n",
        ]:
            with self.subTest(content[:30]):
                pandas.testing.assert_frame_equal(make_task(content).rows, make_task(CLEAN).rows)

    def test_amounts_with_currencies_and_units_parse_as_numbers(self) -> None:
        for form in ["-${:,}", "({})", "{}-", "\N{MINUS SIGN}{:_} m²"]:
            written = [form.format(size).replace("_", "\xa0") for size in SIZES]
            self.assertEqual((-make_task(with_column(written)).rows.x).tolist(), SIZES, form)
        self.assertEqual(make_task(with_column(["5k", "6k", "900"] * 9)).features[0]["x"], "categorical")

    def test_a_few_invalid_cells_become_missing_values_and_are_reported(self) -> None:
        task = make_task(with_column([*SIZES, "#DIV/0!", "about 12"]))
        self.assertEqual(task.rows.x.dropna().tolist(), SIZES)
        self.assertIn("row 41 of `x` has '#DIV/0!' (the first of 2 such rows)", task.notes[0])
        for values in (SIZES, DAYS):
            self.assertRegex(make_task(with_column([*values, *["later"] * 9])).notes[0], "row 41 of `x` has 'later'.* stays text")

    def test_one_date_format_is_detected_per_column(self) -> None:
        for form in ["%d/%m/%Y", "%m/%d/%y", "%d.%m.%Y", "%Y/%m/%d", "%d-%b-%y", "%B %d, %Y", "%d/%m/%Y %I:%M %p"]:
            task = make_task(with_column(DAYS.strftime(form)), validation=with_column(DAYS[1:2].strftime(form)))
            self.assertEqual((task.rows.x.tolist(), task.validation.x[0]), (list(DAYS), DAYS[1]), form)
            model = task.new_model()
            learnt, _ = model.prepare(task.rows, task.truth(task.rows))
            self.assertEqual(model.encode({"x": [DAYS[1].strftime(form)], "other": [1]}).tolist(), [learnt[1].tolist()])

    def test_another_encoding_is_refused_until_it_is_named(self) -> None:
        for encoding in ["windows-1252", "UTF-16LE"]:
            with self.assertRaisesRegex(TableError, "line 1 is not utf-8 text.*`--encoding`"):
                make_task(CLEAN.encode(encoding))
            task = make_task(CLEAN.encode(encoding), featurization={"encoding": encoding})
            pandas.testing.assert_frame_equal(task.rows, make_task(CLEAN).rows)

    def test_ambiguous_dates_require_an_explicit_date_order(self) -> None:
        text = with_column(DAYS[:12].strftime("%d/%m/%Y"))
        with self.assertRaisesRegex(TableError, "row 2 of `x` has '02/01/2023'.*--date-order"):
            make_task(text)
        self.assertEqual(make_task(text, featurization={"date_order": "dmy"}).rows.x.tolist(), list(DAYS[:12]))
        self.assertIn("x", make_task(text, featurization={"column_name_and_types": {"x": "ignore"}}).left_out)
        with self.assertRaisesRegex(TableError, "in one format"):
            make_task(with_column([*DAYS.strftime("%d/%m/%Y"), "01/13/2023"]))

    def test_the_report_lists_columns_classes_and_a_baseline_score(self) -> None:
        labels = ["healthy"] * 20 + [" healthy "] * 10 + ["HEALTHY"] * 10
        text = "Nr,size,y\n,,\n" + "".join(f"{row}.0,{SIZES[row]} kg,{label}\n" for row, label in enumerate(labels))
        task = make_task(text, task="classification", primary_metric="accuracy")
        report_text = report(task, task.folds(), Judge(task, pandas.concat(held for _, held in task.folds())))
        for expected in [
            "healthy (30), HEALTHY (10)",
            "spell them alike",
            "`size` (in kg)",
            "`Nr`: it numbers the rows",
            "accuracy 0.75,",
        ]:
            self.assertIn(expected, report_text)


if __name__ == "__main__":
    unittest.main()
