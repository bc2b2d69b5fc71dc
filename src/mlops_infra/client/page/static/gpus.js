// Every GPU with its holder and its load, and the queue.

import { h } from "./dom.js";
import * as format from "./format.js";
import { use } from "./store.js";
import { badge, bar, empty, figures, heading, notice, runLink, section, shown, table, time } from "./widgets.js";

const WIDEST_CARD = 280;

export function gpusView(grant) {
  const cards = use("cards");
  const queue = use("queue");
  const runs = use("runs");
  const active = [...(runs.data?.runs ?? []), ...(runs.data?.in_sweeps ?? [])];
  const byId = new Map(active.map((run) => [run.id, run]));
  const waiting = queue.data && runs.data && waitingRows(queue.data.queue, byId, grant);
  return [
    heading("GPUs"),
    shown(cards, (data) => (data.cards.length
      ? [summary(data, waiting), nodes(data, byId)]
      : empty("This platform has no GPUs", "Runs use CPUs. Your administrator can add hosts with GPUs.")), queue, runs),
    section("Queue", grant?.has_queue && "A place is the order in which runs would start if all fitted",
      queue.data?.silent_since && silence(queue.data.silent_since),
      shown(queue, () => (waiting ? queueTable(waiting, byId) : shown(runs)), runs)),
    queue.data?.teams.length > 0 && section("Teams", null, shown(queue, (data) => teamsTable(data.teams))),
  ];
}

function silence(since) {
  const brief = `The queue has not reported since ${format.clock(since * 1000)}, so its places may be wrong.`;
  return notice("warn", brief, "Ask your administrator to run `mlops-infra doctor`.");
}

function isFree(card) {
  return card.is_in_service && !card.holders.length && !card.is_busy_outside;
}

function summary({ cards, has_all_holders }, waiting) {
  const held = cards.filter((card) => card.holders.length);
  const loads = held.map((card) => card.load).filter((load) => load !== null);
  const wanted = (waiting ?? []).reduce((sum, entry) => sum + entry.gpus, 0);
  const outside = cards.filter((card) => card.is_busy_outside).length;
  const meanLoad = loads.reduce((sum, load) => sum + load, 0) / loads.length;
  return [
    figures(
      ["Free", has_all_holders ? cards.filter(isFree).length : "unknown", `of ${cards.length}`],
      ["Held", held.length, outside > 0 && `and ${outside} busy outside`],
      ["Load of held GPUs", loads.length ? format.percent(meanLoad) : "–", held.length > 0 && !loads.length && "not measured"],
      ["Waiting", waiting?.length ?? "–", wanted > 0 && `for ${format.count(wanted, "GPU")}`]),
    !has_all_holders && notice("info", null, "Your grant cannot read the pods of other teams, so a GPU without a holder may be in use."),
  ];
}

function nodes({ cards, has_all_holders }, runs) {
  const groups = [...Map.groupBy(cards, (card) => card.node)].map(([node, own]) =>
    h("div.node", { "data-key": node },
      h("header", h("h2", node), h("span.muted", `${own.length} × ${own[0].name.replaceAll("-", " ") || "unknown type"}`),
        own[0].is_shared && badge("shared"), !own[0].is_in_service && h("span.badge.bad", "out of service")),
      h("ul.cards", { style: { maxWidth: `${own.length * WIDEST_CARD}px` } }, own.map((card) => gpuCard(card, runs, has_all_holders)))));
  return h("div.nodes", groups);
}

function gpuCard(card, runs, hasAllHolders) {
  const isIdle = card.holders.some((holder) => runs.get(holder.id)?.is_idle);
  let tone = "free";
  // Without figures, somebody may be using it outside any pod.
  const unheld = card.load === null ? "Not held" : "Free";
  let holders = h("span.holder", hasAllHolders ? unheld : "No known holder");
  if (card.holders.length) {
    tone = isIdle ? "warn" : "held";
    holders = card.holders.map((holder) => holderLine(holder, runs.get(holder.id)));
  } else if (card.is_busy_outside) {
    tone = "warn";
    holders = h("span.holder", { title: "A process on the host uses it." }, h("strong", "Busy outside any pod"));
  } else if (!card.is_in_service) {
    tone = "off";
    holders = h("span.holder", "Out of service");
  }
  const load = card.load === null ? h("span.muted", "not measured") : h("strong", isIdle ? "idle" : format.percent(card.load));
  const memory = card.memory_used === null ? "" : format.memory(card.memory_used, card.memory_total);
  return h("li.card", { class: tone },
    h("header", h("span.muted", card.index === null ? "GPU" : `GPU ${card.index}`), load),
    bar(card.load ?? 0, tone),
    h("div.holders", holders),
    h("footer.muted", memory));
}

function holderLine(holder, run) {
  if (holder.endpoint) return h("span.holder", h("strong", holder.endpoint), h("span.muted", `endpoint of ${holder.team}`));
  if (holder.is_endpoint) return h("span.holder", h("strong", "An endpoint"), h("span.muted", holder.team));
  const what = run ? runLink(run.id, run.name) : h("span.muted", holder.team);
  return h("span.holder", h("strong", holder.person || "unknown person"), what,
    holder.is_borrowed && h("span.tag", { title: "It is beyond the team's guarantee, so the run can be preempted." }, "borrowed"));
}

// Own runs without a place are listed too, such as those that wait for CPUs or for an image.
function waitingRows(queue, runs, grant) {
  const placed = queue.filter((entry) => entry.place);
  const ids = new Set(placed.map((entry) => entry.id));
  const others = [...runs.values()].filter((run) => run.state === "waiting" && !ids.has(run.id));
  return [...placed, ...others.map((run) => ({ ...run, team: grant?.namespace }))];
}

function queueTable(waiting, runs) {
  if (!waiting.length) return empty("Nobody is waiting", "A run that cannot start yet appears here, with the reason.");
  const reason = (entry) => runs.get(entry.id)?.reason ?? h("span.muted", entry.id ? "" : "Only its own team sees that.");
  return table("queue", [
    { title: "Place", class: "place", cell: (entry) => entry.place ?? "–" },
    { title: "Run", cell: (entry) => entry.id && runLink(entry.id, runs.get(entry.id)?.name) },
    { title: "Person", cell: (entry) => entry.person },
    { title: "Team", cell: (entry) => entry.team },
    { title: "GPUs", class: "number", cell: (entry) => entry.gpus || "" },
    { title: "Submitted", cell: (entry) => runs.has(entry.id) && time(runs.get(entry.id).submitted) },
    { title: "Why it waits", class: "wide", cell: reason },
  ], waiting, { key: (entry) => entry.id });
}

function teamsTable(teams) {
  return table("teams", [
    { title: "Team", class: "wide lead", cell: (row) => h("strong", row.team) },
    { title: "Guaranteed", class: "number", cell: (row) => row.guaranteed },
    { title: "In use", class: "number", cell: (row) => row.in_use },
    { title: "Waiting for", class: "number", cell: (row) => row.waiting_for },
  ], teams);
}
