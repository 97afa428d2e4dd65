import "./style/base.css";
import "./style/frame.css";
import "./style/parts.css";
import "./style/run.css";
import "./pages/cluster/cluster.css";
import { render } from "preact";
import { App } from "./frame/App";
import { asError, sessionKey } from "./frame/api";
import { go } from "./frame/router";
import { signIn } from "./frame/session";

const codeOfLink = () => new URLSearchParams(location.hash.slice(1)).get("code");
// A link that is pasted into a tab with the same page does not load it again.
addEventListener("hashchange", () => codeOfLink() && location.reload());

let refusal: string | undefined;
const code = codeOfLink();
if (code) {
  go(location.pathname + location.search, { replace: true });
  // A code that fails must not leave an earlier user signed in.
  sessionKey.value = "";
  refusal = await signIn({ code }).then(
    () => undefined,
    (thrown) => asError(thrown).message,
  );
}
render(<App refusal={refusal} />, document.body);
