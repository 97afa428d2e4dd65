// The form in which a person chooses what they are told about their runs, and where.
import {
  Action,
  ApiError,
  Card,
  command,
  Empty,
  Field,
  may,
  Page,
  plural,
  type Schema,
  Sentence,
  Show,
  send,
  useEdits,
  useGet,
  Warnings,
} from "../parts";

type Settings = Schema<"NotificationsView">;

const FORMATS: [string, string][] = [
  ["", "None"],
  ["slack", "Slack, Discord or Mattermost"],
  ["teams", "Teams"],
  ["json", "JSON"],
];
const REPORTS: [string, string][] = [
  ["off", "None"],
  ["own", "My runs"],
  ["all", "All runs"],
];

export function Notifications() {
  const loaded = useGet<Settings>("/notifications", {}, { live: 5 });
  return (
    <Page title="Notifications" about="What you are told about your runs, and where.">
      <Show of={loaded}>
        {(saved) =>
          saved.allowed_domains.length > 0 || saved.allows_webhooks ? (
            <SettingsForm saved={saved} onSaved={loaded.reload} />
          ) : (
            <Card>
              <Empty title="Notifications are off">
                An operator has to set up a mail server, or allow hosts for personal webhooks.
              </Empty>
            </Card>
          )
        }
      </Show>
    </Page>
  );
}

const namePlaces = (email?: string | null, format?: string | null) =>
  [email, format && `your ${format} webhook`].filter(Boolean).join(" and ");

async function sendTest() {
  const { channels, email, webhook_format } = await send<Settings>("POST", "/notifications/test");
  const stuck = channels.find(({ waiting }) => waiting > 0);
  if (stuck)
    throw new ApiError(400, `The ${stuck.channel} is not delivered yet, and will be retried. ${stuck.last_failure ?? ""}`);
  return `The test message was delivered to ${namePlaces(email, webhook_format)}`;
}

function SettingsForm({ saved, onSaved }: { saved: Settings; onSaved: () => void }) {
  const [form, bind, dropEdits] = useEdits({
    email: saved.email ?? "",
    format: saved.webhook_format ?? "",
    url: "",
    report: saved.weekly_report,
    events: saved.events.join(),
  });
  const events = form.events.split(",").filter(Boolean);
  const toggle = (name: string) =>
    bind("events").onChange((events.includes(name) ? events.filter((other) => other !== name) : [...events, name]).join());
  const isSameFormat = form.format === (saved.webhook_format ?? "");
  const webhook =
    (form.format && form.url) || !isSameFormat ? { url: form.format && form.url, format: form.format || "json" } : undefined;
  // Events that are sent back unchanged would count as named, and no longer follow the defaults.
  const hasOtherEvents = events.toSorted().join() !== saved.events.toSorted().join();
  const places = namePlaces(form.email, form.format);
  const effect = places
    ? `Messages go to ${places}. You are told of ${plural(events.length, "kind")} of event${form.report === "off" ? "" : ", and get a weekly report of waste"}.`
    : "Nothing is sent, because you have given no address.";
  const email = form.email === (saved.email ?? "") ? undefined : form.email;
  const report = form.report === saved.weekly_report ? undefined : form.report;
  const options = [
    ...(email === undefined ? [] : ["--email", email || "none"]),
    ...(webhook ? ["--webhook", form.format || "none"] : []),
    ...(hasOtherEvents ? ["--events", form.events || "none"] : []),
    ...(report ? ["--weekly-report", report] : []),
  ];
  const save = async () => {
    if (form.format && webhook && !webhook.url) throw new ApiError(400, "Enter the webhook's URL.");
    const change = { email, webhook, events: hasOtherEvents ? events : undefined, weekly_report: report };
    await send("PUT", "/notifications", change);
    onSaved();
    dropEdits();
    return "Your notifications are saved";
  };
  return (
    <Card>
      <Warnings
        texts={saved.channels.flatMap(({ channel, waiting, last_failure }) =>
          waiting > 0 && last_failure ? `Your ${channel} is failing: ${last_failure}` : [],
        )}
      />
      <div class="fields">
        {saved.allowed_domains.length > 0 && (
          <Field label="Email" placeholder={`An address at ${saved.allowed_domains.join(" or ")}`} {...bind("email")} />
        )}
        {saved.allows_webhooks && <Field label="Webhook" options={FORMATS} {...bind("format")} />}
        {form.format && <Field label="URL" placeholder={isSameFormat ? "Unchanged" : undefined} {...bind("url")} />}
        <Field label="Weekly report of waste" options={REPORTS.slice(0, may("operator") ? 3 : 2)} {...bind("report")} />
      </div>
      <fieldset class="options">
        <legend>Tell me when</legend>
        {saved.known_events.map(({ name, description }) => (
          <label key={name} class="option" title={name}>
            <input type="checkbox" checked={events.includes(name)} onChange={() => toggle(name)} />
            <Sentence text={description} />
          </label>
        ))}
      </fieldset>
      <div class="row end">
        {(saved.email || saved.webhook_format) && (
          <Action
            label="Send a test"
            title="Send a test message"
            needs="reader"
            commands={[command("notify", "test")]}
            run={sendTest}
          >
            <p>
              It goes to {namePlaces(saved.email, saved.webhook_format)}.
              {(email !== undefined || webhook) && " To test another address, save it first."}
            </p>
          </Action>
        )}
        <Action
          label="Save"
          title="Save your notifications"
          needs="reader"
          look="primary"
          labels={{ email: "Email", webhook: "URL", weekly_report: "Weekly report of waste" }}
          commands={options.length > 0 ? [command("notify", "set", ...options)] : []}
          run={save}
        >
          <Sentence text={effect} />
        </Action>
      </div>
    </Card>
  );
}
