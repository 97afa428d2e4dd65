"""Plants breaks in small inputs, because a comparison that finds nothing would pass unnoticed."""

import shutil
import tempfile
import unittest
from pathlib import Path

import check
import python_names
import released_tests
import routes
import scripts
from facts import Fact, find_breaks
from records import REPOSITORY, list_records


def describe_route(*parameters: str, required: str = "") -> set[Fact]:
    listed = [{"name": name, "in": "query", "required": name == required} for name in parameters]
    operation = {"operationId": "list", "parameters": listed, "responses": {}}
    return set(routes.read_document({"paths": {"/runs": {"get": operation}}, "components": {"schemas": {}}}))


def describe_method(parameters: str) -> set[Fact]:
    with tempfile.TemporaryDirectory() as source:
        package = Path(source, "python/tidegate")
        package.mkdir(parents=True)
        (package / "types.py").touch()
        (package / "__init__.py").write_text("from .run import Run as Run")
        (package / "run.py").write_text(f"class Base:\n def wait(self, {parameters}): ...\nclass Run(Base): ...")
        return python_names.describe(Path(source))


class Comparisons(unittest.TestCase):
    def test_a_new_route_parameter_must_be_last_and_optional(self) -> None:
        recorded = describe_route("a")
        self.assertFalse(find_breaks(recorded, describe_route("a", "b")))
        self.assertTrue(find_breaks(recorded, describe_route("b", "a")))
        self.assertTrue(find_breaks(recorded, describe_route("a", "b", required="b")))

    def test_python_parameters_keep_their_names_positions_and_defaults(self) -> None:
        recorded = describe_method("a, b=1")
        for compatible in ("a, b=1, c=2", "a=0, b=1"):
            self.assertFalse(find_breaks(recorded, describe_method(compatible)), compatible)
        for broken in ("a", "x, b=1", "a, b=2", "a, c=0, b=1", "a, *, b=1", "a, b=1, *, c"):
            self.assertTrue(find_breaks(recorded, describe_method(broken)), broken)

    def test_expected_script_output_must_appear_in_order(self) -> None:
        self.assertEqual(scripts.find_missing_lines(["a 1", "b"], "a   1\nnew\nb\n"), [])
        self.assertEqual(scripts.find_missing_lines(["a 1", "b"], "a 10\nb\n"), ["a 1"])
        self.assertEqual(scripts.find_missing_lines(["a 1", "b"], "b\na 1\n"), ["b"])

    def test_an_accepted_change_needs_a_reason(self) -> None:
        self.assertEqual(check.remove_accepted(["a", "b", "c"], "a # It was wrong.\nb # \nc\n"), ["b", "c"])

    def test_a_released_test_must_fail_exactly_if_and_as_it_is_accepted(self) -> None:
        results = {"a::passes": None, "a::fails": "no hint was printed"}
        for accepted, is_complete, expected in [
            (["a::fails: no hint"], True, []),
            ([], True, ["a::fails fails"]),
            (["a::fails: timed out"], True, ["a::fails fails, but not with `timed out`"]),
            (["a::fails: hint", "a::passes: hint"], True, ["a::passes is accepted, but passes"]),
            (["a::fails: hint", "b: hint"], True, ["b is accepted, but has not run"]),
            (["a::fails: hint", "b: hint"], False, []),
        ]:
            self.assertEqual(released_tests.judge(results, accepted, is_complete=is_complete), expected)

    def test_edited_and_missing_release_records_are_detected(self) -> None:
        with tempfile.TemporaryDirectory() as name:
            root = Path(name)
            for part in ("tests/releases/records", "scheduler/tests/all/released"):
                shutil.copytree(REPOSITORY / part, root / part)
            for part in ("RELEASES", "scheduler/tests/all/released.rs"):
                shutil.copy(REPOSITORY / part, root / part)
            record = list_records(root)[0]
            edited = [record.directory / "scripts/runs.sh", record.directory / "scripts/runs.out", record.rust_files["struct"]]
            for path in edited:
                path.write_text("")
                self.assertIn(str(path.relative_to(root)), "\n".join(record.find_edits()))
            with (root / "RELEASES").open("a") as releases:
                releases.write("1234567\n")
            self.assertIn("1234567 has no record", list_records(root)[-1].find_edits()[0])
