// The endpoints, each with its versions and replicas.

import { h } from "./dom.js";
import { use } from "./store.js";
import { badge, empty, heading, notice, runLink, shown, table, time } from "./widgets.js";

export function endpointsView() {
  const releases = (use("runs").data?.runs ?? []).filter((run) => run.endpoint);
  return [
    heading("Endpoints"),
    releases.map((run) => h("div.notice.info", h("p", "The release ", runLink(run.id), ` of ${run.endpoint} is ${run.state}. ${run.reason}`))),
    shown(use("endpoints"), (endpoints) => (endpoints.length
      ? endpoints.map(panel)
      : empty("There are no endpoints", "To serve a model: `mlops serve models:/NAME@ALIAS`"))),
  ];
}

function panel(endpoint) {
  let tone = "good";
  if (endpoint.ready < endpoint.replicas) tone = endpoint.ready ? "warn" : "bad";
  const versions = endpoint.versions.map(({ id, serves }, index) =>
    h("li", h("span.muted", index ? "Previous" : "Current"), runLink(id), h("span.command", { title: serves }, serves)));
  return h("section.panel.endpoint", { "aria-label": endpoint.name, "data-key": endpoint.name },
    h("header", h("h2", endpoint.name), h("span.badge", { class: tone }, `${endpoint.ready} of ${endpoint.replicas} ready`),
      h("span.url.mono", endpoint.url)),
    endpoint.reason && notice("warn", null, endpoint.reason),
    endpoint.is_outdated && notice("info", null, `It runs the programs of an older release: \`mlops renew ${endpoint.name}\``),
    h("ul.versions", { "aria-label": "Versions" }, versions),
    endpoint.pods.length > 0 && table(`replicas-${endpoint.name}`, [
      { title: "Replica", class: "wide lead mono", cell: (pod) => pod.name },
      { title: "State", cell: (pod) => badge(pod.state) },
      { title: "Version", class: "mono", cell: (pod) => pod.version },
      { title: "Node", cell: (pod) => pod.node },
      { title: "Restarts", class: "number", cell: (pod) => pod.restarts },
      { title: "Created", cell: (pod) => pod.created && time(pod.created) },
    ], endpoint.pods, { key: (pod) => pod.name }));
}
