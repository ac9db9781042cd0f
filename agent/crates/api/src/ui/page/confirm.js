// Asks for confirmation before each change, and shows the node's preview of its effects.

import { post, stackPath } from "./api.js";
import { element } from "./dom.js";
import { count } from "./format.js";

const dialog = document.getElementById("dialog");

const MAX_CONTAINERS = 10000;
/** The response status for a change that conflicts with the current state. */
const CONFLICT = 409;

/** Shows a dialog with a close button and any additional buttons. */
export function openDialog(title, content, ...buttons) {
  const close = element("button", { type: "button", onclick: () => dialog.close() }, buttons.length ? "Cancel" : "Close");
  dialog.replaceChildren(
    element("h2", { id: "dialog-title" }, title),
    element("div", { class: "content" }, ...[content].flat()),
    element("div", { class: "buttons" }, close, ...buttons));
  if (!dialog.open) dialog.showModal();
}

/**
 * Previews `action` for a stack, and runs it when the user confirms. `body` is the request body. `note` replaces the
 * plan, `field` lets the user change the number of containers.
 *
 *     open, a number typed ─► plan ─► the user agrees ─► done
 *                              ▲            └ the stack has changed meanwhile ┐
 *                              └──────────────────────────────────────────────┘
 *
 * The button works only while the plan for the current request is shown.
 */
export async function confirmChange({ title, verb, stack, action, body, note, field }) {
  const what = element("div", { "aria-live": "polite" });
  const failure = element("div", { role: "alert" });
  const agree = element("button", { type: "button", class: "primary" }, verb);
  const request = { ...body };
  /** Numbers the plan requests, so that only the latest is used, whatever the order of the responses. */
  let last = 0;

  /** Discards the plan, and shows other content in its place. */
  const withdraw = (...content) => {
    last += 1;
    delete request.planned_base;
    agree.disabled = true;
    what.replaceChildren(...content);
    failure.replaceChildren();
  };
  /** `refused` is the base of a plan that the node refused to apply, with `error`. */
  const plan = async (refused, error) => {
    withdraw(...what.childNodes);
    const number = last;
    try {
      const answer = await post(stackPath(stack, "plan", action), request);
      if (number !== last) return;
      request.planned_base = answer.plan.base;
      const lines = sentences(answer.plan);
      const isNew = refused && refused !== answer.plan.base;
      what.replaceChildren(
        ...(isNew ? [element("p", {}, `${stack} has changed in the meantime. This is the updated plan:`)] : []),
        lines.length ? element("ul", {}, ...lines) : element("p", {}, "Nothing would change."));
      // The stack is unchanged, so the error has another cause.
      if (refused && !isNew) failure.replaceChildren(problem(error));
      agree.disabled = lines.length === 0;
    } catch (unplanned) {
      if (number === last) what.replaceChildren(problem(unplanned));
    }
  };
  agree.addEventListener("click", async () => {
    agree.disabled = true;
    failure.replaceChildren();
    const number = last;
    const { planned_base: base } = request;
    try {
      await post(stackPath(stack, action), request);
      // The user may have opened another dialog since.
      if (what.isConnected) dialog.close();
    } catch (error) {
      if (number !== last) return;
      if (error.status === CONFLICT && base) {
        await plan(base, error);
        return;
      }
      failure.replaceChildren(problem(error));
      agree.disabled = false;
    }
  });
  const input = field && element("input", { type: "number", required: true, min: 0, max: MAX_CONTAINERS, value: field.value, "aria-label": field.label,
    oninput: ({ target }) => {
      if (!target.checkValidity()) {
        withdraw(element("p", {}, `Enter a whole number from 0 to ${MAX_CONTAINERS}.`));
        return;
      }
      request.replicas = target.valueAsNumber;
      plan();
    } });
  openDialog(title, [input && element("label", { class: "field" }, field.label, input), what, failure], agree);
  if (note) what.append(element("p", {}, note));
  else await plan();
  (input ?? agree).focus();
}

function problem(error) {
  return element("p", { class: "error" }, [error.message, error.hint].filter(Boolean).join(". "));
}

/** The changes of a plan, as list items. */
export function sentences(plan) {
  return plan.services.flatMap((service) => {
    const text = sentence(service);
    const differences = (service.differences ?? [])
      .filter(({ attribute }) => attribute !== "deploy.replicas")
      .map(({ attribute, before, after }) => element("li", {}, `${attribute}: ${before ?? "–"} → ${after ?? "–"}`));
    const homeless = (service.placements ?? []).filter(({ node }) => !node)
      .map(({ container, reason }) => element("li", { class: "error" }, `${container}: ${reason}`));
    const details = [...differences, ...homeless];
    return text ? [element("li", {}, element("b", {}, service.name), ` ${text}`, details.length > 0 && element("ul", {}, ...details))] : [];
  });
}

function sentence(service) {
  const { action, containers_before: before, containers_after: after, placements = [] } = service;
  const nodes = [...new Set(placements.map(({ node }) => node).filter(Boolean))];
  const where = nodes.length ? `, on ${nodes.join(", ")}` : "";
  switch (action) {
    case "create": return `gets ${count(after, "container")}${where}`;
    case "remove": return `is removed, along with ${count(before, "container")}`;
    case "replace": return `gets ${count(after, "new container")}${how(service.replacement, before)}${where}`;
    case "update":
      if (before === after) return where ? `gets ${count(placements.length, "new container")}${where}` : "is updated in place (no restart)";
      return `has ${count(after, "container")} instead of ${before}${where}`;
    case "keep":
      if (!service.restart && service.containers_started) return `starts ${count(service.containers_started, "created container")}`;
      return service.restart ? `restarts ${count(after, "container")}${how(service.replacement, after)}, because ${service.restart}` : null;
    default: return null;
  }
}

function how(replacement, containers) {
  if (!replacement) return "";
  const some = replacement.parallelism < containers ? `, ${replacement.parallelism} at a time` : "";
  if (replacement.sidecars) return `${some}, with downtime during the restart of ${replacement.sidecars.join(", ")}`;
  if (replacement.order === "start_first") return `${some}, without downtime`;
  if (replacement.clients_wait) return `${some}, while clients wait`;
  return `${some}, ${replacement.interrupts ? "with downtime" : "while the others keep serving"}`;
}
