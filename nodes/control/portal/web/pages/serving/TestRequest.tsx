// Sends one request to an endpoint as the signed-in user, and shows the response as text.
import { useEffect, useRef, useState } from "preact/hooks";
import {
  type ApiError,
  asError,
  Badge,
  bytes,
  Card,
  duration,
  escapeInvisible,
  Failure,
  Field,
  failTransfer,
  isJson,
  may,
  readBeginning,
  route,
  type Schema,
  sessionKey,
  useGet,
} from "../../parts";
import { mainDeployment } from "./model-change";

const DEPLOYMENT_HEADER = "azureml-model-deployment";
const MODEL_HEADER = "tidegate-model";
const MAX_RESPONSE_BYTES = 2 ** 18;

type TestResult = {
  status: number;
  deployment: string | null;
  model: string | null;
  seconds: number;
  text: string;
  isCut: boolean;
};

async function invoke(url: string, body: string, deployment: string, signal: AbortSignal): Promise<TestResult> {
  const startTime = performance.now();
  const headers = {
    Authorization: `Bearer ${sessionKey.peek()}`,
    "Content-Type": isJson(body) ? "application/json" : "text/plain",
    ...(deployment && { [DEPLOYMENT_HEADER]: deployment }),
  };
  // Do not follow redirects, or the model's server could send this request, with the user's session key, to any API
  // route.
  const response = await fetch(url, {
    method: body ? "POST" : "GET",
    body: body || undefined,
    headers,
    signal,
    redirect: "manual",
    cache: "no-store",
  }).catch(failTransfer);
  const { content, isCut } = await readBeginning(response, MAX_RESPONSE_BYTES);
  const text = response.type === "opaqueredirect" ? "The portal does not follow redirects." : await content.text();
  return {
    status: response.status,
    deployment: response.headers.get(DEPLOYMENT_HEADER),
    model: response.headers.get(MODEL_HEADER),
    seconds: (performance.now() - startTime) / 1000,
    text,
    isCut,
  };
}

/** An example request body for a deployment, by default for the one with the most traffic. */
export function useExampleBody(endpoint: Schema<"EndpointStatus">, deployment = "") {
  const { name, workspace } = endpoint;
  const target = deployment || mainDeployment(endpoint)?.name;
  const example = useGet<Schema<"ExampleRequest">>(
    target && route`/deployments/${name}.${target}/example`,
    { workspace },
    { live: 10 },
  );
  return example.data?.body;
}

export function TestRequest({ endpoint }: { endpoint: Schema<"EndpointStatus"> }) {
  const { name, workspace, deployments } = endpoint;
  const [path, setPath] = useState("/score");
  const [deployment, setDeployment] = useState("");
  const [typed, setTyped] = useState<string>();
  const [state, setState] = useState<{ isBusy?: boolean; result?: TestResult; error?: ApiError }>({});
  const pending = useRef<AbortController>(undefined);
  useEffect(() => () => pending.current?.abort(), []);
  const example = useExampleBody(endpoint, deployment);
  const body = typed ?? example ?? "{}";
  const submit = async (event: Event) => {
    event.preventDefault();
    if (state.isBusy) return;
    pending.current = new AbortController();
    const { signal } = pending.current;
    setState({ isBusy: true });
    try {
      setState({ result: await invoke(route`/serve/${workspace}/${name}/` + path.replace(/^\//, ""), body, deployment, signal) });
    } catch (thrown) {
      setState(signal.aborted ? {} : { error: asError(thrown) });
    }
  };
  const isAllowed = may("contributor", workspace);
  const isCold = !deployments.some(({ instances }) => instances.some((instance) => instance.state === "Ready"));
  return (
    <Card title="Test">
      <form class="stack" onSubmit={submit}>
        <div class="fields">
          <Field label="Path" value={path} onChange={setPath} suggestions={["/score", "/v1/chat/completions", "/v1/models"]} />
          {deployments.length > 1 && (
            <Field
              label="Deployment"
              value={deployment}
              onChange={setDeployment}
              options={[["", "By traffic split"], ...deployments.map((known): [string, string] => [known.name, known.name])]}
            />
          )}
          <Field
            label="Request body"
            rows={4}
            placeholder="Without a body, the request is a GET"
            value={body}
            onChange={setTyped}
          />
        </div>
        <div class="row end">
          {!isAllowed && <small>This needs the role contributor.</small>}
          {state.isBusy && isCold && <small>Waiting for an instance to start…</small>}
          {state.isBusy && (
            <button type="button" onClick={() => pending.current?.abort()}>
              Stop
            </button>
          )}
          <button type="submit" class="primary" aria-busy={state.isBusy} disabled={!isAllowed}>
            Send request
          </button>
        </div>
      </form>
      {state.error && <Failure error={state.error} />}
      {state.result && <Reply {...state.result} />}
    </Card>
  );
}

function Reply({ status, deployment, model, seconds, text, isCut }: TestResult) {
  return (
    <>
      <p class="row muted" role="status">
        <Badge tone={status >= 200 && status < 300 ? "good" : "bad"}>{status ? `HTTP ${status}` : "Redirect"}</Badge>
        in {duration(seconds)}
        {deployment && `, from deployment ${deployment}`}
        {model && ` with ${model}`}
        {isCut && `; the first ${bytes(MAX_RESPONSE_BYTES)} are shown`}
      </p>
      <pre class="terminal reply" tabIndex={0}>
        {text.includes("\0") ? "The answer is binary." : escapeInvisible(text)}
      </pre>
    </>
  );
}
