// Shows one service: the reason for its state, its containers, its resource usage, its log, and the available actions.

import { get, post, stackPath } from "./api.js";
import { line } from "./charts.js";
import { confirmChange, openDialog } from "./confirm.js";
import { element, keepRows, setAttribute, setText, urlLink } from "./dom.js";
import { age, bytes, count, cpus } from "./format.js";
import { followLog } from "./logs.js";
import { keyOf, reasonOf, stateOf, summaryOf } from "./picture.js";
import { linkTo } from "./services.js";

/** Warnings, e.g. about a certificate, can appear and disappear while the service is unchanged. */
const EXPLAIN_AGAIN = 4000;

export class ServicePanel {
  #explainedAt = 0;
  #key = null;
  #part = "";
  #service = null;
  #endLog = () => {};

  constructor(parent, history) {
    this.parent = parent;
    this.history = history;
  }

  /** Shows one tab of a service: the overview or the log. Called again after each change. */
  show(service, part) {
    const key = service && keyOf(service);
    if (key !== this.#key || part !== this.#part) {
      this.#endLog();
      this.#endLog = () => {};
      this.#service = null;
      [this.#key, this.#part] = [key, part];
      if (service) this.#build(service, part);
    }
    setAttribute(this.parent, "hidden", !service);
    if (service) this.#update(service);
  }

  #build(service, part) {
    const tab = (name, text) => element("a", { href: linkTo(service, name), "aria-current": (part === name) && "page" }, text);
    const title = service.stack ? [element("small", {}, `${service.stack} / `), service.name] : [service.name];
    this.state = element("p", { class: "summary" });
    this.actions = element("div", { class: "actions" });
    this.body = element("div", { class: "body" });
    this.parent.replaceChildren(
      element("header", {}, element("h2", { tabindex: -1 }, ...title), element("a", { href: "#/", class: "close", "aria-label": "Close" }, "×")),
      this.state, this.actions,
      element("nav", { "aria-label": "Service tabs" }, tab("", "Overview"), tab("/log", "Log")), this.body);
    if (part === "/log") {
      this.#endLog = followLog(this.body, service);
      return;
    }
    this.why = element("div", { class: "why" });
    this.details = element("dl", { class: "details" });
    this.rows = element("tbody");
    this.use = element("div", { class: "graphs" });
    const head = element("tr", {}, ...["Container", "Node", "State", "For", "Restarts"].map((text) => element("th", { scope: "col" }, text)));
    this.body.append(this.why, this.details, element("table", { class: "plain" }, element("thead", {}, head), this.rows), this.use);
  }

  #update(service) {
    const summary = summaryOf(service);
    setAttribute(this.state, "class", `summary ${summary.level}`);
    const counted = service.job ? "" : `, ${summary.healthy} of ${count(summary.wanted, "container")}`;
    this.state.replaceChildren(element("b", {}, summary.word), counted, summary.reason && `: ${summary.reason}`);
    const isNew = service !== this.#service;
    this.#service = service;
    if (isNew) this.actions.replaceChildren(...actions(service));
    if (this.#part === "/log") return;
    if (isNew || Date.now() - this.#explainedAt > EXPLAIN_AGAIN) this.#explain(service, summary);
    keepRows(this.rows, service.containers, (container) => container.id, makeContainer);
    this.#showUse(service);
  }

  async #explain(service, { level }) {
    this.#explainedAt = Date.now();
    if (!service.stack) {
      this.details.replaceChildren(...details(service));
      return;
    }
    try {
      const why = await get(stackPath(service.stack, "why", service.name));
      // Another change may have arrived in the meantime.
      if (service !== this.#service) return;
      replaceIfChanged(this.why, reasons(why, level));
      replaceIfChanged(this.details, details(service, why.details));
    } catch (error) {
      this.why.replaceChildren(element("p", { class: "error" }, error.message));
    }
  }

  #showUse(service) {
    const points = this.history.service(service.stack, service.name);
    const last = points.at(-1);
    if (!last || this.use.dataset.at === String(last.at)) return;
    this.use.dataset.at = last.at;
    const graph = (field, text, label) => element("figure", {}, element("figcaption", {}, label, element("b", {}, text)), line(points, field, `${label} of ${service.name} in the last six hours`));
    this.use.replaceChildren(graph("cpu", cpus(last.cpu), "CPU, last 6 hours"), graph("memory", bytes(last.memory), "Memory, last 6 hours"));
  }
}

function makeContainer() {
  const [name, node, state, since, restarts] = ["th", "td", "td", "td", "td"].map((tag) => element(tag));
  const row = element("tr", {}, name, node, state, since, restarts);
  name.scope = "row";
  const update = (container) => {
    const [level, word] = stateOf(container);
    setAttribute(row, "class", level);
    setText(name, container.name);
    setText(node, container.node ?? "–");
    setText(state, [word, container.current ? "" : "previous version", reasonOf(container)].filter(Boolean).join(", "));
    setText(since, age(container.at));
    setText(restarts, String(container.restarts));
    setAttribute(restarts, "title", container.restarted_after);
  };
  return { node: row, update };
}

