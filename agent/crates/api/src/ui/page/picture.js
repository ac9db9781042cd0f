// The page's copy of the cluster state, and the meaning of its states. This module does not touch the DOM.

import { count, remaining } from "./format.js";

export class Picture {
  revision = 0;
  cluster = { manager: "", leader: null, warning: null };
  nodes = [];
  services = new Map();

  /** A line of `/x/overview/watch`. */
  apply(change) {
    if (change.is_complete) this.services.clear();
    this.revision = change.revision;
    this.cluster = change.cluster ?? this.cluster;
    this.nodes = change.nodes ?? this.nodes;
    for (const service of change.services ?? []) this.services.set(keyOf(service), service);
    for (const [stack, name] of change.removed ?? []) this.services.delete(keyOf({ stack, name }));
    this.#markCutOff();
  }

  /** The last reports of a node that is down are stale. */
  #markCutOff() {
    const down = new Set(this.nodes.filter((node) => node.status !== "ready").map((node) => node.hostname));
    for (const service of this.services.values()) {
      for (const container of service.containers) container.isCutOff = down.has(container.node);
    }
  }

  /** Services by stack, both sorted by name; standalone containers come last. */
  stacks() {
    const stacks = new Map();
    for (const service of this.services.values()) {
      if (!stacks.has(service.stack)) stacks.set(service.stack, []);
      stacks.get(service.stack).push(service);
    }
    const byName = (a, b) => (a === "") - (b === "") || a.localeCompare(b);
    return [...stacks].sort(([a], [b]) => byName(a, b)).map(([name, services]) => ({
      name,
      services: services.sort((a, b) => a.name.localeCompare(b.name)),
    }));
  }

  /** The containers of each node, by node name. */
  containersByNode() {
    const nodes = new Map(this.nodes.map((node) => [node.hostname, []]));
    for (const { services } of this.stacks()) {
      for (const service of services) {
        for (const container of service.containers) {
          if (isPresent(container)) nodes.get(container.node)?.push({ service, container });
        }
      }
    }
    return nodes;
  }
}

export function keyOf({ stack, name }) {
  return `${stack}/${name}`;
}

/** False for containers that exited as expected. */
export function isPresent({ state, desired }) {
  return !["shutdown", "complete"].includes(state) || desired === "running";
}

const ENDED = {
  complete: ["off", "completed"],
  shutdown: ["off", "stopped"],
  failed: ["bad", "failed"],
  rejected: ["bad", "cannot start"],
  orphaned: ["bad", "lost with its node"],
};

const RESTARTING = "restarting";
const CREATED = "created";

const BEGINNING = { new: "waiting", pending: "waiting", assigned: "preparing", preparing: "preparing", ready: "ready", starting: "starting" };

/** A container that exits sooner has not recovered: the node counts the run as another failure. */
const SUCCESSFUL_RUN = 10000;

/** Returns whether the container has exited and has not yet run for a while since its policy restarted it. */
function keepsEnding({ state, desired, restarts, at }) {
  if (restarts === 0 || desired !== "running") return false;
  return ["assigned", "preparing", "ready", "starting"].includes(state)
    || (state === "running" && Date.now() - at / 1e6 < SUCCESSFUL_RUN);
}

/** The reason why a container is not up; empty if it is. */
export function reasonOf(container) {
  const [level, word] = stateOf(container);
  if (container.waits_for_node) return container.waits_for_node;
  if (word === RESTARTING) return restartsOf(container);
  const isFine = level === "ok" || word === CREATED || word === "paused";
  return container.unhealthy_reason ?? container.start_error ?? (isFine ? "" : container.reason);
}

/** `exit code 1, 7 restarts, next attempt in 12 s` */
function restartsOf({ restarted_after: cause, restarts, next_attempt: next }) {
  const attempt = next && next / 1e6 > Date.now() && `next attempt in ${remaining(next)}`;
  return [cause, count(restarts, "restart"), attempt].filter(Boolean).join(", ");
}

