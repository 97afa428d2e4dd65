// Numbers, changes and tables, without a browser.
import assert from "node:assert/strict";
import { test } from "node:test";
import { parseExact, stringifyExact } from "../web/frame/json";
import { parseRows } from "../web/pages/files/tables";
import { flattenSettings, formatChange } from "../web/pages/run/changes";
import { parameterText } from "../web/parts/format";

test("JSON comes back as it was written", () => {
  const json = String.raw`{"a":[1.0,6687881544318117707,-0.0,1e-05,2,null],"1.0":"say \"1.0\" \\","b":{"c":true}}`;
  assert.equal(stringifyExact(parseExact(json)), json);
});

test("a change keeps the type of a string, and a map with dotted keys is one setting", () => {
  assert.equal(formatChange("inputs.rate", 0.1, " 1.0"), "inputs.rate=1.0");
  assert.equal(formatChange("command", "ls", "true"), 'command="true"');
  assert.equal(formatChange("compute", "gpu", ""), "compute=null");
  assert.deepEqual(flattenSettings({ inputs: { rate: 1 }, tags: { "a.b": "c" } }), [
    ["inputs.rate", 1],
    ["tags", { "a.b": "c" }],
  ]);
});

test("CSV, TSV and the tables of MLflow give the same rows", () => {
  const rows = [
    ["name", "recall"],
    ['dog, "small"', "1.0"],
  ];
  assert.deepEqual(parseRows("csv", 'name,recall\r\n"dog, ""small""",1.0\r\n'), rows);
  assert.deepEqual(parseRows("tsv", 'name\trecall\ndog, "small"\t1.0'), rows);
  assert.deepEqual(parseRows("json", String.raw`{"columns":["name","recall"],"data":[["dog, \"small\"",1.0]]}`), rows);
  assert.equal(parseRows("json", '{"data":[1]}'), undefined);
});

test("a long parameter is rounded, whatever the sign of its exponent", () => {
  assert.deepEqual(["1.2345678901234e-20", "1.2345678901234e+20", "1.0"].map(parameterText), ["1.23e-20", "1.23e+20", "1.0"]);
});
