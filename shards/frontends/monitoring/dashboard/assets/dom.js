// Describes elements with h() and brings the page into that form with patch(). Elements that stay keep their
// focus, selection and scroll position. Text is only ever set as text.

const PROPS = Symbol("props");
const KEY = Symbol("key");
const DRAWN = new Set(["svg", "path", "line", "rect", "circle", "g"]);
const STATES = new Set(["value", "checked", "selected", "disabled", "hidden", "open"]);

export function h(tag, props, ...children) {
  return { tag, props: props ?? {}, key: props?.key, children };
}

export function patch(parent, items) {
  const wanted = items.flat(Infinity).filter((item) => item !== null && item !== undefined && item !== false);
  const keyed = new Map();
  const others = [];
  for (const node of parent.childNodes) {
    if (node[KEY] === undefined) others.push(node);
    else keyed.set(node[KEY], node);
  }
  const nodes = wanted.map((item) => {
    const name = typeof item === "object" ? item.tag : "#text";
    let node;
    if (name !== "#text" && item.key !== undefined) {
      node = keyed.get(String(item.key));
      keyed.delete(String(item.key));
      if (node?.localName !== name) node = undefined;
    } else {
      const at = others.findIndex((one) => (one.localName ?? "#text") === name);
      if (at >= 0) [node] = others.splice(at, 1);
    }
    return node ?? create(name, item);
  });
  const kept = new Set(nodes);
  for (const node of [...parent.childNodes]) if (!kept.has(node)) node.remove();
  nodes.forEach((node, at) => {
    const there = parent.childNodes[at];
    if (there !== node) parent.insertBefore(node, there ?? null);
    if (typeof wanted[at] === "object") update(node, wanted[at]);
    else if (node.data !== String(wanted[at])) node.data = String(wanted[at]);
  });
}

function create(name, item) {
  if (name === "#text") return document.createTextNode(String(item));
  const node = DRAWN.has(name)
    ? document.createElementNS("http://www.w3.org/2000/svg", name) : document.createElement(name);
  if (item.key !== undefined) node[KEY] = String(item.key);
  return node;
}

function update(node, { props, children }) {
  const before = node[PROPS] ?? {};
  for (const name of Object.keys(before)) if (!(name in props)) set(node, name, undefined);
  if (!props.own) patch(node, children);
  for (const [name, value] of Object.entries(props)) {
    if (name !== "key" && name !== "own" && name !== "after" && before[name] !== value) set(node, name, value);
  }
  node[PROPS] = props;
  props.after?.(node);
}

function set(node, name, value) {
  if (name.startsWith("on") || STATES.has(name)) node[name] = value ?? (name.startsWith("on") ? null : "");
  else if (name === "width%") node.style.width = value === undefined ? "" : `${value}%`;
  else if (name === "color") node.style.setProperty("--color", value ?? "");
  else if (value === undefined || value === null || value === false) node.removeAttribute(name);
  else node.setAttribute(name, value === true ? "" : value);
}
