// Builds elements, and brings the document up to date with them. A string always becomes text, and never markup.

const SVG_TAGS = new Set(["svg", "path"]);
const EVENTS = ["onclick", "oninput", "onchange", "onscroll", "onkeydown", "onpointermove", "onpointerleave", "onblur"];

// Returns an element. `h("a.button", {href}, "Text")` has the class `button`. Children that are false or null are left out.
export function h(name, ...children) {
  const [tag, ...classes] = name.split(".");
  const element = SVG_TAGS.has(tag)
    ? document.createElementNS("http://www.w3.org/2000/svg", tag)
    : document.createElement(tag);
  const properties = children[0]?.constructor === Object ? children.shift() : {};
  for (const [key, value] of Object.entries(properties)) {
    if (value === null || value === undefined) continue;
    if (key === "class") classes.push(...value.split(" "));
    else if (key === "style") Object.assign(element.style, value);
    else if (EVENTS.includes(key)) element[key] = value;
    else element.setAttribute(key, value);
  }
  element.classList.add(...classes.filter(Boolean));
  element.append(...children.flat(Infinity).filter((child) => child || child === 0));
  return element;
}

// Gives `parent` these children. It keeps the nodes that stay, and with them the focus, selections and scrolling.
export function patch(parent, children) {
  const present = new Map(withKeys(parent.childNodes));
  const wanted = withKeys(children);
  const keys = new Set(wanted.map(([key]) => key));
  for (const [key, node] of present) {
    if (!keys.has(key)) node.remove();
  }
  let next = parent.firstChild;
  for (const [key, fresh] of wanted) {
    const node = present.get(key) ?? fresh;
    if (node !== fresh) update(node, fresh);
    if (node === next) next = next.nextSibling;
    else parent.insertBefore(node, next);
  }
}

function withKeys(nodes) {
  const counts = new Map();
  return Array.from(nodes, (node) => {
    const kind = `${node.nodeName} ${node.classList?.[0]} ${node.dataset?.key}`;
    counts.set(kind, (counts.get(kind) ?? 0) + 1);
    return [`${kind} ${counts.get(kind)}`, node];
  });
}

function update(node, fresh) {
  if (node.nodeType === Node.TEXT_NODE) {
    if (node.data !== fresh.data) node.data = fresh.data;
    return;
  }
  for (const name of node.getAttributeNames()) {
    if (!fresh.hasAttribute(name)) node.removeAttribute(name);
  }
  for (const { name, value } of fresh.attributes) {
    if (node.getAttribute(name) === value) continue;
    // The content security policy refuses the attribute `style`.
    if (name === "style") node.style.cssText = value;
    else node.setAttribute(name, value);
  }
  for (const event of EVENTS) node[event] = fresh[event];
  if (node.nodeName === "INPUT" && node !== document.activeElement) node.value = fresh.value;
  patch(node, fresh.childNodes);
}
