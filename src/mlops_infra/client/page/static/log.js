// The end of a run's log. It stands still while somebody reads further up, or selects text.

import { h } from "./dom.js";
import * as format from "./format.js";
import { route, setQuery } from "./route.js";
import { redraw, use } from "./store.js";
import { empty, prose, shown } from "./widgets.js";

let isFollowing = true;

export function logTab(run) {
  const isActive = ["waiting", "running", "saving"].includes(run.state);
  const part = use(`runs/${run.id}/log`, { query: { name: route().query.name ?? "" }, seconds: isActive ? 1 : 5 });
  return shown(part, (log) => {
    if (!log.names.length) return empty(isActive ? "There is no log yet" : "This run has stored no log", isActive && "It appears here when the run starts.");
    return logPanel(run, log, isActive);
  });
}

// Scrolls to the newest line. It is called after the document has changed.
export function followLog() {
  const element = document.querySelector("pre.log");
  if (element && isFollowing) element.scrollTop = element.scrollHeight;
}

function logPanel(run, log, isActive) {
  const key = `${run.id} ${log.name}`;
  const element = document.querySelector("pre.log");
  const isSame = element?.dataset.key === key;
  if (!isSame) isFollowing = true;
  const hasSelection = isSame && !getSelection().isCollapsed && element.contains(getSelection().anchorNode);
  const isHeld = isSame && (!isFollowing || hasSelection);
  let state = format.size(log.size);
  if (isHeld && isActive) state = "Paused";
  else if (log.is_live) state = "Live";
  else if (isActive) state = "As last saved";
  return h("div.panel",
    h("header", h("span.status", { class: state === "Live" ? "good" : "" }, state), chooser(log),
      isHeld && h("button", { onclick: follow }, "Go to the end")),
    h("pre.log", { tabindex: 0, role: "region", "aria-label": "End of the log", "data-key": key, onscroll },
      isHeld ? element.textContent : log.text),
    log.is_cut && h("footer.muted", h("span", prose(`This is the end of ${format.size(log.size)}. For all of it: \`mlops logs ${run.id}\``))));
}

function onscroll({ target }) {
  const isAtEnd = target.scrollHeight - target.scrollTop - target.clientHeight < 8;
  if (isAtEnd === isFollowing) return;
  isFollowing = isAtEnd;
  redraw();
}

function follow() {
  isFollowing = true;
  getSelection().removeAllRanges();
  document.querySelector("pre.log").focus();
  redraw();
}

// A log's name has the time of its pod, and ends with its rank and a random word.
function chooser({ names, name }) {
  if (names.length < 2) return null;
  const label = (each) => `Rank ${each.split("-").at(-2)}, from ${format.moment(each.replace(/^(.{13})(..)(..)Z.*/, "$1:$2:$3Z"))}`;
  const options = names.map((each) => h("option", { value: each, "data-key": each, selected: each === name ? "" : null }, label(each)));
  return h("select", { "aria-label": "Pod", onchange: ({ target }) => setQuery({ name: target.value }) }, options);
}
