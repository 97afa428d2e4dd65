// The signed-in user and their permissions. The server enforces permissions; this module only keeps pages from offering
// actions that it would refuse.
import { signal } from "@preact/signals";
import { ApiError, failTransfer, request, type Schema, send, sessionKey } from "./api";
import { go, workspace } from "./router";
import { createStoredSignal } from "./stored";

export const user = signal<Schema<"UserView"> | undefined>(undefined);
export const readOnly = createStoredSignal("read-only");

const ROLES: Schema<"RoleName">[] = ["reader", "contributor", "operator", "owner"];

export function may(role: Schema<"RoleName">, where = workspace.value ?? "default"): boolean {
  const held = [user.value?.cluster, user.value?.workspaces[where]];
  return (role === "reader" || !readOnly.value) && held.some((has) => has && ROLES.indexOf(has) >= ROLES.indexOf(role));
}

/** The least role that may change a run. */
export const roleFor = (run: { owner?: string }) =>
  [run.owner, run.owner?.split(":")[0]].includes(user.value?.name) ? "contributor" : "operator";

/** Swaps a token, or the code of `tidegate ui`, for a session key. Only the key is kept. */
export async function signIn(proof: { token: string } | { code: string }) {
  const headers = { "Content-Type": "application/json", ...("token" in proof && { Authorization: `Bearer ${proof.token}` }) };
  const [path, body] = "code" in proof ? ["/sessions:redeem", JSON.stringify(proof)] : ["/sessions", "{}"];
  const session: Schema<"SessionView"> = await (await request(path, {}, { method: "POST", headers, body }))
    .json()
    .catch(failTransfer);
  readOnly.value = session.read_only ? "yes" : "";
  sessionKey.value = session.key;
}

/** Only the tab that has begun a sign-in can finish it, so a stranger's link signs nobody in. */
const PENDING = "tidegate.sign-in";

export async function goToIssuer() {
  const { flow, url } = await send<Schema<"SignInFlow">>("POST", "/sign-in:begin", { origin: location.origin, session: true });
  sessionStorage.setItem(PENDING, JSON.stringify({ flow, page: location.href }));
  location.assign(url);
}

/** Finishes the sign-in, and shows the page at which it began. */
export async function returnFromIssuer() {
  const { flow, page = "/" } = JSON.parse(sessionStorage.getItem(PENDING) ?? "{}");
  const query = location.search.slice(1);
  sessionStorage.removeItem(PENDING);
  go(page, { replace: true });
  if (!flow) throw new ApiError(403, "This tab has not begun that sign-in. Sign in again.");
  const { signed_in } = await send<Schema<"SignInProgress">>("POST", "/sign-in:finish", { flow, query });
  readOnly.value = "";
  sessionKey.value = signed_in?.token ?? "";
}

/** The browser forgets its key even if the server cannot be told. */
export function signOut() {
  if (user.value?.person) request("/sign-in:end", {}, { method: "POST", keepalive: true }).catch(console.warn);
  sessionKey.value = "";
}
