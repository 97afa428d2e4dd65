"""The scoring script of an MLflow model that has none: for requests, and for mini-batches."""

from __future__ import annotations

import csv
import glob
import json
import os
import sys
from pathlib import Path
from typing import Any

from tidegate_columns import EXACT_FLOATS, Cells, TableError, without_zone
from tidegate_http import AMLRequest, AMLResponse
from tidegate_script import ScriptError, describe
from tidegate_table_files import EncodingError
from tidegate_tables import Purpose, TableReader, find_reader

FORMS = ["input_data", "dataframe_split", "dataframe_records", "inputs", "instances"]
NEEDS_FORM = f'a table needs one of the keys {", ".join(FORMS)}, as in {{"input_data": [[1, 2], [3, 4]]}}'
# A request for a chat, a completion or an embedding has no form.
LLM_KEYS = {"messages", "prompt", "input"}
IMAGES = (".png", ".jpg", ".jpeg", ".tiff", ".bmp", ".gif")
# The reader's types for those of a signature.
TYPES = dict(
    string="string",
    binary="string",
    integer="integer",
    long="integer",
    float="number",
    double="number",
    boolean="boolean",
    datetime="datetime",
)
# Under this key of its metadata, an AutoML model lists the columns whose text it reads itself.
RAW_COLUMNS = "tidegate_raw_columns"
# A server logs so many different notes about requests.
LOGGED_NOTES = 100


def find_model_file(folder: str) -> Path:
    found = [path for below in ["", "*"] for path in sorted(glob.glob(os.path.join(glob.escape(folder), below, "MLmodel")))]
    if not found:
        raise ScriptError("the model has no file MLmodel, so it is not MLflow's; give it a scoring script")
    return Path(found[0])


def read_column_types(folder: str) -> dict[Any, str]:
    """The types that a model declares, found without loading it."""
    import yaml  # type: ignore[import-untyped,unused-ignore]

    model = yaml.safe_load(find_model_file(folder).read_bytes())
    inputs = json.loads((model.get("signature") or {}).get("inputs") or "[]")
    types = {column.get("name") or at: TYPES[column["type"]] for at, column in enumerate(inputs) if column["type"] in TYPES}
    return types or (model.get("metadata") or {}).get(RAW_COLUMNS, {})


