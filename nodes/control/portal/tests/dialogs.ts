// Works the dialogs of buttons, and compares what a button does with what its command does.
import assert from "node:assert/strict";
import type { Locator, Page } from "playwright-core";
import { visit } from "./browser";

export type Fields = Record<string, string>;

export const findFact = (page: Page, name: string) => page.locator(`dt:text-is("${name}") + dd`);
export const findRow = (page: Page, name: string | RegExp) => page.getByRole("row", { name });

/** Clicks a button inside `place`, and fills in the fields of its dialog by their labels. */
export async function openDialog(place: Page | Locator, button: string, fields: Fields = {}): Promise<Locator> {
  const target = place.getByRole("button", { name: button, exact: true });
  await target.click();
  const dialog = target.page().getByRole("dialog").last();
  for (const [label, text] of Object.entries(fields)) {
    const field = dialog.getByLabel(label, { exact: true });
    if (await field.evaluate((element) => element.tagName === "SELECT")) await field.selectOption(text);
    else await field.fill(text);
  }
  return dialog;
}

/** Confirms a dialog, and returns what the page then says. Fails with the dialog's refusal. */
export async function confirm(dialog: Locator): Promise<string> {
  const page = dialog.page();
  await dialog.locator("[type=submit]").click();
  await page.waitForFunction(() => !document.querySelector("dialog form") || document.querySelector("dialog [role=alert]"));
  assert.deepEqual(await page.locator("dialog [role=alert]").allInnerTexts(), []);
  return (await page.locator(".outcome .notice").allInnerTexts()).join();
}

export type ButtonCase = {
  /** A script that brings about the state in which the button is clicked. It runs twice. */
  reset: string;
  path: string;
  button: string;
  /** The part of the page that has the button, if there are several. */
  within?: (page: Page) => Locator;
  fields?: Fields;
  read: () => Promise<unknown>;
};

/** Clicks a button, goes back to the earlier state, and runs the commands that its dialog showed. Returns the state after both. */
export async function compareWithCommands(page: Page, sh: (script: string) => Promise<string>, given: ButtonCase) {
  const { reset, path, button, within, fields, read } = given;
  await sh(reset);
  const before = await read();
  // Leave the page first, so that it shows nothing of an earlier state.
  await visit(page, "/no-such-page");
  await visit(page, path);
  const dialog = await openDialog(within?.(page) ?? page, button, fields);
  await dialog.locator("[type=submit]:enabled").waitFor();
  const commands = await dialog.locator(".equivalent .command code").allTextContents();
  await confirm(dialog);
  const after = await read();
  assert.notDeepEqual(after, before, "the button has changed nothing");

  await sh(reset);
  await sh(commands.join("\n"));
  assert.deepEqual(await read(), after, `this does something else than the button: ${commands.join("; ")}`);
  return after;
}
