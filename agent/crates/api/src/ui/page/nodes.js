// Draws each node with its containers: by name if there are few, as small squares if there are many.

import { get, stackPath } from "./api.js";
import { line } from "./charts.js";
import { openDialog, sentences } from "./confirm.js";
import { element, keepRows, setAttribute, setText } from "./dom.js";
import { age, bytes, count } from "./format.js";
import { keyOf, matches, stateOf } from "./picture.js";

/** Above this number, containers are drawn without names. */
const MAX_NAMED = 14;

const ROLES = { leader: "leader", reachable: "manager", unreachable: "manager, unreachable", catching_up: "manager, catching up" };

/** `selected` is the key of the service whose containers are highlighted. */
export function showNodes(parent, picture, history, filter, selected) {
  const containers = picture.containersByNode();
  const items = picture.nodes.map((node) => ({ node, filter, selected, containers: containers.get(node.hostname) ?? [], points: history.node(node.hostname) }));
  keepRows(parent, items, ({ node }) => node.id, () => makeNode(picture));
}

function makeNode(picture) {
  const [name, role, state, use] = ["b", "span", "span", "p"].map((tag) => element(tag));
  const chart = element("div", { class: "use" });
  const cells = element("div", { class: "cells", role: "img" });
  let shown = null;
  const loss = element("button", { type: "button", class: "quiet", onclick: () => showLoss(picture, shown) }, "If it fails…");
  const node = element("article", { class: "node" }, element("h3", {}, name, role, state), chart, use, cells, loss);
  const update = ({ node: row, filter, selected, containers, points }) => {
    shown = row;
    const { conditions = [] } = row;
    const isDown = row.status !== "ready";
    setText(name, row.hostname);
    setText(role, ROLES[row.manager] ?? row.role);
    const notes = [row.availability !== "active" && row.availability, ...conditions.map(({ name }) => name)].filter(Boolean);
    setText(state, isDown ? `${row.status === "down" ? "down" : "not responding"} for ${age(row.status_since)}` : [...new Set(notes)].join(", "));
    setAttribute(state, "title", conditions.map(({ message }) => message).join("\n"));
    setAttribute(node, "class", `node ${isDown || conditions.length ? "bad" : ""}`);
    setAttribute(loss, "hidden", picture.nodes.length < 2 || isDown);
    showUse(row, points, use, chart);
    setAttribute(cells, "class", containers.length > MAX_NAMED ? "cells dense" : "cells");
    setAttribute(cells, "aria-label", spoken(containers));
    keepRows(cells, containers, ({ container }) => container.id, makeCell);
    containers.forEach(({ service }, index) => {
      setAttribute(cells.children[index], "data-dim", !matches(service, filter));
      setAttribute(cells.children[index], "data-selected", keyOf(service) === selected);
    });
  };
  return { node, update };
}

function makeCell() {
  const node = element("a");
  const update = ({ service, container }) => {
    const [level, word] = stateOf(container);
    setText(node, container.name);
    setAttribute(node, "class", level);
    setAttribute(node, "title", `${container.name}: ${word}`);
    setAttribute(node, "href", `#/service/${encodeURIComponent(service.stack)}/${encodeURIComponent(service.name)}`);
    // The table has the same links, for keyboards and screen readers.
    setAttribute(node, "tabindex", -1);
  };
  return { node, update };
}

function spoken(containers) {
  const words = new Map();
  for (const { container } of containers) {
    const [, word] = stateOf(container);
    words.set(word, (words.get(word) ?? 0) + 1);
  }
  const parts = [...words].map(([word, number]) => `${number} ${word}`);
  return `${count(containers.length, "container")}${parts.length ? `: ${parts.join(", ")}` : ""}`;
}

function showUse(row, points, text, chart) {
  const last = points.at(-1);
  const size = `${count(row.cpu_millis / 1000, "CPU")}, ${bytes(row.memory)}`;
  if (!last) {
    setText(text, size);
    return;
  }
  const percent = Math.round((last.cpu / Math.max(1, row.cpu_millis)) * 100);
  const memory = Math.round((last.memory / Math.max(1, row.memory)) * 100);
  setText(text, `CPU ${percent}%, memory ${memory}% of ${bytes(row.memory)}`);
  if (chart.dataset.at === String(last.at)) return;
  chart.dataset.at = last.at;
  chart.replaceChildren(line(points, "cpu", `CPU usage of ${row.hostname} in recent hours, now ${percent}%`, row.cpu_millis));
}

/** Previews the effect of losing a node on each stack. */
async function showLoss(picture, node) {
  const title = `If ${node.hostname} fails`;
  openDialog(title, element("p", {}, "Loading preview…"));
  const stacks = picture.stacks().map(({ name }) => name).filter(Boolean);
  const parts = await Promise.all(stacks.map(async (stack) => {
    try {
      const { plan } = await get(stackPath(stack, "without", node.id));
      const lines = sentences(plan);
      return lines.length ? [element("h3", {}, stack), element("ul", {}, ...lines)] : [];
    } catch (error) {
      return [element("h3", {}, stack), element("p", { class: "error" }, error.message)];
    }
  }));
  const content = parts.flat();
  openDialog(title, content.length ? content : element("p", {}, "Nothing would change: no service needs this node."));
}
