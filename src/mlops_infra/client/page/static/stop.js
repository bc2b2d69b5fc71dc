// Stops a run, after asking.

import { h } from "./dom.js";
import { act, refresh, useGrant } from "./store.js";
import { failure } from "./widgets.js";

const dialog = document.getElementById("dialog");

export function stopButton(run) {
  const grant = useGrant();
  if (!grant?.can_stop || !["waiting", "running"].includes(run.state)) return null;
  return h("button.stop", { "aria-label": `Stop ${run.id}`, onclick: () => ask(run, grant) }, "Stop");
}

export function showFailure(title, error) {
  show(title, [failure(error)], [h("button", { onclick: closeDialog, autofocus: "" }, "Close")]);
}

export function closeDialog() {
  dialog.close();
  dialog.replaceChildren();
}

function show(title, content, buttons) {
  dialog.close();
  dialog.replaceChildren(h("h2", { id: "dialog-title" }, title), ...content, h("footer", buttons));
  dialog.showModal();
}

function ask(run, grant) {
  const whose = run.person === grant.person ? "your" : `${run.person}'s`;
  const effect = run.kind === "sweep"
    ? "Its active runs are stopped too, and it starts no others."
    : "Its program gets SIGTERM, and what it writes before it ends is still saved. Runs that it has started are stopped too.";
  const stop = async ({ target }) => {
    target.disabled = true;
    target.textContent = "Stopping…";
    const { error } = await act(`runs/${encodeURIComponent(run.id)}/stop`);
    if (error) showFailure(`${run.id} may not have been stopped`, error);
    else {
      closeDialog();
      // The button that had the focus is about to go.
      document.querySelector("main").focus();
    }
    refresh();
  };
  show(`Stop ${whose} ${run.kind} ${run.name || run.id}?`, [h("pre.command", run.work), h("p", effect)], [
    h("button", { onclick: closeDialog, autofocus: "" }, "Cancel"),
    h("button.danger", { onclick: stop }, `Stop ${run.id}`),
  ]);
}
