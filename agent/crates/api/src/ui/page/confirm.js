// Asks before each change, and says what it will do: the node foretells it.

import { post, stackPath } from "./api.js";
import { element } from "./dom.js";
import { count } from "./format.js";

const dialog = document.getElementById("dialog");

const MAX_CONTAINERS = 10000;
/** The status of an answer to a change that does not fit the present state. */
const CONFLICT = 409;

/** Shows a dialog with a button to close it, and others. */
export function openDialog(title, content, ...buttons) {
  const close = element("button", { type: "button", onclick: () => dialog.close() }, buttons.length ? "Cancel" : "Close");
  dialog.replaceChildren(
    element("h2", { id: "dialog-title" }, title),
    element("div", { class: "content" }, ...[content].flat()),
    element("div", { class: "buttons" }, close, ...buttons));
  if (!dialog.open) dialog.showModal();
}

/**
 * Foretells `action` for a stack, and runs it when the user agrees. `body` is that of the request. `note` replaces the
 * plan, `field` lets the user change the number of containers.
 *
 *     open, a number typed ─► plan ─► the user agrees ─► done
 *                              ▲            └ the stack has changed meanwhile ┐
 *                              └──────────────────────────────────────────────┘
 *
 * The button works only while the plan of the present request is shown.
 */
export async function confirmChange({ title, verb, stack, action, body, note, field }) {
  const what = element("div", { "aria-live": "polite" });
  const failure = element("div", { role: "alert" });
  const agree = element("button", { type: "button", class: "primary" }, verb);
  const request = { ...body };
  /** Numbers the plans: only the last one counts, in whatever order the answers come. */
  let last = 0;

  /** Forgets the plan, and shows something else in its place. */
  const withdraw = (...content) => {
    last += 1;
    delete request.planned_base;
    agree.disabled = true;
    what.replaceChildren(...content);
    failure.replaceChildren();
  };
  /** `refused` is the base of a plan that the node has refused to carry out, with `error`. */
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
        ...(isNew ? [element("p", {}, `${stack} has changed meanwhile. Now this will happen:`)] : []),
        lines.length ? element("ul", {}, ...lines) : element("p", {}, "Nothing would change."));
      // The stack is as it was, so that something else is the reason.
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
        withdraw(element("p", {}, `Type a whole number from 0 to ${MAX_CONTAINERS}.`));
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

/** What a plan changes, as elements of a list. */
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
    case "remove": return `loses ${count(before, "container")}, and is gone`;
    case "replace": return `gets ${count(after, "new container")}${how(service.replacement, before)}${where}`;
    case "update":
      if (before === after) return where ? `gets ${count(placements.length, "new container")}${where}` : "gets other settings, its containers stay";
      return `has ${count(after, "container")} instead of ${before}${where}`;
    case "keep": return service.restart ? `restarts ${count(after, "container")}${how(service.replacement, after)}${because(service.restart)}` : null;
    default: return null;
  }
}

function because(reason) {
  return reason === "of the request" ? "" : `, because ${reason}`;
}

function how(replacement, containers) {
  if (!replacement) return "";
  const some = replacement.parallelism < containers ? `, ${replacement.parallelism} at a time` : "";
  if (replacement.order === "start_first") return `${some}, without an interruption`;
  return `${some}, ${replacement.interrupts ? "with an interruption" : "while the others serve"}`;
}
