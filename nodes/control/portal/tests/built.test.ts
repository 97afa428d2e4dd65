import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { readdirSync, readFileSync } from "node:fs";
import { test } from "node:test";
import { gzipSync } from "node:zlib";

test("the built files are those of the source", () => {
  const fresh = "target/tests/built";
  execFileSync(process.execPath, ["build.mjs", fresh]);
  assert.deepEqual(readdirSync("dist"), readdirSync(fresh));
  for (const name of readdirSync(fresh)) {
    assert.ok(readFileSync(`dist/${name}`).equals(readFileSync(`${fresh}/${name}`)), `dist/${name} is old: run \`make portal\``);
  }
});

test("scripts and styles have at most 60 kB with gzip, all pages 185 kB, and the terminal 100 kB", () => {
  const size = (names: string[]) => names.reduce((sum, name) => sum + gzipSync(readFileSync(`dist/${name}`)).length, 0);
  assert.ok(size(["portal.js", "chunk.js", "portal.css"]) <= 60_000, "move a page to web/pages/later.ts");
  const terminal = size(["terminal.html", "terminal.js", "terminal.css"]);
  assert.ok(terminal <= 100_000 && size(readdirSync("dist")) - terminal <= 185_000);
});

test("no source turns a text into markup", () => {
  const sources = readdirSync("web", { recursive: true, encoding: "utf8" }).filter((name) => /\.tsx?$/.test(name));
  const guilty = sources.filter((name) =>
    /(inner|outer|Adjacent)HTML|srcdoc|<iframe|document\.write/i.test(readFileSync(`web/${name}`, "utf8")),
  );
  assert.deepEqual(guilty, []);
});
