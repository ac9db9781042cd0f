// Shows the audit log, like `wharfie audit --follow`: the latest entries, then new entries as they arrive.

import { values } from "./api.js";
import { element } from "./dom.js";
import { clock, milliseconds } from "./format.js";

const MAX_ENTRIES = 500;
const RETRY = 1000;
const TITLES = ["Time", "User", "Action", "From", "Node", "Result"];

/** Shows the entries in `parent`. Returns a function that stops the stream. */
export function followAudit(parent) {
  const rows = element("tbody");
  const head = element("tr", {}, ...TITLES.map((title) => element("th", { scope: "col" }, title)));
  const state = element("p", { class: "empty", role: "status" }, "The audit log is empty.");
  const table = element("table", { class: "plain audit" }, element("thead", {}, head), rows);
  const more = element("p", { class: "empty" }, `These are the last ${MAX_ENTRIES} entries at most. `, element("code", {}, "wharfie audit"), " shows all of them.");
  parent.replaceChildren(element("h2", {}, "Audit log"), state, table, more);
  const connection = new AbortController();
  follow(connection.signal, rows, state);
  return () => connection.abort();
}

async function follow(signal, rows, state) {
  while (!signal.aborted) {
    let isFirst = true;
    try {
      for await (const entry of values(`/x/audit?follow=1&tail=${MAX_ENTRIES}`, signal)) {
        // Each connection begins with the latest entries again.
        if (isFirst) rows.replaceChildren();
        isFirst = false;
        state.hidden = true;
        rows.prepend(makeRow(entry));
        while (rows.childElementCount > MAX_ENTRIES) rows.lastElementChild.remove();
      }
    } catch (error) {
      if (error.name === "AbortError") return;
      state.textContent = error.message;
      state.hidden = false;
      if (error.status === 403) return;
    }
    await new Promise((resolve) => { setTimeout(resolve, RETRY); });
  }
}

function makeRow({ time, node, user, origin, action, target, details, result }) {
  const at = new Date(milliseconds(time));
  const options = Object.entries(details).map(([key, value]) => `${key}=${value}`).join(" ");
  return element("tr", { class: ["failed", "refused"].includes(result) && "bad" },
    element("td", {}, element("time", { datetime: at.toISOString() }, `${at.toLocaleDateString()} ${clock(time)}`)),
    element("td", {}, user),
    element("td", {}, `${action} `, element("b", {}, target), " ", element("small", {}, options)),
    element("td", {}, origin), element("td", {}, node), element("td", {}, result));
}