/** Keeps the focus and the selection if the text is the same. */
function replaceIfChanged(parent, children) {
  if (parent.textContent !== children.map((child) => child.textContent).join("")) parent.replaceChildren(...children);
}

/** What the service runs, where it is reached, and where it keeps its data. */
function details({ image, commit }, { urls = [], ports = [], mounts = [], backups = {} } = {}) {
  const entry = (title, items) => (items.length ? [element("dt", {}, title), ...items.map((item) => element("dd", {}, item))] : []);
  const snapshots = Object.entries(backups).map(([volume, at]) => `${volume}: ${at ? `${age(at)} ago` : "none yet"}`);
  return [
    ...entry("URLs", urls.map((url) => urlLink(url))), ...entry("Ports", ports),
    ...entry("Image", [image]), ...entry("Commit", commit ? [commit] : []),
    ...entry("Mounts", mounts), ...entry("Last backup", snapshots),
  ];
}

/** The response of `why`, without the information that the container table already shows. */
function reasons(why, level) {
  const list = (title, items) => (items.length ? [element("h3", {}, title), element("ul", {}, ...items.map((item) => element("li", {}, item)))] : []);
  const refusing = why.nodes.filter((node) => node.ineligible_reason);
  const where = why.unschedulable ? [why.unschedulable] : refusing.map((node) => `${node.node}: ${node.ineligible_reason}`);
  const isAboutNodes = why.waiting.some(({ for_service: isHeld, state }) => !isHeld && ["new", "pending"].includes(state));
  const failures = why.failures.map((failure) => `${failure.name}${failure.node ? ` on ${failure.node}` : ""}, ${age(failure.at)} ago: ${failure.reason}`);
  const avoided = why.nodes.filter((node) => node.avoided && (node.avoided.until ?? Infinity) / 1e6 > Date.now());
  return [
    ...list("Not running", why.waiting.filter(({ reason }) => reason && level !== "off").map((waiting) => `${waiting.name}: ${waiting.reason}`)),
    ...list("Unhealthy", why.unhealthy),
    ...list("Nodes that cannot run another container", isAboutNodes ? where : []),
    ...list("Avoided nodes", avoided.map((node) => `${node.node}: ${node.avoided.reason}`)),
    ...list("Connectivity problems", why.unreachable_peers.map(({ from, to, since }) => `${from} has been unable to reach ${to} for ${age(since)}`)),
    ...list("Recent failures", failures),
    ...list("Warnings", why.warnings),
  ];
}

/** The buttons for a service in its current state. */
function actions(service) {
  if (!service.stack || service.containers.some(({ one_off: isOneOff }) => isOneOff)) return [];
  const { stack, name } = service;
  const button = (verb, action, options = {}) => element("button", { type: "button", onclick: () => confirmChange({
    title: `${verb} ${options.noun ?? ""}${name}?`, verb, stack, action, ...options, body: { services: [name], ...options.body },
  }) }, `${verb}…`);
  if (service.job) {
    return [element("button", { type: "button", onclick: () => runJob(stack, name) }, "Run now…")];
  }
  const phase = service.rollout?.phase;
  const nextShare = service.rollout?.analysis?.next_share;
  const noun = "the update of ";
  const isStopped = service.wanted === 0 && !service.is_asleep;
  return [
    phase === "canary" && button("Promote", "promote_rollout", { noun, note: nextShare ? `The canaries then get ${nextShare / 100}% of the requests.` : "The remaining containers are replaced as well." }),
    ["updating", "canary"].includes(phase) && button("Pause", "pause_rollout", { noun, note: "Replacements that are in progress finish. The other containers keep their current version." }),
    phase === "paused" && button("Resume", "resume_rollout", { noun, note: "The update continues with the next container." }),
    ["updating", "canary", "paused"].includes(phase) && button("Abort", "abort_rollout", { noun }),
    service.wanted > 0 && button("Restart", "restart"),
    service.is_scalable && button("Scale", "scale", {
      body: { replicas: service.wanted }, field: { label: "Containers", value: service.wanted },
    }),
    !isStopped && button("Roll back", "rollback"),
    isStopped ? button("Start", "start") : button("Stop", "stop"),
  ].filter(Boolean);
}

function runJob(stack, name) {
  const run = element("button", { type: "button", class: "primary", onclick: async () => {
    try {
      await post(stackPath(stack, "jobs", name));
      document.getElementById("dialog").close();
    } catch (error) {
      openDialog(`Run ${name} now?`, element("p", { class: "error" }, [error.message, error.hint].filter(Boolean).join(". ")));
    }
  } }, "Run");
  openDialog(`Run ${name} now?`, element("p", {}, "This starts one extra run, in addition to the schedule."), run);
}
