"""Python functions as runs. docs/design/functions.md is the map.

Nodes get these files with each run, and need nothing but Python. So the modules that they import (`decorator`, `imports`,
`inside`, `joblib_backend`, `node`, `origins`, `pickling`, `recording`, `script`, `start`, `supervisor`, `wire`) use only the standard
library and cloudpickle.
"""
