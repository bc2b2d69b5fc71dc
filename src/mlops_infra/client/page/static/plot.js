// Draws the points of a metric as a line. The pointer and the arrow keys read single points.

import { h, patch } from "./dom.js";
import * as format from "./format.js";

const NO_CURSOR = { key: null, index: 0 };
let cursor = NO_CURSOR;

// A point has a step, a time in milliseconds, and a value. Without different steps, the axis is the time.
// `count` is the number of points before they were thinned.
export function plot(key, title, curve, isSystem) {
  const all = curve.points;
  const isByTime = isSystem || all.every(([step]) => step === all[0][0]);
  const points = all.map(([step, time, y]) => ({ x: isByTime ? time : step, y })).sort((a, b) => a.x - b.x);
  const values = points.map((point) => point.y).filter(Number.isFinite);
  if (!values.length) return h("div.loading", "It has no finite value.");
  const ticks = ticksFor(isSystem ? Math.min(0, ...values) : Math.min(...values), Math.max(...values));
  const first = points[0].x;
  const last = points.at(-1).x;
  const left = (x) => (last > first ? (100 * (x - first)) / (last - first) : 50);
  // The difference of the halves of two numbers is always finite.
  const top = (y) => 100 * ((ticks.at(-1) / 2 - y / 2) / (ticks.at(-1) / 2 - ticks[0] / 2) || 0);
  const label = (x) => (isByTime ? format.clock(x) : `step ${x.toLocaleString("en")}`);
  const place = ({ x, y }) => ({ left: `${left(x)}%`, top: `${Number.isFinite(y) ? top(y) : 50}%` });
  const chosen = cursor.key === key && points[cursor.index];
  const setCursor = (area, next) => {
    cursor = next;
    patch(area.parentNode, plot(key, title, curve, isSystem).childNodes);
  };
  const choose = (area, index) => setCursor(area, { key, index: Math.min(Math.max(index, 0), points.length - 1) });
  const onpointermove = ({ currentTarget, clientX }) => {
    const box = currentTarget.getBoundingClientRect();
    const distances = points.map(({ x }) => Math.abs(left(x) - (100 * (clientX - box.left)) / box.width));
    choose(currentTarget, distances.indexOf(Math.min(...distances)));
  };
  const onkeydown = (event) => {
    const index = chosen ? cursor.index : points.length;
    const next = { ArrowLeft: index - 1, ArrowRight: index + 1, Home: 0, End: points.length }[event.key];
    if (next === undefined) return;
    event.preventDefault();
    choose(event.currentTarget, next);
  };
  const leave = ({ currentTarget }) => setCursor(currentTarget, NO_CURSOR);
  const thinned = curve.count > all.length && h("span", `extremes of ${format.count(curve.count, "point")}`);
  const summary = `${title} from ${format.number(points[0].y)} to ${format.number(points.at(-1).y)}`;
  return h("div.plot",
    h("div.ticks", ticks.toReversed().map((tick) => h("span", format.number(tick, 6)))),
    h("div.area", { tabindex: 0, role: "img", "aria-label": summary, onpointermove, onkeydown, onpointerleave: leave, onblur: leave },
      h("svg", { viewBox: "0 0 100 100", preserveAspectRatio: "none" },
        h("path.grid", { d: ticks.map((tick) => `M0 ${top(tick)}H100`).join("") }),
        h("path.line", { d: lineThrough(points, left, top) })),
      Number.isFinite((chosen || points.at(-1)).y) && h("span.dot", { style: place(chosen || points.at(-1)) })),
    h("div.axis", { "aria-live": chosen ? "polite" : null }, chosen
      ? h("strong", `${label(chosen.x)}: ${format.number(chosen.y)}`)
      : [h("span", label(first)), thinned, last > first && h("span", label(last))]));
}

// The line has a gap where a value is NaN or infinite.
function lineThrough(points, left, top) {
  return points.map(({ x, y }, index) => {
    if (!Number.isFinite(y)) return "";
    const position = `${left(x).toFixed(2)} ${top(y).toFixed(2)}`;
    return Number.isFinite(points[index - 1]?.y) ? `L${position}` : `M${position}h0`;
  }).join("");
}

// Returns up to six round numbers that enclose the values.
function ticksFor(least, most) {
  if (least === most && most !== 0) {
    const margin = 10 ** Math.floor(Math.log10(Math.abs(most)));
    return [most - margin, most, most + margin].filter(Number.isFinite);
  }
  const range = Math.max(most - least, Math.abs(most) * 1e-5) || 1;
  const power = 10 ** Math.floor(Math.log10(range / 4));
  const step = [1, 2, 2.5, 5, 10].map((factor) => factor * power).find((each) => each >= range / 4);
  const start = Math.floor(least / step);
  const steps = Math.max(Math.ceil(most / step) - start, 1);
  if (!Number.isFinite((start + steps) * step)) return [least, most];
  return Array.from({ length: steps + 1 }, (_, index) => (start + index) * step);
}
