// Lists services by stack. Services with problems are also listed at the top.

import { line } from "./charts.js";
import { showDeployments } from "./deployments.js";
import { element, keepRows, setAttribute, setText, urlLink } from "./dom.js";
import { age, bytes, count, cpus } from "./format.js";
import { isPresent, keyOf, matches, stateOf, summaryOf } from "./picture.js";

const MAX_PROBLEMS = 6;
const MAX_PIPS = 12;

export function linkTo(service, part = "") {
  return `#/service/${encodeURIComponent(service.stack)}/${encodeURIComponent(service.name)}${part}`;
}

export function showProblems(parent, picture) {
  const services = [...picture.services.values()].map((service) => ({ service, summary: summaryOf(service) }));
  const bad = services.filter(({ summary }) => summary.level === "bad");
  const items = bad.slice(0, MAX_PROBLEMS);
  setAttribute(parent, "hidden", bad.length === 0);
  const list = parent.querySelector("ul") ?? parent.appendChild(element("ul"));
  keepRows(list, items, ({ service }) => keyOf(service), () => {
    const link = element("a");
    const reason = element("span");
    const update = ({ service, summary }) => {
      setAttribute(link, "href", linkTo(service));
      setText(link, service.stack ? `${service.stack} / ${service.name}` : service.name);
      setText(reason, summary.reason || summary.word);
    };
    return { node: element("li", {}, link, reason), update };
  });
  const rest = parent.querySelector("p") ?? parent.appendChild(element("p"));
  setText(rest, bad.length > MAX_PROBLEMS ? `and ${bad.length - MAX_PROBLEMS} more` : "");
}

export function showServices(parent, picture, history, filter, selected) {
  const stacks = picture.stacks()
    .map(({ name, services }) => ({ name, services: services.filter((service) => matches(service, filter)) }))
    .filter(({ services }) => services.length > 0);
  const table = parent.querySelector("table") ?? parent.appendChild(makeTable());
  keepRows(table, [{ name: null }, ...stacks], ({ name }) => name, ({ name }) => (name === null ? makeHead() : makeStack(history)));
  for (const link of table.querySelectorAll("a[data-service]")) {
    setAttribute(link, "aria-current", link.dataset.service === selected && "true");
  }
  const empty = parent.querySelector(".empty") ?? parent.appendChild(element("p", { class: "empty" }));
  const none = picture.services.size === 0 ? "Nothing is running yet. Deploy a Compose file with `wharfie up -d`." : "No service matches the filter.";
  setText(empty, stacks.length ? "" : none);
  setAttribute(table, "hidden", stacks.length === 0);
}

function makeTable() {
  return element("table", { class: "services" });
}

function makeHead() {
  const titles = ["Service", "Containers", "State", "Address", "Image", "Use", "Changed"];
  const cells = titles.map((title) => element("th", { scope: "col", class: title.toLowerCase() }, title));
  return { node: element("thead", {}, element("tr", {}, ...cells)), update: () => {} };
}

function makeStack(history) {
  const title = element("span");
  const counted = element("small");
  let name = "";
  const past = element("button", { type: "button", class: "quiet", onclick: () => showDeployments(name) }, "History…");
  const head = element("tr", { class: "stack" }, element("th", { colspan: 4, scope: "rowgroup" }, title, counted, past));
  const node = element("tbody", {}, head);
  const update = (stack) => {
    name = stack.name;
    const problems = stack.services.filter((service) => summaryOf(service).level === "bad").length;
    setText(title, stack.name || "Standalone containers");
    setText(counted, problems ? `${count(stack.services.length, "service")}, ${problems} with problems` : count(stack.services.length, "service"));
    setAttribute(past, "hidden", !stack.name);
    // The stack's header is an ordinary row.
    const rows = [null, ...stack.services];
    keepRows(node, rows, (service) => service && keyOf(service), (service) => (service ? makeRow(history) : { node: head, update: () => {} }));
  };
  return { node, update };
}

function makeRow(history) {
  const link = element("a");
  const pips = element("span", { class: "pips", "aria-hidden": "true" });
  const number = element("span");
  const [state, reason, image, changed] = ["b", "span", "td", "td"].map((tag) => element(tag));
  const use = element("td", { class: "use" });
  const address = element("td", { class: "address" });
  image.className = "image";
  changed.className = "changed";
  const cells = [element("th", { scope: "row" }, link), element("td", { class: "containers" }, pips, number), element("td", { class: "state" }, state, reason), address, image, use, changed];
  const node = element("tr", { onclick: (event) => { if (!event.target.closest("a, button") && !getSelection().toString()) link.click(); } }, ...cells);
  const update = (service) => {
    const summary = summaryOf(service);
    setAttribute(node, "class", summary.level);
    setText(link, service.name);
    setAttribute(link, "href", linkTo(service));
    setAttribute(link, "data-service", keyOf(service));
    showPips(pips, service, summary.wanted);
    setText(number, service.job ? "" : `${summary.healthy} of ${summary.wanted}`);
    setText(state, summary.word);
    setText(reason, summary.reason);
    setAttribute(reason, "title", summary.reason || null);
    showAddresses(address, service);
    setText(image, [service.image, service.commit?.slice(0, 7)].filter(Boolean).join(" · "));
    setAttribute(image, "title", [service.image, service.commit].filter(Boolean).join("\n"));
    const last = Math.max(0, ...service.containers.map((container) => container.at));
    setText(changed, last ? age(last) : "");
    showUse(use, history.service(service.stack, service.name), service.name);
  };
  return { node, update };
}

/** The domains as links, followed by the published ports. */
function showAddresses(cell, { urls = [], ports = [] }) {
  const title = [...urls, ...ports].join("\n");
  if (cell.title === title) return;
  cell.title = title;
  const links = urls.map((url) => urlLink(url, url.replace(/^https?:\/\/|\/$/g, "")));
  cell.replaceChildren(...links, ...ports.map((port) => element("span", {}, port.replace(/^:|\/tcp$/g, ""))));
}

/** One mark for each desired container, and one for each extra container. */
function showPips(parent, service, wanted) {
  const levels = service.containers.filter((container) => !container.one_off && isPresent(container))
    .map((container) => (container.current ? stateOf(container)[0] : `${stateOf(container)[0]} former`));
  while (levels.length < wanted) levels.push("missing");
  const shown = levels.length > MAX_PIPS ? [] : levels;
  const text = shown.join();
  if (parent.dataset.levels === text) return;
  parent.dataset.levels = text;
  parent.replaceChildren(...shown.map((level) => element("i", { class: level })));
}

function showUse(cell, points, name) {
  const last = points.at(-1);
  if (!last || cell.dataset.at === String(last.at)) return;
  cell.dataset.at = last.at;
  const text = `${cpus(last.cpu)}, ${bytes(last.memory)}`;
  cell.replaceChildren(line(points, "cpu", `CPU usage of ${name} in recent hours`), element("span", {}, text));
}