/** `[level, word]`; a level is `ok`, `busy`, `bad` or `off`. */
export function stateOf(container) {
  const { state, desired, health, isCutOff } = container;
  if (keepsEnding(container) && !isCutOff) return ["bad", RESTARTING];
  if (state === "ready" && desired === "ready") return ["off", CREATED];
  if (state !== "running") return ENDED[state] ?? ["busy", BEGINNING[state] ?? state];
  if (isCutOff) return ["bad", "node is not responding"];
  if (desired !== "running") return ["busy", "stopping"];
  if (!health) return ["ok", "running"];
  if (health.is_paused) return ["off", "paused"];
  return { healthy: ["ok", "healthy"], unhealthy: ["bad", "unhealthy"] }[health.status] ?? ["busy", "not yet healthy"];
}

const ROLLOUTS = { updating: "updating", canary: "canaries running", rollback_started: "rolling back", paused: "update paused" };

/** Placing a container takes milliseconds, so a container that is still pending after this time fits on no node. */
const PLACEMENT_TIMEOUT = 10000;

const PHASES = { failed: ["bad", "failed"], waiting: ["busy", "waiting"], progressing: ["busy", "changing"], removing: ["busy", "removing"] };

/** The state of a service, and how many of its containers are up. */
export function summaryOf(service) {
  const states = service.containers.filter((container) => !container.one_off).map(stateOf);
  const up = service.containers.filter(({ state, desired, isCutOff }) => state === "running" && desired === "running" && !isCutOff);
  const counts = {
    wanted: service.wanted,
    running: up.length,
    healthy: up.filter((container) => stateOf(container)[0] === "ok").length,
  };
  const restarting = service.containers.find((container) => !container.one_off && stateOf(container)[1] === RESTARTING);
  const [level, word] = stateOfService(service, restarting, counts, states);
  const reason = word === RESTARTING ? restartsOf(restarting) : service.reason;
  const failure = service.rollout?.text.match(/^(update failed): (.*)/s);
  if (failure) return { ...counts, level, word: failure[1], reason: failure[2] };
  return { ...counts, level, word: ROLLOUTS[service.rollout?.phase] ?? word, reason: service.rollout?.text || reason };
}

function stateOfService(service, restarting, counts, states) {
  if (isHomeless(service)) return ["bad", "no suitable node"];
  if (restarting && service.phase === "progressing") return ["bad", RESTARTING];
  return PHASES[service.phase] ?? settled(service, counts, states);
}

function isHomeless({ phase, containers }) {
  const since = (Date.now() - PLACEMENT_TIMEOUT) * 1e6;
  return phase === "progressing" && containers.some(({ state, at }) => state === "pending" && at < since);
}

function settled(service, { wanted, running }, states) {
  const run = service.job?.runs.at(-1);
  if (service.job && run?.outcome?.result === "failed") return ["bad", "last run failed"];
  if (service.job) return run && !run.outcome ? ["busy", "running"] : ["off", "scheduled"];
  if (states.some(([level]) => level === "bad")) return ["bad", states.find(([level]) => level === "bad")[1]];
  if (running === 0 && states.some(([, word]) => word === "completed")) return ["off", "completed"];
  if (running === 0 && states.some(([, word]) => word === CREATED)) return ["off", CREATED];
  if (states.some(([, word]) => word === "paused")) return ["off", "paused"];
  if (service.is_asleep) return ["off", "asleep"];
  if (wanted === 0 || running === 0) return ["off", "stopped"];
  return states.some(([, word]) => word === "not yet healthy") ? ["busy", "starting"] : ["ok", "running"];
}

/** Returns whether the service's name, image, state, domains or one of its nodes contains the text. */
export function matches(service, text) {
  const words = text.toLowerCase().split(/\s+/).filter(Boolean);
  const nodes = service.containers.map((container) => container.node ?? "");
  const all = [keyOf(service), service.image, summaryOf(service).word, ...(service.urls ?? []), ...nodes].join("\n").toLowerCase();
  return words.every((word) => all.includes(word));
}
