// Buttons that change state. Each button first explains its effect, and offers the equivalent CLI command.
import { signal } from "@preact/signals";
import type { ComponentChildren } from "preact";
import { useLayoutEffect, useRef, useState } from "preact/hooks";
import { type ApiError, asError, type Schema } from "../frame/api";
import { isMap } from "../frame/json";
import { refresh } from "../frame/live";
import { address } from "../frame/router";
import { may, readOnly } from "../frame/session";
import { Equivalent } from "./badges";
import { inFormWords, type Labels } from "./form-words";
import { escapeInvisible } from "./format";
import { Icon } from "./Icon";
import { Failure } from "./states";

/** The tone `warn` is for a change that was made only in part. */
export type Outcome = { text: string; tone: "good" | "warn" | "bad" };

/** What the last action has to tell. It is shown until the address changes. */
export const outcome = signal<Outcome | undefined>(undefined);
address.subscribe(() => {
  outcome.value = undefined;
});

export function reportFailure(thrown: unknown) {
  outcome.value = { text: asError(thrown).message, tone: "bad" };
}

export function Dialog({ title, onClose, children }: { title: string; onClose: () => void; children: ComponentChildren }) {
  const dialog = useRef<HTMLDialogElement>(null);
  useLayoutEffect(() => {
    dialog.current?.showModal();
    dialog.current?.querySelector<HTMLElement>(".field :is(input, select)")?.focus();
  }, []);
  return (
    <dialog ref={dialog} onClose={onClose} aria-label={title}>
      <div class="stack">
        <div class="dialog-head">
          <h2>{escapeInvisible(title)}</h2>
          <button type="button" class="plain" aria-label="Close" onClick={() => dialog.current?.close()}>
            <Icon name="close" />
          </button>
        </div>
        {children}
      </div>
    </dialog>
  );
}

type ButtonProps = {
  label: string;
  /** The least role; `contributor` if absent. Without it the button is disabled. */
  needs?: Schema<"RoleName">;
  /** Where the role is needed; "" for the whole cluster. */
  workspace?: string;
  look?: "primary" | "danger";
};

type ChangeProps = {
  /** Names what it does, as in "Cancel 3 runs". */
  title: string;
  commands: string[];
  /** Makes the change. A text or an `Outcome` that it returns is shown afterwards. */
  run: () => Promise<unknown>;
  /** The words in which a refusal names the fields. */
  labels?: Labels;
  children?: ComponentChildren;
};

/** A button with its confirmation. The title also labels the button that confirms, unless it is long. */
export function Action(props: ButtonProps & ChangeProps) {
  const label = props.title.length > 50 ? props.label : props.title;
  return <ActionButton {...props} dialog={(close) => <Confirmation {...props} label={label} onClose={close} />} />;
}

/**
 * The button alone, for a dialog that has fields or loads data. The dialog keeps the props with which it was opened, so
 * that a page which changes behind it cannot give it another target.
 */
export function ActionButton({
  label,
  needs = "contributor",
  workspace,
  look,
  dialog,
}: ButtonProps & { dialog: (close: () => void) => ComponentChildren }) {
  const [opened, setOpened] = useState<{ dialog: typeof dialog }>();
  const isAllowed = !readOnly.value && may(needs, workspace);
  const whyNot = readOnly.value
    ? "This session is read-only"
    : `This needs the role ${needs}${workspace === "" ? " for the whole cluster" : ""}`;
  return (
    <>
      <button
        type="button"
        class={look === "danger" ? "risky" : look}
        disabled={!isAllowed}
        title={isAllowed ? undefined : whyNot}
        onClick={() => setOpened({ dialog })}
      >
        {label}
      </button>
      {opened?.dialog(() => setOpened(undefined))}
    </>
  );
}

function toOutcome(result: unknown, title: string): Outcome {
  if (isMap(result) && "tone" in result) return result as Outcome;
  return { text: typeof result === "string" ? result : `Done: ${title}`, tone: "good" };
}

type ConfirmationProps = ChangeProps & Pick<ButtonProps, "label" | "look"> & { disabled?: boolean; onClose: () => void };

export function Confirmation({ title, label, look, commands, run, labels, disabled, onClose, children }: ConfirmationProps) {
  const [state, setState] = useState<{ isBusy?: boolean; error?: ApiError }>({});
  const confirm = async (event: Event) => {
    event.preventDefault();
    if (state.isBusy) return;
    const dialog = (event.target as Element).closest("dialog");
    setState({ isBusy: true });
    try {
      outcome.value = toOutcome(await run(), title);
      dialog?.close();
    } catch (thrown) {
      // The user may have closed the dialog or left the page meanwhile.
      if (dialog?.isConnected) setState({ error: asError(thrown) });
      else reportFailure(thrown);
    }
    refresh();
  };
  return (
    <Dialog title={title} onClose={onClose}>
      <form class="stack" onSubmit={confirm}>
        {children}
        <Equivalent commands={commands} />
        {state.error && <Failure error={inFormWords(state.error, labels)} />}
        <div class="row end">
          <button type="submit" class={look ?? "primary"} aria-busy={state.isBusy} disabled={disabled}>
            {escapeInvisible(label)}
          </button>
        </div>
      </form>
    </Dialog>
  );
}
