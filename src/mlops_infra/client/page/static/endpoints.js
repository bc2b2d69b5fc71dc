// The endpoints, each with its versions and replicas.

import { h } from "./dom.js";
import * as format from "./format.js";
import { plot } from "./plot.js";
import { use } from "./store.js";
import { badge, empty, heading, notice, runLink, shown, table, time } from "./widgets.js";

const FIGURES = { requests: "Requests in 5 min", refused: "4xx", failed: "5xx", p95_ms: "P95 (ms)" };
const KEPT = ["Current", "Previous", "Older"];

export function endpointsView() {
  const runs = use("runs");
  const served = use("endpoints");
  return [
    heading("Endpoints"),
    shown(runs, (data) => releases(data, served.data ?? [])),
    shown(served, (endpoints) => (endpoints.length
      ? endpoints.map(panel)
      : empty("There are no endpoints", "To serve a model: `mlops serve models:/NAME@ALIAS`"))),
  ];
}

// An endpoint that exists tells of its failed release itself.
function releases({ runs, failed_releases }, endpoints) {
  const line = (tone, { id, endpoint, reason }, what) =>
    h("div.notice", { class: tone }, h("p", "The release ", runLink(id), ` of ${endpoint} ${what}. ${reason}`));
  const withoutEndpoint = failed_releases.filter((release) => !endpoints.some(({ name }) => name === release.endpoint));
  return [
    runs.filter((run) => run.endpoint).map((run) => line("info", run, `is ${run.state}`)),
    withoutEndpoint.map((release) => line("warn", release, "has failed")),
  ];
}

function panel(endpoint) {
  let tone = "good";
  if (endpoint.ready < endpoint.replicas) tone = endpoint.ready ? "warn" : "bad";
  let readiness = `${endpoint.ready} of ${endpoint.replicas} ready`;
  if (["asleep", "waking"].includes(endpoint.sleep)) {
    tone = "info";
    readiness = endpoint.sleep;
  }
  const versions = endpoint.versions.map(({ id, serves }, index) =>
    h("li", h("span.muted", KEPT[index]), runLink(id), h("span.command", { title: serves }, serves)));
  return h("section.panel.endpoint", { "aria-label": endpoint.name, "data-key": endpoint.name },
    h("header", h("h2", endpoint.name), h("span.badge", { class: tone }, readiness),
      h("span.url.mono", endpoint.url)),
    endpoint.shared_url && h("p.muted", "Also at ", h("span.mono", `${endpoint.shared_url}/v1`)),
    endpoint.reason && notice("warn", null, endpoint.reason),
    endpoint.notices.map((text) => endpointNotice(endpoint, text)),
    endpoint.is_outdated && notice("info", null, `It runs the programs of an older release: \`mlops renew ${endpoint.name}\``),
    h("ul.versions", { "aria-label": "Versions" }, versions),
    endpoint.traffic && table(`traffic-${endpoint.name}`, [
      { title: "Last hour", class: "wide lead mono", cell: (traffic) => traffic.version },
      { title: "Requests", class: "number", cell: (traffic) => traffic.requests },
      { title: "4xx", class: "number", cell: (traffic) => traffic.refused },
      { title: "5xx", class: "number", cell: (traffic) => traffic.failed },
      { title: "Median", class: "number", cell: (traffic) => milliseconds(traffic.p50_ms) },
      { title: "95% within", class: "number", cell: (traffic) => milliseconds(traffic.p95_ms) },
    ], endpoint.traffic, { key: (traffic) => traffic.version }),
    Object.entries(endpoint.history).map(([version, slots]) => plots(endpoint.name, version, slots)),
    endpoint.pods.length > 0 && table(`replicas-${endpoint.name}`, [
      { title: "Replica", class: "wide lead mono", cell: (pod) => pod.name },
      { title: "State", cell: (pod) => badge(pod.state) },
      { title: "Version", class: "mono", cell: (pod) => pod.version },
      { title: "Node", cell: (pod) => pod.node },
      { title: "Restarts", class: "number", cell: (pod) => pod.restarts },
      { title: "Created", cell: (pod) => pod.created && time(pod.created) },
    ], endpoint.pods, { key: (pod) => pod.name }));
}

function endpointNotice({ probation, failed_release: release }, text) {
  if (release && text.includes(`release ${release.id}`)) return h("div.notice.warn", h("p", text, " ", runLink(release.id, "See its log")));
  const isFailure = probation?.reason === text && ["failed", "rolling back", "rolled back"].includes(probation.state);
  return notice(isFailure ? "warn" : "info", null, text);
}

function milliseconds(value) {
  return value === null ? "" : `${format.number(value)} ms`;
}

// Each point stands for five minutes.
function plots(name, version, slots) {
  return h("div.plots", Object.entries(FIGURES).map(([field, title]) => {
    const points = slots.map((slot) => [0, slot.time, slot[field] ?? NaN]);
    return h("figure", { "aria-label": `${title} of ${version}` },
      h("figcaption", h("span", title, h("span.muted", ` of ${version}`))),
      plot(`${name} ${version} ${field}`, title, { points, count: points.length }, true));
  }));
}
