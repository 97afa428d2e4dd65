// The bookings page, which shows booked resources, their holders and upcoming maintenance.
import {
  Action,
  Badge,
  Card,
  Chips,
  clock,
  command,
  Empty,
  escapeInvisible,
  inWorkspace,
  keyInWorkspace,
  LOCAL_TIME,
  link,
  Page,
  param,
  roleFor,
  route,
  type Schema,
  Show,
  send,
  Table,
  type Tone,
  useWorkspaceList,
  Warnings,
  workspaceColumn,
} from "../../parts";
import { capitalize, PoolLink } from "../cluster/shared";
import { BookButton } from "./Book";

type Booking = Schema<"BookingView">;
type BookingWindow = Schema<"BookingWindowView">;

const DAYS: Record<string, [days: number, title: string]> = { "": [7, "7 days"], "4w": [28, "4 weeks"], "13w": [91, "13 weeks"] };
const TICKS = 7;
const TONES: Record<Schema<"BookingState">, Tone> = { upcoming: "wait", active: "busy", ended: "idle" };
const DATE = { weekday: "short", month: "short", day: "numeric" } as const;

const formatWindow = ({ from, until }: BookingWindow) => LOCAL_TIME.formatRange(new Date(from), new Date(until));

export function Bookings() {
  const bookings = useWorkspaceList<Booking>("/bookings", {}, { every: 30 });
  const options = Object.entries(DAYS).map(([value, [, title]]): [string, string] => [value, title]);
  const example = ["--name", "demo", "--gpus", 8, "--for-team", "nlp", "--at", "friday 09:00", "--for", "4h"];
  return (
    <Page
      title="Bookings"
      about={`GPUs and machines that are kept for a team, for users or for maintenance. Times are in ${LOCAL_TIME.resolvedOptions().timeZone}.`}
      actions={
        <>
          <Chips name="ahead" label="Time range" options={options} />
          <BookButton />
        </>
      }
    >
      <Show of={bookings}>
        {({ items }) =>
          items.length === 0 ? (
            <Card>
              <Empty title="Nothing is booked" commands={[command("booking", "apply", ...example)]}>
                Book GPUs for a class or a deadline. Operators can also schedule maintenance.
              </Empty>
            </Card>
          ) : (
            <>
              <Warnings texts={items.flatMap(({ name, warnings = [] }) => warnings.map((text) => `${name}: ${text}`))} />
              <BookingTimeline bookings={items.filter(({ state }) => state !== "ended")} />
              <BookingTable bookings={items} />
            </>
          )
        }
      </Show>
    </Page>
  );
}

function BookingTimeline({ bookings }: { bookings: Booking[] }) {
  const days = DAYS[param("ahead") ?? ""]?.[0] ?? 7;
  const today = new Date(clock.value);
  // Use calendar arithmetic, because a daylight saving change makes a day longer or shorter than 24 hours.
  const findMidnight = (day: number) => new Date(today.getFullYear(), today.getMonth(), today.getDate() + day).getTime();
  const [start, end] = [findMidnight(0), findMidnight(days)];
  const toPercent = (time: number) => Math.min(Math.max((time - start) / (end - start), 0), 1) * 100;
  const ticks = Array.from({ length: TICKS }, (_, at) => findMidnight((at * days) / TICKS));
  if (bookings.length === 0) return null;
  return (
    <Card title="Timeline" actions={<a href={link("/gpus", { range: "week" })}>See what remains free</a>}>
      <div class="calendar">
        <div class="days">
          {ticks.map((tick) => (
            <span key={tick} style={{ left: `${toPercent(tick)}%` }}>
              <span class="wide-only">{new Date(tick).toLocaleDateString("en-US", DATE)}</span>
              <span class="narrow-only">{new Date(tick).toLocaleDateString("en-US", { month: "numeric", day: "numeric" })}</span>
            </span>
          ))}
        </div>
        {bookings.map(({ name, workspace, resources, windows, definition }) => (
          <div key={keyInWorkspace({ name, workspace })} class="booked">
            <span>
              {name} <small class="muted">{escapeInvisible(resources)}</small>
            </span>
            <div class="track">
              <b title="Now" style={{ left: `${toPercent(clock.value)}%` }} />
              {windows
                .filter(({ from }) => Date.parse(from) < end)
                .map((window) => (
                  <span
                    key={window.from}
                    role="img"
                    aria-label={`${name}: ${formatWindow(window)}`}
                    title={formatWindow(window)}
                    class={definition.maintenance ? "maintenance" : undefined}
                    style={{
                      left: `${toPercent(Date.parse(window.from))}%`,
                      right: `${100 - toPercent(Date.parse(window.until))}%`,
                    }}
                  />
                ))}
            </div>
          </div>
        ))}
      </div>
    </Card>
  );
}

function BookingTable({ bookings }: { bookings: Booking[] }) {
  const describeTime = ({ windows: [next], definition }: Booking) =>
    next && `${formatWindow(next)}${definition.weekly ? ", weekly" : ""}`;
  const deletion = ({ name, workspace, definition, resources, holder, state, windows: [next] }: Booking) => (
    <Action
      label="Delete"
      title={`Delete ${name}`}
      needs={definition.personal ? roleFor({ owner: definition.users?.[0] }) : "operator"}
      workspace={workspace}
      commands={[command("booking", "delete", name, ...inWorkspace(workspace))]}
      run={() => send("DELETE", route`/bookings/${name}`, undefined, { workspace })}
    >
      <p>
        {state === "ended" || !next
          ? "It has ended, so nothing is freed."
          : escapeInvisible(
              `This frees ${resources}, kept for ${holder}, ${formatWindow(next)}${definition.weekly ? " and in all later weeks" : ""}. No run is stopped.`,
            )}
      </p>
    </Action>
  );
  return (
    <Card title="All bookings">
      <Table
        label="Bookings"
        rows={bookings}
        rowKey={keyInWorkspace}
        columns={[
          {
            title: "Name",
            kind: "text",
            cell: (booking) => (
              <>
                {booking.name}
                <small class="narrow-only">{escapeInvisible(`${booking.resources} for ${booking.holder}`)}</small>
                <small class="narrow-only">{describeTime(booking)}</small>
              </>
            ),
          },
          workspaceColumn(bookings),
          { title: "State", minor: true, cell: ({ state }) => <Badge tone={TONES[state]}>{capitalize(state)}</Badge> },
          { title: "Pool", minor: true, cell: (booking) => <PoolLink name={booking.pool} workspace={booking.workspace} /> },
          { title: "Holds", minor: true, cell: ({ resources }) => escapeInvisible(resources) },
          { title: "For", minor: true, cell: ({ holder }) => escapeInvisible(holder) },
          { title: "When", minor: true, cell: describeTime },
          { title: "Reason", kind: "text", minor: true, cell: ({ definition }) => escapeInvisible(definition.reason ?? "") },
          { title: "Actions", cell: deletion },
        ]}
      />
    </Card>
  );
}