class MlflowModel:
    def __init__(self, folder: str) -> None:
        file = find_model_file(folder)
        try:
            import mlflow.pyfunc
        except ModuleNotFoundError as error:
            raise ScriptError(
                f"the environment lacks `{error.name}`; give it the packages of the model's requirements.txt"
            ) from None
        self.model = mlflow.pyfunc.load_model(str(file.parent))
        self.schema = self.model.metadata.get_input_schema()
        self.types = read_column_types(folder)
        # What the reader has said about the last mini-batch, or about all requests.
        self.notes: list[str] = []

    def respond(self, request: AMLRequest) -> AMLResponse:
        """Azure ML's `input_data` gets the predictions alone. Other requests get the answer of MLflow's own server."""
        from mlflow.exceptions import MlflowException

        try:
            form, data, params = self.read_request(request)
        except (ValueError, TypeError, LookupError, csv.Error, MlflowException) as error:
            return refusal(f"The request cannot be read: {error}")
        hint = "" if form else f"; {NEEDS_FORM}"
        try:
            predictions = self.model.predict(data, **({"params": params} if params else {}))
        except MlflowException as error:
            if not str(error).startswith("Failed to enforce schema") and error.error_code != "INVALID_PARAMETER_VALUE":
                raise
            return refusal(f"The request does not fit the model's signature: {error}{hint}")
        except TableError as error:
            return refusal(f"The request does not fit the model: {error}{hint}")
        except (ValueError, TypeError, LookupError) as error:
            if form == "input_data":
                raise
            sys.stderr.write(describe(error))
            return refusal(f"The model raised {type(error).__name__} for this request; see the deployment's log{hint}")
        if form == "input_data":
            text = json.dumps(predictions, default=plain)
        else:
            predictions = predictions.to_frame() if hasattr(predictions, "to_frame") else predictions
            text = json.dumps({"predictions": predictions} if form else predictions, default=plain_as_mlflow)
        return AMLResponse(text, 200, {"Content-Type": "application/json"})

    def read_request(self, request: AMLRequest) -> tuple[str | None, Any, Any]:
        """The form, the data and the parameters. A request without a form, such as a chat, is the model's input as it is."""
        from mlflow.utils.proto_json_utils import dataframe_from_parsed_json, parse_tf_serving_input

        if request.mimetype == "text/csv":
            return "csv", self.read_csv(request), None
        body = json.loads(request.data)
        metadata = self.model.metadata
        forms = [key for key in FORMS if key in body] if isinstance(body, dict) else FORMS
        if len(forms) > 1 or not forms and LLM_KEYS.isdisjoint(body):
            raise ValueError(NEEDS_FORM)
        if not forms:
            declared = getattr(metadata.signature, "params", None) or []
            params = {param.name: body.pop(param.name) for param in declared if param.name in body}
            return None, body, params
        form = forms[0]
        data = body[forms[0]]
        if form == "inputs" and getattr(metadata, "_is_signature_from_type_hint", lambda: False)():
            return form, data, body.get("params")
        if form == "dataframe_split" or form == "input_data" and isinstance(data, dict) and {"columns", "data"} <= set(data):
            data = dataframe_from_parsed_json(data, "split", self.schema)
        elif form == "dataframe_records":
            data = dataframe_from_parsed_json(data, "records", self.schema)
        elif self.has_columns() and isinstance(data, list) and all(isinstance(row, list) for row in data):
            data = dataframe_from_parsed_json({"columns": self.schema.input_names(), "data": data}, "split", self.schema)
        else:
            data = parse_tf_serving_input({"instances" if form == "instances" else "inputs": data}, self.schema)
        return form, data, body.get("params")

    def read_csv(self, request: AMLRequest) -> Any:
        reader = TableReader(Purpose.REQUEST, self.types)
        try:
            cells = reader.read_text(request.data, {"encoding": request.headers.get_content_charset()}, reader.notes.append)
        except EncodingError as error:
            raise TableError(
                f"{error}; send UTF-8, or name the encoding, as in `Content-Type: text/csv; charset=windows-1252`"
            ) from None
        table = reader.typed(cells)
        for note in reader.notes:
            if note not in self.notes and len(self.notes) < LOGGED_NOTES:
                self.notes.append(note)
                print(f"warning about a request: {note}", file=sys.stderr)
        return self.fit(table)

    def has_columns(self) -> bool:
        return self.schema is not None and not self.schema.is_tensor_spec() and self.schema.has_input_names()

    def fit(self, table: Any) -> Any:
        """Gives the reader's values the exact types of the signature."""
        from mlflow.utils.proto_json_utils import cast_df_types_according_to_schema

        table = table.reset_index(drop=True)
        for name in table.select_dtypes("Int64"):
            table[name] = table[name].astype(float if table[name].hasnans else "int64")
        if self.schema is None:
            return table
        if self.schema.is_tensor_spec():
            return table if self.schema.has_input_names() else table.to_numpy(self.schema.numpy_types()[0])
        for name, kind in zip(self.schema.input_names() if self.has_columns() else table.columns, self.schema.input_types()):
            wanted = TYPES.get(getattr(kind, "name", "")) if name in table else None
            if wanted == "string":
                table[name] = table[name].astype(object)
            elif wanted == "datetime":
                table[name] = without_zone(table[name])
            elif wanted == "integer" and table[name].dtype != kind.to_numpy():
                require_whole(table[name], kind.to_numpy())
        return cast_df_types_according_to_schema(table, self.schema)

    def run(self, mini_batch: Any) -> Any:
        """A row for each prediction. After the predictions for a file stands its name."""
        import pandas

        self.notes = []
        if not isinstance(mini_batch, list):
            return pandas.DataFrame(self.model.predict(self.fit(mini_batch)))
        tables = [pandas.DataFrame(self.model.predict(self.read_file(path))) for path in mini_batch]
        return pandas.concat([table.assign(file=os.path.basename(path)) for table, path in zip(tables, mini_batch)])

    def read_file(self, path: str) -> Any:
        ending = os.path.splitext(path)[1].lower()
        if ending in IMAGES:
            import numpy
            from PIL import Image

            image = numpy.asarray(Image.open(path))[None]
            return image.astype(self.schema.numpy_types()[0]) if self.schema else image
        file = Path(path)
        reader = TableReader(Purpose.MODEL, self.types)
        if not find_reader(file) or ending == ".txt" and not self.types:
            raise ScriptError(f"without a scoring script, only tables and images are read, not {file.name}")
        cells = reader.read_file(file)
        self.notes += reader.notes
        reader.notes.clear()
        try:
            table = self.fit(reader.typed(cells, guesses=find_reader(file) != "read_parquet"))
        except TableError as error:
            raise ScriptError(f"{file.name}: {error}") from None
        self.notes += [f"{file.name}: {note}" for note in reader.notes]
        return table


def require_whole(column: Any, dtype: Any) -> None:
    """A cast would cut off a fraction, and wrap a number that is too large."""
    import numpy

    values = column.dropna()
    limits = numpy.iinfo(dtype)
    is_rounded = (values.abs() >= EXACT_FLOATS) & (values.dtype.kind == "f")
    wrong = values[(values % 1 != 0) | (values < limits.min) | (values > limits.max) | is_rounded]
    if len(wrong):
        raise TableError(f"{Cells(column).locate(wrong)}, but the model's signature asks for a whole number of {limits.bits} bits")


def refusal(message: str) -> AMLResponse:
    return AMLResponse({"message": message}, 400, json_str=True)


def plain_as_mlflow(value: Any) -> Any:
    from mlflow.utils.proto_json_utils import NumpyEncoder

    converted, is_known = NumpyEncoder().try_convert(value)
    return converted if is_known else plain(value)


def plain(value: Any) -> Any:
    """Tables, arrays and their numbers as JSON has them."""
    if hasattr(value, "columns"):
        return value.to_dict("records")
    return value.tolist() if hasattr(value, "tolist") else str(value)
