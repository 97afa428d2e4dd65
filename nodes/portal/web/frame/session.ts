// Who is signed in, and what that user may do. The server decides; this only keeps pages from offering what it would refuse.
import { signal } from "@preact/signals";
import { request, type Schema, sessionKey } from "./api";
import { workspace } from "./router";
import { stored } from "./stored";

export const user = signal<Schema<"UserView"> | undefined>(undefined);
export const readOnly = stored("read-only");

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
  const session: Schema<"SessionView"> = await (await request(path, {}, { method: "POST", headers, body })).json();
  readOnly.value = session.read_only ? "yes" : "";
  sessionKey.value = session.key;
}
