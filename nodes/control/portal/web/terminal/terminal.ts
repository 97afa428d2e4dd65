// A shell in a run. This page is served at a notebook's origin, so it shares no code or storage with the portal.
import "./terminal.css";
import { FitAddon } from "@xterm/addon-fit";
import { type IDisposable, Terminal } from "@xterm/xterm";
import { findTrouble, showBanner, sleep } from "./status";

const CHUNK_BYTES = 32 << 10;
/** The exit codes after SIGKILL, SIGTERM and the loss of the session. They mean a stop of the run, unless the shell has exited. */
const STOP_CODES = [137, 143, 255];
/** The control sequence with which the session marks the output that it shows again, and a shell's own exit. */
const PHASE_SEQUENCE = 8770;
/** The time after which a connection that acknowledges no input counts as lost. A dead server closes nothing. */
const INPUT_TIMEOUT_MS = 20_000;
const MAX_RETRY_MS = 15_000;

type Ending = { text: string; wasStarted: boolean; hasExited: boolean };

const options = new URLSearchParams(location.hash.slice(1));
const isSession = options.has("session");
document.title = `${options.get("run") ?? "Terminal"} · Tidegate`;
const terminal = new Terminal({ fontFamily: "ui-monospace, Menlo, Consolas, monospace", fontSize: 14, scrollback: 10_000 });
const fit = new FitAddon();
terminal.loadAddon(fit);
terminal.open(document.body);
fit.fit();
terminal.focus();
addEventListener("resize", () => fit.fit());

/** `replay`, `live` or `exited`. */
let phase = "live";
terminal.parser.registerOscHandler(PHASE_SEQUENCE, (next) => {
  phase = next;
  return true;
});

const measure = () => ({ rows: terminal.rows, columns: terminal.cols });

/** The input that is not sent yet. It outlasts a connection, or the shell could get only the end of a line. */
const pending: Uint8Array<ArrayBuffer>[] = [];
let sendPending = () => {};

function queueInput(bytes: Uint8Array<ArrayBuffer>) {
  for (let at = 0; at < bytes.length; at += CHUNK_BYTES) pending.push(bytes.subarray(at, at + CHUNK_BYTES));
  sendPending();
}

terminal.onData((text) => {
  // The terminal answers the queries in replayed output, and the shell would take those answers for typing.
  if (!(phase === "replay" && text.startsWith("\x1b"))) queueInput(new TextEncoder().encode(text));
});
terminal.onBinary((text) => queueInput(Uint8Array.from(text, (char) => char.charCodeAt(0))));

/** Runs a command on this terminal, until it ends or the connection is lost. */
function connect(command: string[]): Promise<Ending> {
  const socket = new WebSocket(`${location.origin.replace("http", "ws")}/shell`);
  socket.binaryType = "arraybuffer";
  const ending = { text: "The connection has closed", wasStarted: false, hasExited: false };
  /** The number of bytes that the node still accepts. It ends a shell that is sent more. */
  let credit = 0;
  let watchdog: number | undefined;
  let resizing: IDisposable | undefined;

  sendPending = () => {
    while (pending[0] && pending[0].length <= credit) {
      credit -= pending[0].length;
      socket.send(pending[0]);
      pending.shift();
      if (isSession) watchdog ??= window.setTimeout(() => socket.dispatchEvent(new Event("close")), INPUT_TIMEOUT_MS);
    }
  };
  socket.onopen = () => {
    socket.send(JSON.stringify({ start: { command, terminal: { name: "xterm-256color", size: measure() } } }));
    resizing = terminal.onResize(() => socket.send(JSON.stringify({ resize: measure() })));
  };
  socket.onmessage = ({ data }) => {
    clearTimeout(watchdog);
    watchdog = undefined;
    if (typeof data !== "string") return terminal.write(new Uint8Array(data, 1));
    const { started, taken, ended, failed } = JSON.parse(data);
    credit += started?.input_window ?? taken?.bytes ?? 0;
    if (started) {
      ending.wasStarted = true;
      phase = "live";
      showBanner();
      // Reset the screen, because the session sends its content again.
      terminal.write("\x1bc");
    }
    if (ended) {
      ending.text = `The shell has ended: ${ended.note ?? `exit code ${ended.exit_code}`}`;
      ending.hasExited = !STOP_CODES.includes(ended.exit_code);
    }
    if (failed) ending.text = `There is no shell: ${failed.detail}`;
    sendPending();
  };
  return new Promise((resolve) => {
    socket.onclose = () => {
      clearTimeout(watchdog);
      resizing?.dispose();
      credit = 0;
      socket.onmessage = null;
      socket.close();
      // The terminal reads its output later, and the mark of an exit is at the end of that.
      terminal.write("", () => resolve({ ...ending, hasExited: ending.hasExited || phase === "exited" }));
    };
  });
}

const showEnding = ({ text }: Ending) => terminal.write(`\r\n\x1b[0;7m${text}. Reload the page for a new shell.\x1b[0m\r\n`);

/** Returns whether the run can be reached again. It cannot once it has ended, or the user has signed out. */
async function waitForRun(): Promise<boolean> {
  for (let trouble = await findTrouble(); trouble; trouble = await findTrouble()) {
    showBanner(trouble.text);
    if (trouble.isFinal) return false;
    await sleep(2000);
  }
  return true;
}

async function stayAttached() {
  // The shell's name is in the address, so that a reload finds the same shell.
  const name = options.get("shell") ?? crypto.getRandomValues(new Uint32Array(2)).join("-");
  options.set("shell", name);
  history.replaceState(null, "", `#${options}`);
  let pause = 500;
  do {
    const ending = await connect(["sh", "-c", 'exec tidegate inside shell "$1"', "sh", name]);
    if (ending.hasExited) return showEnding(ending);
    showBanner(ending.wasStarted ? "Reconnecting…" : `${ending.text}. Reconnecting…`);
    pause = ending.wasStarted ? 1000 : Math.min(2 * pause, MAX_RETRY_MS);
    await sleep(pause);
  } while (await waitForRun());
}

if (isSession) await stayAttached();
else showEnding(await connect([]));
