// A shell in a run. This page is served at a notebook's origin, so it shares no code or storage with the portal.
import "./terminal.css";
import { FitAddon } from "@xterm/addon-fit";
import { Terminal } from "@xterm/xterm";

const CHUNK_BYTES = 32 << 10;
const SESSION_SHELL = ["sh", "-c", 'cd "$TIDEGATE_CHECKPOINT_DIR"; exec "$(command -v "$SHELL" || command -v bash || echo sh)"'];

const options = new URLSearchParams(location.hash.slice(1));
document.title = `${options.get("run") ?? "Terminal"} · Tidegate`;
const terminal = new Terminal({ fontFamily: "ui-monospace, Menlo, Consolas, monospace", fontSize: 14, scrollback: 10_000 });
const fit = new FitAddon();
terminal.loadAddon(fit);
terminal.open(document.body);
fit.fit();
terminal.focus();
addEventListener("resize", () => fit.fit());

const socket = new WebSocket(`${location.origin.replace("http", "ws")}/shell`);
socket.binaryType = "arraybuffer";
const measure = () => ({ rows: terminal.rows, columns: terminal.cols });
const pending: Uint8Array[] = [];
/** The number of bytes that the node still accepts. It ends a shell that is sent more. */
let credit = 0;
let ending = "The connection has closed";

function sendInput(bytes = new Uint8Array()) {
  for (let at = 0; at < bytes.length; at += CHUNK_BYTES) pending.push(bytes.subarray(at, at + CHUNK_BYTES));
  while (pending[0] && pending[0].length <= credit) {
    credit -= pending[0].length;
    socket.send(pending[0]);
    pending.shift();
  }
}

terminal.onData((text) => sendInput(new TextEncoder().encode(text)));
terminal.onBinary((text) => sendInput(Uint8Array.from(text, (char) => char.charCodeAt(0))));
socket.onopen = () => {
  const command = options.has("session") ? SESSION_SHELL : [];
  socket.send(JSON.stringify({ start: { command, terminal: { name: "xterm-256color", size: measure() } } }));
  terminal.onResize(() => socket.send(JSON.stringify({ resize: measure() })));
};
socket.onmessage = ({ data }) => {
  if (typeof data !== "string") return terminal.write(new Uint8Array(data, 1));
  const { started, taken, ended, failed } = JSON.parse(data);
  credit += started?.input_window ?? taken?.bytes ?? 0;
  if (ended) ending = `The shell has ended: ${ended.note ?? `exit code ${ended.exit_code}`}`;
  if (failed) ending = `There is no shell: ${failed.detail}`;
  sendInput();
};
socket.onclose = () => terminal.write(`\r\n\x1b[0;7m${ending}. Reload the page for a new shell.\x1b[0m\r\n`);
