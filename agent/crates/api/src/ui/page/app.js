// Assembles the page. The URL selects the view, and every change of the cluster state redraws it.
//
//   #/                        nodes and services
//   #/service/STACK/NAME      the same, plus one service; with /log appended, its log
//   #/events                  events
//   #/audit                   the audit log

import { get, logOut } from "./api.js";
import { followAudit } from "./audit.js";
import { History } from "./charts.js";
import { openDialog } from "./confirm.js";
import { Reports, showAlerts, showSources } from "./deployments.js";
import { element, setAttribute, setText } from "./dom.js";
import { followEvents } from "./events.js";
import { clock } from "./format.js";
import { Live } from "./live.js";
import { logInByLink, showLogin } from "./login.js";
import { showNodes } from "./nodes.js";
import { Picture, keyOf, summaryOf } from "./picture.js";
import { ServicePanel } from "./service.js";
import { showProblems, showServices } from "./services.js";

/** Ages must be refreshed even when nothing changes. */
const REDRAW = 5000;

const part = (id) => document.getElementById(id);
const picture = new Picture();
const history = new History(() => draw());
const live = new Live(picture, () => draw());
const reports = new Reports(() => draw());
const panel = new ServicePanel(part("service"), history);
/** The views that follow a stream of their own, and the function that ends each open stream. */
const STREAMS = { events: followEvents, audit: followAudit };
const endStream = {};
let isDue = false;

/** Redraws before the next frame, coalescing multiple changes. */
function draw() {
  if (isDue) return;
  isDue = true;
  requestAnimationFrame(() => {
    isDue = false;
    drawNow();
  });
}

function drawNow() {
  if (!part("login").hidden) return;
  const [, view, stack, name, section] = location.hash.split("/").map(decode);
  const isStream = Object.hasOwn(STREAMS, view);
  for (const id of Object.keys(STREAMS)) showStream(id, id === view);
  setAttribute(part("overview"), "hidden", isStream);
  setAttribute(part("to-services"), "aria-current", !isStream && "page");
  showConnection();
  if (isStream || live.seenAt === 0) return;
  const service = view === "service" ? picture.services.get(keyOf({ stack, name })) : undefined;
  setAttribute(part("overview"), "class", service && "divided");
  const filter = part("filter").value.trim();
  showProblems(part("problems"), picture);
  reports.refresh();
  showAlerts(part("alerts"), reports.alerts);
  showSources(part("sources"), reports.sources);
  showNodes(part("nodes"), picture, history, filter, service && keyOf(service));
  showServices(part("services"), picture, history, filter, service && keyOf(service));
  panel.show(service, section === "log" ? "/log" : "");
}

function showStream(id, isShown) {
  setAttribute(part(id), "hidden", !isShown);
  setAttribute(part(`to-${id}`), "aria-current", isShown && "page");
  if (isShown) {
    endStream[id] ??= STREAMS[id](part(id));
  } else {
    endStream[id]?.();
    delete endStream[id];
  }
}

/** One segment of the URL. An invalid escape sequence is ignored. */
function decode(text) {
  try {
    return decodeURIComponent(text);
  } catch {
    return text;
  }
}

function showConnection() {
  const { manager, leader, warning } = picture.cluster;
  const [level, text] = connection(manager, leader);
  const all = [text, warning].filter(Boolean).join(" ");
  setText(part("connection"), all);
  setAttribute(part("connection"), "class", warning && level === "ok" ? "busy" : level);
  const problems = [...picture.services.values()].filter((service) => summaryOf(service).level === "bad").length;
  document.title = problems ? `(${problems}) wharfie` : "wharfie";
}

function connection(manager, leader) {
  if (live.isConnected && !leader) return ["bad", `${manager} has no leader: this data may be stale, and changes are delayed.`];
  if (live.isConnected) return ["ok", `Live from ${manager}`];
  if (live.seenAt === 0) return ["busy", live.problem?.message ?? "Connecting…"];
  const others = live.others().map(({ ui_url: url }) => url);
  const elsewhere = others.length ? ` The web UI is also available at ${others.join(", ")}.` : "";
  return ["bad", `${manager} is not responding. Showing data from ${clock(live.seenAt * 1e6)}.${elsewhere}`];
}

function askForLogin(problem) {
  setAttribute(part("login"), "hidden", false);
  setAttribute(part("overview"), "hidden", true);
  for (const id of Object.keys(STREAMS)) showStream(id, false);
  document.body.classList.add("logged-out");
  showLogin(part("login"), problem, begin);
}

function begin() {
  setAttribute(part("login"), "hidden", true);
  document.body.classList.remove("logged-out");
  // If there is no response, the buttons stay: the node rejects actions that the token does not permit.
  get("/ui/session").then(({ is_read_only: isReadOnly }) => document.body.classList.toggle("read-only", isReadOnly), () => {});
  live.run();
  draw();
}

/** Moves the focus in the list of services. */
function step(by) {
  const links = [...document.querySelectorAll("table.services a[data-service]")];
  const at = links.indexOf(document.activeElement);
  links.at(at < 0 ? 0 : (at + by + links.length) % links.length)?.focus();
}

const KEYS = {
  "/": ["Filter services", () => part("filter").focus()],
  j: ["Next service", () => step(1)],
  k: ["Previous service", () => step(-1)],
  l: ["Service log", () => part("service").querySelector('nav a[href$="/log"]')?.click()],
  o: ["Service overview", () => part("service").querySelector("nav a")?.click()],
  e: ["Events", () => { location.hash = "#/events"; }],
  a: ["Audit log", () => { location.hash = "#/audit"; }],
  s: ["Services", () => { location.hash = "#/"; }],
  "?": ["Show shortcuts", showKeys],
};

function showKeys() {
  const rows = Object.entries(KEYS).map(([key, [text]]) => element("tr", {}, element("th", { scope: "row" }, element("kbd", {}, key)), element("td", {}, text)));
  rows.push(element("tr", {}, element("th", { scope: "row" }, element("kbd", {}, "Esc")), element("td", {}, "Close the service, or clear the filter")));
  openDialog("Keyboard", element("table", { class: "plain" }, ...rows));
}

document.addEventListener("keydown", (event) => {
  const isTyping = event.target.closest("input, textarea, dialog");
  if (event.ctrlKey || event.metaKey || event.altKey || part("dialog").open || !part("login").hidden) return;
  if (event.key === "Escape") {
    if (part("filter").value) part("filter").value = "";
    else location.hash = "#/";
    document.activeElement.blur();
    draw();
  } else if (!isTyping && KEYS[event.key]) {
    event.preventDefault();
    KEYS[event.key][1]();
  }
});
part("filter").addEventListener("input", draw);
part("help").addEventListener("click", showKeys);
part("log-out").addEventListener("click", () => logOut().finally(() => location.reload()));
addEventListener("hashchange", draw);
setInterval(draw, REDRAW);

// An already used link is harmless in the browser that used it, so its error is shown only when a login is required.
const problem = await logInByLink();
document.addEventListener("logged-out", () => { if (part("login").hidden) askForLogin(problem); });
begin();
