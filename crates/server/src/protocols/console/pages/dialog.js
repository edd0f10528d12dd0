// A dialog that describes what an action does, and then does it.

import { NoAnswer, Problem, count, field, h, number, render, say, trouble } from "./common.js";

/**
 * Opens the dialog. `progress` has the `reason` that the user entered, and what is `done` and `failed`.
 * @param {{ title: string, action: string, text: Function, reason?: boolean, number?: number | string | null, counted?: string,
 *   total?: number, isReady?: Function, run: Function, current?: Function }} action The user must type `number`, and
 *   `counted` says what it counts. `run` returns a text to announce, or content to show. `current` reads the state after
 *   an unknown outcome.
 */
export function ask(action) {
  const dialog = document.createElement("dialog");
  const opener = document.activeElement;
  const progress = { reason: "", typed: "", isBusy: false, isOver: false, done: 0, failed: [], result: null };
  const update = () => render(dialog, form(action, progress, dialog, update));
  dialog.ariaLabel = action.title;
  update();
  document.body.append(dialog);
  dialog.showModal();
  dialog.oncancel = () => !progress.isBusy;
  dialog.onclose = () => {
    dialog.remove();
    if (opener instanceof HTMLElement) opener.focus();
    dispatchEvent(new Event("changed"));
  };
}

function form(action, progress, dialog, update) {
  const { isBusy, isOver, done, failed, result } = progress;
  const { title, total = 1, number: wanted = null } = action;
  const isReady = !isBusy && (wanted === null || progress.typed.trim() === String(wanted)) && (action.isReady?.() ?? true);
  const hear = (name) => (text) => ((progress[name] = text), update());
  const onsubmit = (event) => {
    event.preventDefault();
    if (isReady && !isOver) run(action, progress, dialog, update);
  };
  return h("form", { onsubmit }, h("h2", title), action.text(progress, update),
    !isOver && action.reason && field("Reason", progress.reason, hear("reason"), { maxlength: 256 }),
    !isOver && wanted !== null && field(action.counted ?? "Number of instances", progress.typed, hear("typed"), { inputmode: typeof wanted === "number" && "numeric", placeholder: `Type ${wanted} to confirm` }),
    (isBusy || isOver) && total > 1 && h("p", { role: "status" }, `${number(done)} of ${count(total, "instance")} done`),
    failed.length > 0 && h("div.notice", { role: "alert" }, h("b", `${count(failed.length, "instance")} failed:`),
      h("ul", failed.map(([name, why]) => h("li", h("b", name), ` ${why}`)))),
    result,
    h("div.tools", h("button", { type: "button", disabled: isBusy, onclick: () => dialog.close() }, isOver ? "Close" : "Cancel"),
      !isOver && h("button.first", { disabled: !isReady }, action.action)));
}

async function run(action, progress, dialog, update) {
  Object.assign(progress, { isBusy: true, result: null });
  update();
  try {
    const said = await action.run(progress, update);
    if (typeof said === "string") say(said);
    else progress.result = said;
    progress.isOver = progress.failed.length > 0 || typeof said !== "string";
    if (!progress.isOver) dialog.close();
  } catch (error) {
    progress.result = h("div", { role: "alert" }, await explain(error, action, progress));
  }
  progress.isBusy = false;
  update();
}

async function explain(error, action, progress) {
  if (error instanceof Problem && !error.isUnknown) return trouble(error);
  if (!(error instanceof Problem || error instanceof NoAnswer)) return h("p.notice", String(error));
  // A second attempt could repeat the change, so the user looks first.
  progress.isOver = true;
  const unknown = "It is unknown whether the cluster made this change.";
  dispatchEvent(new Event("changed"));
  if (!action.current) return h("div.notice", `${unknown} The view behind this dialog shows the current state.`);
  const current = await action.current().catch(() => null);
  return h("div.notice", current ? [`${unknown} The current state is:`, h("b", current)] : `${unknown} The node does not answer.`);
}
