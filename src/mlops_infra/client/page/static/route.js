// The address of a view: `#/runs/ID/log?name=…`. It holds all that a link or a reload should keep.

import { redraw } from "./store.js";

export function route() {
  const [path, query] = location.hash.replace(/^#\/?/, "").split("?");
  return { path: path.split("/"), query: Object.fromEntries(new URLSearchParams(query)) };
}

// Returns the present address with these values in its query. An empty one is left out.
export function withQuery(changes) {
  const { path, query } = route();
  const text = new URLSearchParams(Object.entries({ ...query, ...changes }).filter(([, value]) => value)).toString();
  return `#/${path.join("/")}${text && "?"}${text}`;
}

export function setQuery(changes) {
  history.replaceState(null, "", withQuery(changes));
  redraw();
}
