// Buttons that change something. Each first says what it will do, and shows the command that does the same.
import { signal } from "@preact/signals";
import type { ComponentChildren } from "preact";
import { useLayoutEffect, useRef, useState } from "preact/hooks";
import { type ApiError, asError, type Schema } from "../frame/api";
import { refresh } from "../frame/live";
import { address } from "../frame/router";
import { may, readOnly } from "../frame/session";
import { visible } from "./format";
import { Icon } from "./Icon";
import { Command } from "./marks";
import { Failure } from "./states";

/** What the last action has to tell. It is shown until the address changes. */
export const outcome = signal<{ text: string; tone: "good" | "bad" } | undefined>(undefined);
address.subscribe(() => {
  outcome.value = undefined;
});

export function tellFailure(thrown: unknown) {
  outcome.value = { text: asError(thrown).message, tone: "bad" };
}

export function Dialog({ title, onClose, children }: { title: string; onClose: () => void; children: ComponentChildren }) {
  const dialog = useRef<HTMLDialogElement>(null);
  useLayoutEffect(() => dialog.current?.showModal(), []);
  return (
    <dialog ref={dialog} onClose={onClose} aria-label={title}>
      <div class="stack">
        <div class="dialog-head">
          <h2>{visible(title)}</h2>
          <button type="button" class="plain" aria-label="Close" onClick={() => dialog.current?.close()}>
            <Icon name="close" />
          </button>
        </div>
        {children}
      </div>
    </dialog>
  );
}

type ActionProps = {
  label: string;
  /** Names what it does, as in "Cancel 3 runs". It is the title of the question and, unless it is long, its button. */
  title: string;
  commands: string[];
  /** Makes the change. A text that it returns is shown afterwards. */
  run: () => Promise<unknown>;
  /** The least role; `contributor` if absent. Without it the button is off. */
  needs?: Schema<"RoleName">;
  /** Where the role is needed; "" for the whole cluster. */
  workspace?: string;
  look?: "primary" | "danger";
  children?: ComponentChildren;
};

export function Action({ label, title, commands, run, needs = "contributor", workspace, look, children }: ActionProps) {
  const [state, setState] = useState<{ isBusy?: boolean; error?: ApiError }>();
  const isAllowed = may(needs, workspace);
  const whyNot = readOnly.value
    ? "This session is read-only"
    : `This needs the role ${needs}${workspace === "" ? " for the whole cluster" : ""}`;
  const confirm = async ({ currentTarget: button }: MouseEvent) => {
    setState({ isBusy: true });
    try {
      const said = await run();
      outcome.value = { text: typeof said === "string" ? said : `Done: ${title}`, tone: "good" };
      (button as Element).closest("dialog")?.close();
    } catch (thrown) {
      setState({ error: asError(thrown) });
    }
    refresh();
  };
  return (
    <>
      <button
        type="button"
        class={look === "primary" ? look : undefined}
        disabled={!isAllowed}
        title={isAllowed ? commands.join("\n") : whyNot}
        onClick={() => setState({})}
      >
        {label}
      </button>
      {state && (
        <Dialog title={title} onClose={() => setState(undefined)}>
          {children}
          {commands.length > 0 && <p class="muted">The same from the command line:</p>}
          {commands.map((text) => (
            <Command key={text} text={text} />
          ))}
          {state.error && <Failure error={state.error} />}
          <div class="row end">
            <button type="button" class={look ?? "primary"} aria-busy={state.isBusy} onClick={state.isBusy ? undefined : confirm}>
              {title.length > 50 ? label : visible(title)}
            </button>
          </div>
        </Dialog>
      )}
    </>
  );
}
