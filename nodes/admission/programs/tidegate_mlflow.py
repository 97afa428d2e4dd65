"""The scoring script of an MLflow model that has none: for requests, and for mini-batches."""

from __future__ import annotations

import glob
import io
import json
import os
from typing import Any

from tidegate_http import AMLRequest, AMLResponse
from tidegate_script import ScriptError

FORMS = ["input_data", "dataframe_split", "dataframe_records", "inputs", "instances"]
IMAGES = (".png", ".jpg", ".jpeg", ".tiff", ".bmp", ".gif")


class MlflowModel:
    def __init__(self, folder: str) -> None:
        found = [path for below in ["", "*"] for path in sorted(glob.glob(os.path.join(glob.escape(folder), below, "MLmodel")))]
        if not found:
            raise ScriptError("the model has no file MLmodel, so it is not MLflow's; give it a scoring script")
        try:
            import mlflow.pyfunc
        except ModuleNotFoundError as error:
            raise ScriptError(
                f"the environment lacks `{error.name}`; give it the packages of the model's requirements.txt"
            ) from None
        self.model = mlflow.pyfunc.load_model(os.path.dirname(found[0]))
        self.schema = self.model.metadata.get_input_schema()

    def answer(self, request: AMLRequest) -> AMLResponse:
        """Azure ML's `input_data` gets the predictions alone. MLflow's own forms get them below `predictions`."""
        from mlflow.exceptions import MlflowException

        try:
            form, data, params = self.read_request(request)
        except (ValueError, TypeError, KeyError, MlflowException) as error:
            return AMLResponse({"message": f"The request cannot be read: {error}"}, 400, json_str=True)
        try:
            predictions = self.model.predict(data, **({"params": params} if params else {}))
        except MlflowException as error:
            if not str(error).startswith("Failed to enforce schema") and error.error_code != "INVALID_PARAMETER_VALUE":
                raise
            return AMLResponse({"message": f"The request does not fit the model's signature: {error}"}, 400, json_str=True)
        text = json.dumps(predictions if form == "input_data" else {"predictions": predictions}, default=plain)
        return AMLResponse(text, 200, {"Content-Type": "application/json"})

    def read_request(self, request: AMLRequest) -> tuple[str, Any, Any]:
        import pandas
        from mlflow.utils.proto_json_utils import dataframe_from_parsed_json, parse_tf_serving_input

        if request.mimetype == "text/csv":
            return "csv", self.fit(pandas.read_csv(io.BytesIO(request.data))), None
        body = json.loads(request.data)
        form = next((key for key in FORMS if isinstance(body, dict) and key in body), None)
        if form is None:
            raise ValueError(f'it needs one of the keys {", ".join(FORMS)}, as in {{"input_data": [[1, 2], [3, 4]]}}')
        data = body[form]
        if form == "dataframe_split" or form == "input_data" and isinstance(data, dict) and {"columns", "data"} <= set(data):
            data = dataframe_from_parsed_json(data, "split", self.schema)
        elif form == "dataframe_records":
            data = dataframe_from_parsed_json(data, "records", self.schema)
        elif self.has_columns() and isinstance(data, list) and all(isinstance(row, list) for row in data):
            data = dataframe_from_parsed_json({"columns": self.schema.input_names(), "data": data}, "split", self.schema)
        else:
            data = parse_tf_serving_input({"instances" if form == "instances" else "inputs": data}, self.schema)
        return form, data, body.get("params")

    def has_columns(self) -> bool:
        return self.schema is not None and not self.schema.is_tensor_spec() and self.schema.has_input_names()

    def fit(self, table: Any) -> Any:
        """Text files do not say their types, so a table gets those of the signature."""
        from mlflow.utils.proto_json_utils import cast_df_types_according_to_schema

        if self.schema is not None and self.schema.is_tensor_spec() and not self.schema.has_input_names():
            return table.to_numpy(self.schema.numpy_types()[0])
        return cast_df_types_according_to_schema(table, self.schema) if self.has_columns() else table

    def run(self, mini_batch: Any) -> Any:
        """A row for each prediction. After the predictions for a file stands its name."""
        import pandas

        if not isinstance(mini_batch, list):
            return pandas.DataFrame(self.model.predict(self.fit(mini_batch)))
        tables = [pandas.DataFrame(self.model.predict(self.read_file(path))) for path in mini_batch]
        return pandas.concat([table.assign(file=os.path.basename(path)) for table, path in zip(tables, mini_batch)])

    def read_file(self, path: str) -> Any:
        import pandas

        ending = os.path.splitext(path)[1].lower()
        if ending in IMAGES:
            import numpy
            from PIL import Image

            image = numpy.asarray(Image.open(path))[None]
            return image.astype(self.schema.numpy_types()[0]) if self.schema else image
        if ending not in (".csv", ".parquet", ".pqt"):
            raise ScriptError(f"without a scoring script, only CSV, Parquet and images are read, not {os.path.basename(path)}")
        return self.fit(pandas.read_csv(path) if ending == ".csv" else pandas.read_parquet(path))


def plain(value: Any) -> Any:
    """Tables, arrays and their numbers as JSON has them."""
    if hasattr(value, "columns"):
        return value.to_dict("records")
    return value.tolist() if hasattr(value, "tolist") else str(value)
