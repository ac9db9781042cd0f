// Tells the story of deployments: a stack's history, the Git sources, and the current alerts.

import { get, stackPath } from "./api.js";
import { confirmChange, openDialog } from "./confirm.js";
import { element, keepRows, setAttribute } from "./dom.js";
import { age, date } from "./format.js";

/** Alerts depend on the time as well as on the state, so no stream has them. */
const POLL = 5000;
const SHORT_COMMIT = 12;

/** The sources and the alerts, as of the last response. */
export class Reports {
  sources = [];
  alerts = [];
  #askedAt = 0;

  constructor(onChange) {
    this.onChange = onChange;
  }

  /** Asks again if it is time. The connection's status already says when the node does not respond. */
  async refresh() {
    if (Date.now() - this.#askedAt < POLL / 2) return;
    this.#askedAt = Date.now();
    const answers = await Promise.all([get("/x/sources"), get("/x/alerts")]).catch(() => null);
    if (!answers) return;
    [this.sources, this.alerts] = answers;
    this.onChange();
  }
}

export function showAlerts(parent, alerts) {
  setAttribute(parent, "hidden", alerts.length === 0);
  const list = parent.querySelector("ul") ?? parent.appendChild(element("ul"));
  keepRows(list, alerts, (alert) => JSON.stringify(alert), ({ title, detail }) => (
    { node: element("li", {}, element("b", {}, title), element("span", {}, detail)), update: () => {} }));
}

export function showSources(parent, sources) {
  setAttribute(parent, "hidden", sources.length === 0);
  if (!parent.firstChild) parent.append(element("table", { class: "plain" }, element("thead", {}, head("Source", "Repository", "Commit", "State", "")), element("tbody")));
  const key = (source) => JSON.stringify([source.name, source.spec, source.status.deployed, stateOf(source)]);
  keepRows(parent.querySelector("tbody"), sources, key, (source) => {
    const { name, spec, status } = source;
    const log = element("button", { type: "button", class: "quiet", onclick: () => openDialog(`Last deployment of source ${name}`, output(status.last.log)) }, "Log…");
    const cells = [`${spec.url} (${spec.reference})`, commitOf(status.deployed), stateOf(source), status.last?.log && log];
    const node = element("tr", { class: Boolean(status.fetch_error || status.last?.error) && "bad" },
      element("th", { scope: "row" }, name), ...cells.map((cell) => element("td", {}, cell || "")));
    return { node, update: () => {} };
  });
}

/** The same words as in `wharfie source ls`. */
function stateOf({ is_paused: isPaused, status, drift }) {
  const { fetch_error: fetchError, running, last } = status;
  const progress = (fetchError && `cannot sync: ${fetchError}`)
    || (running && `deploying ${commitOf(running.commit)}`)
    || (last && (last.error ? `${commitOf(last.commit)} failed: ${last.error}` : `deployed ${age(last.at)} ago`));
  return [isPaused && "paused", progress, drift && `drifted: ${drift}`].filter(Boolean).join("; ") || "fetching";
}

/** The deployments of a stack, with a button to roll back to each. */
export async function showDeployments(stack) {
  const title = `Deployments of ${stack}`;
  openDialog(title, element("p", {}, "Reading…"));
  try {
    const deployments = await get(stackPath(stack, "deployments"));
    const rows = deployments.reverse().flatMap((row, index) => {
      const back = element("button", { type: "button", class: "change", onclick: () => confirmChange({
        title: `Roll back ${stack} to deployment ${row.number}?`, verb: "Roll back", stack, action: "rollback", body: { to: row.number },
      }) }, "Roll back…");
      const commit = `${commitOf(row.commit)}${row.is_dirty ? " with uncommitted changes" : ""}`;
      const cells = [date(row.at), row.by, commit, row.changed.join(", ") || "settings", outcomeOf(row.outcome), index > 0 && back];
      const log = row.build_log && element("details", {}, element("summary", {}, `Build log of deployment ${row.number}`), output(row.build_log));
      return [
        element("tr", {}, element("th", { scope: "row" }, String(row.number)), ...cells.map((cell) => element("td", {}, cell))),
        ...(log ? [element("tr", {}, element("td"), element("td", { colspan: cells.length }, log))] : []),
      ];
    });
    const titles = head("", "When", "By", "Commit", "Changed", "Result", "");
    openDialog(title, rows.length ? element("table", { class: "plain deployments" }, titles, ...rows) : element("p", {}, "No deployments yet."));
  } catch (error) {
    openDialog(title, element("p", { class: "error" }, error.message));
  }
}

function outcomeOf(outcome) {
  if (typeof outcome === "string") return outcome.replaceAll("_", " ");
  if (outcome.superseded) return `superseded by deployment ${outcome.superseded}`;
  return outcome.canceled ? `canceled: ${outcome.canceled}` : `failed: ${outcome.failed}`;
}

function commitOf(id) {
  return id?.slice(0, SHORT_COMMIT) ?? "–";
}

function head(...titles) {
  return element("tr", {}, ...titles.map((title) => element("th", { scope: "col" }, title)));
}

function output(text) {
  return element("pre", { class: "output" }, text);
}
