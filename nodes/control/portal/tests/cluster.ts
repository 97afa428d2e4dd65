// Starts a real server in a temporary directory on a free port, and runs CLI commands against it.
import { execFile, spawn } from "node:child_process";
import { once } from "node:events";
import { mkdir, mkdtemp, readFile, rm, writeFile } from "node:fs/promises";
import { tmpdir } from "node:os";
import { dirname, join, resolve } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { promisify } from "node:util";

const PROGRAM = resolve(process.env.TIDEGATE_BIN ?? "../../../target/debug/tidegate");

/** `make soak` runs the same tests, with more elements and with the slow checks. */
export const SOAK = !!process.env.SOAK;

/** Asks until there is an answer. The limit only ends a test that hangs. */
export async function until<Value>(what: string, probe: () => Promise<Value>): Promise<NonNullable<Value>> {
  for (const end = Date.now() + 90_000; Date.now() < end; await sleep(100)) {
    const value = await probe();
    if (value) return value;
  }
  throw new Error(`waited in vain until ${what}`);
}

export type Cluster = Awaited<ReturnType<typeof startCluster>>;

export async function startCluster(...options: string[]) {
  const home = await mkdtemp(join(tmpdir(), "portal-"));
  const cwd = join(home, "work");
  await mkdir(cwd);
  const env: Record<string, string> = { HOME: home, PATH: `${dirname(PROGRAM)}:${process.env.PATH}` };
  if (process.env.TIDEGATE_PORTAL_FILES) env.TIDEGATE_PORTAL_FILES = resolve(process.env.TIDEGATE_PORTAL_FILES);
  const server = spawn(
    PROGRAM,
    ["up", "--data", join(home, "data"), "--http", "127.0.0.1:0", "--on-sigterm", "stop", "-o", "json", ...options],
    { cwd, env },
  );
  let output = "";
  let log = "";
  server.stdout.on("data", (text) => (output += text));
  server.stderr.on("data", (text) => (log = (log + text).slice(-4000)));
  const exit = once(server, "exit");
  await until("the server listens", async () => {
    if (server.exitCode !== null) throw new Error(`the server has ended: ${log}`);
    return output.trimEnd().endsWith("}");
  });

  /** Runs lines of bash, as a user would, and returns what they print. */
  const sh = async (script: string) =>
    (
      await promisify(execFile)("bash", ["--norc", "-euc", script], { cwd, env, maxBuffer: 1 << 26, timeout: 240_000 })
    ).stdout.trim();
  const { server: url, servers }: { server: string; servers: string[] } = JSON.parse(output);
  const token = await sh(`cat "$(find "$HOME/data" -maxdepth 2 -name token | head -1)"`);
  // Set the server and token explicitly, so that no command can reach another server on this machine.
  Object.assign(env, { TIDEGATE_SERVER: servers.join(","), TIDEGATE_TOKEN: token });
  const request = async (path: string, body?: unknown) => {
    const headers = { Authorization: `Bearer ${token}`, "Content-Type": "application/json" };
    const response = await fetch(url + path, { method: body ? "POST" : "GET", headers, body: JSON.stringify(body) });
    if (!response.ok) throw new Error(`${path}: ${await response.text()}`);
    return response.json();
  };
  const stopsOfOthers: (() => Promise<unknown>)[] = [];
  return {
    home,
    url,
    servers,
    token,
    sh,
    request,
    write: (name: string, text: string) => writeFile(join(cwd, name), text),
    read: (path: string) => readFile(join(home, path), "utf8"),
    /** Starts a program that runs until the cluster stops. Returns a function that stops it earlier. */
    startBeside(script: string) {
      const child = spawn("bash", ["--norc", "-c", script], { cwd, env, stdio: "ignore" });
      const ended = once(child, "exit");
      const stop = () => {
        child.kill("SIGINT");
        return ended;
      };
      stopsOfOthers.push(stop);
      return stop;
    },
    async stop() {
      await Promise.all(stopsOfOthers.map((stop) => stop()));
      server.kill("SIGTERM");
      await exit;
      await sh('chmod -R u+w "$HOME"');
      await rm(home, { recursive: true, force: true });
    },
  };
}
