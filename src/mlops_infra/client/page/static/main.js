// The frame of the page: the navigation, the state of the connection, and the view that the address names.

import { h, patch } from "./dom.js";
import { endpointsView } from "./endpoints.js";
import * as format from "./format.js";
import { gpusView } from "./gpus.js";
import { followLog } from "./log.js";
import { findPlotsInSight } from "./metrics.js";
import { route } from "./route.js";
import { runView } from "./run.js";
import { runsView } from "./runs.js";
import { schedulesView } from "./schedules.js";
import { closeDialog } from "./stop.js";
import { connection, isOverdue, isStale, redraw, start, takeToken, usedParts, useGrant } from "./store.js";
import { usageView } from "./usage.js";
import { empty, heading, icon, notice } from "./widgets.js";

const VIEWS = new Map([
  ["gpus", { title: "GPUs", view: gpusView }],
  ["runs", { title: "Runs", view: runsView }],
  ["schedules", { title: "Schedules", view: schedulesView }],
  ["endpoints", { title: "Endpoints", view: endpointsView }],
  ["usage", { title: "Usage", view: usageView }],
]);
const THEMES = ["system", "light", "dark"];
const app = document.getElementById("app");
let drawnPlace = null;

function render() {
  const { path, query } = route();
  const name = path[0] || "gpus";
  const grant = useGrant();
  const content = connection.refusal ? refusalView() : view(name, path, grant);
  const place = [name, path[1], query.cursor].join();
  document.documentElement.dataset.theme = theme();
  document.title = [path[1], VIEWS.get(name)?.title, "mlops"].filter(Boolean).join(" · ");
  patch(app, [
    h("button.skip", { onclick: () => app.querySelector("main").focus() }, "Skip to the content"),
    sidebar(name, grant),
    h("main", { tabindex: -1, "data-key": [name, path[1]].join() }, connection.isGone && goneNotice(), content),
  ]);
  const main = app.querySelector("main");
  if (drawnPlace !== null && drawnPlace !== place) {
    scrollTo(0, 0);
    if (!document.activeElement.matches("input")) main.focus({ preventScroll: true });
  }
  drawnPlace = place;
  followLog();
  const hasNewPlots = findPlotsInSight();
  const isLoading = !connection.refusal && !connection.isGone && usedParts().some((part) => !part.isKnown);
  main.setAttribute("aria-busy", hasNewPlots || isLoading);
}

function view(name, [, id, tab], grant) {
  if (name === "runs" && id) return runView(grant, id, tab);
  return VIEWS.get(name)?.view(grant) ?? [heading("Not found"), empty("This page does not exist")];
}

function refusalView() {
  closeDialog();
  const { brief, cause, remedy } = connection.refusal;
  const afterwards = remedy?.includes("mlops login") && "Then start `mlops ui` again.";
  return [heading("No access"), notice("bad", brief, cause, remedy, afterwards)];
}

function goneNotice() {
  const times = usedParts().filter((part) => part.data !== null).map((part) => part.time);
  const age = times.length ? ` This is as of ${format.clock(Math.max(...times))}.` : "";
  return notice("bad", `\`mlops ui\` does not answer.${age}`, "Start it again in a terminal: `mlops ui`");
}

function status() {
  const parts = usedParts();
  if (connection.isGone) return ["bad", "Disconnected"];
  if (connection.refusal) return ["bad", "No access"];
  if (parts.some(isStale)) return ["warn", "Out of date"];
  if (parts.some((part) => part.error)) return ["warn", "Incomplete"];
  if (parts.some((part) => part.isLate || isOverdue(part))) return ["", "Updating"];
  return ["good", "Live"];
}

function sidebar(present, grant) {
  const [tone, text] = status();
  const links = [...VIEWS].map(([name, { title }]) =>
    h("a", { href: `#/${name}`, "aria-current": name === present ? "page" : null }, icon(name), title));
  const about = grant && `${grant.can_stop ? "operator" : "viewer"} in ${grant.namespace}`;
  return h("aside",
    h("div.brand", h("img", { src: "icon.svg", alt: "" }), h("div", h("strong", "mlops"), h("span.muted", grant?.platform))),
    h("nav", { "aria-label": "Pages of mlops" }, links),
    h("footer",
      grant && h("div.person", { title: `The grant ends on ${grant.expires.slice(0, 10)}.` }, h("strong", grant.person), h("span.muted", about)),
      h("span.status", { class: tone, role: "status" }, text),
      h("button.theme", { onclick: nextTheme, title: `Theme: ${theme()}`, "aria-label": `Theme: ${theme()}` }, icon("theme"))));
}

function theme() {
  return localStorage.getItem("theme") ?? THEMES[0];
}

function nextTheme() {
  localStorage.setItem("theme", THEMES[(THEMES.indexOf(theme()) + 1) % THEMES.length]);
  redraw();
}

function focusSearch(event) {
  const field = app.querySelector("input.search");
  if (event.key !== "/" || !field || event.target === field) return;
  event.preventDefault();
  field.select();
  field.focus();
}

addEventListener("hashchange", () => {
  takeToken();
  app.querySelector("main")?.setAttribute("aria-busy", true);
  redraw();
});
addEventListener("keydown", focusSearch);
addEventListener("scroll", findPlotsInSight);
addEventListener("resize", findPlotsInSight);
takeToken();
start(render);
