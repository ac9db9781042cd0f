// Creates elements, and keeps lists of elements in sync with data. Data is inserted as text, never as HTML.

const SVG = "http://www.w3.org/2000/svg";

/** `element("button", {class: "quiet", onclick: stop}, "Stop")`: functions become listeners; `null` and `false` are left out. */
export function element(name, properties = {}, ...children) {
  return fill(document.createElement(name), properties, children);
}

export function drawing(name, properties = {}, ...children) {
  return fill(document.createElementNS(SVG, name), properties, children);
}

/** A link to an application. A wildcard domain leads nowhere, so it is only text. */
export function urlLink(url, text = url) {
  return url.includes("*") ? element("span", {}, text) : element("a", { href: url, target: "_blank", rel: "noreferrer" }, text);
}

function fill(node, properties, children) {
  for (const [name, value] of Object.entries(properties)) {
    if (typeof value === "function") node.addEventListener(name.slice(2), value);
    else setAttribute(node, name, value);
  }
  node.append(...children.filter((child) => child !== null && child !== undefined && child !== false));
  return node;
}

/** `null` and `false` remove the attribute, `true` sets it without a value. */
export function setAttribute(node, name, value) {
  if (value === null || value === undefined || value === false) node.removeAttribute(name);
  else if (node.getAttribute(name) !== String(value)) node.setAttribute(name, value === true ? "" : value);
}

/** Does not touch unchanged text, so that a selection in it is preserved. */
export function setText(node, text) {
  if (node.textContent !== text) node.textContent = text;
}

const rowsOf = new WeakMap();

/**
 * Gives `parent` one child for each item. `make(item)` returns `{node, update(item)}` for a new key; existing children are updated
 * in place, and keep their focus and scroll position.
 */
export function keepRows(parent, items, keyOf, make) {
  const known = rowsOf.get(parent) ?? new Map();
  const rows = new Map(items.map((item) => [keyOf(item), known.get(keyOf(item)) ?? make(item)]));
  for (const [key, row] of known) {
    if (!rows.has(key)) row.node.remove();
  }
  let next = parent.firstElementChild;
  for (const item of items) {
    const row = rows.get(keyOf(item));
    row.update(item);
    if (row.node === next) next = next.nextElementSibling;
    else parent.insertBefore(row.node, next);
  }
  rowsOf.set(parent, rows);
}
