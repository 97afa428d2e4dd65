// The card that shows how to call an endpoint, and creates and revokes its keys.
import { useState } from "preact/hooks";
import { Action, Card, Command, command, Facts, inWorkspace, Notice, route, type Schema, send, shellQuote } from "../../parts";
import { rightsFor } from "./Rollout";
import { useExampleBody } from "./TestRequest";

const MAX_INLINE_BODY = 1000;

export function Access({ endpoint }: { endpoint: Schema<"EndpointStatus"> }) {
  const [created, setCreated] = useState<Schema<"EndpointKey">>();
  const example = useExampleBody(endpoint)?.replace(/\n\s*/g, " ");
  const isInline = !!example && example.length <= MAX_INLINE_BODY;
  const body = isInline ? `--data-raw ${shellQuote(example)}` : "--data @request.json";
  const scope = { workspace: endpoint.workspace };
  const path = route`/endpoints/${endpoint.name}/keys`;
  const create = endpoint.takes_keys && (
    <Action
      {...rightsFor(endpoint)}
      label="Create a key"
      title={`Create a key for ${endpoint.name}`}
      commands={[command("endpoint", "key", endpoint.name, ...inWorkspace(endpoint.workspace))]}
      run={async () => setCreated(await send("POST", path, undefined, scope))}
    >
      <p>Whoever has the key can call this endpoint, until you revoke it. Earlier keys remain valid.</p>
    </Action>
  );
  const revoke = async (id: string) => {
    await send("DELETE", `${path}/${id}`, undefined, scope);
    setCreated((shown) => (shown?.id === id ? undefined : shown));
  };
  const keys = endpoint.keys.map((id) => (
    <div key={id} class="row spread">
      <code>{id}</code>
      <Action
        {...rightsFor(endpoint)}
        label="Revoke"
        title={`Revoke the key ${id}`}
        look="danger"
        commands={[command("endpoint", "revoke", endpoint.name, id, ...inWorkspace(endpoint.workspace))]}
        run={() => revoke(id)}
      >
        <p>Callers that send this key are refused from now on.</p>
      </Action>
    </div>
  ));
  return (
    <Card title="Access" actions={create}>
      {created && (
        <Notice tone="good">
          Copy the new key now, because it is not shown again.
          <Command text={`KEY=${created.key}`} />
        </Notice>
      )}
      <Command
        text={`curl ${location.origin}${endpoint.scoring_path} -H "Authorization: Bearer $KEY" -H 'Content-Type: application/json' ${body}`}
      />
      {!isInline && <small>Save the body of your request as request.json first.</small>}
      <Facts
        items={[
          ["Owner", endpoint.owner],
          [
            "Keys",
            !endpoint.takes_keys ? (
              "Only the tokens of users"
            ) : keys.length > 0 ? (
              <div class="stack compact">{keys}</div>
            ) : (
              "None"
            ),
          ],
        ]}
      />
    </Card>
  );
}
