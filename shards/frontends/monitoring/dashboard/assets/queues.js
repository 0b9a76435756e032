// Work queues with their lanes, running tasks and dead letters, plain queues, and the consumers of logs.

import { searched } from "./address.js";
import { h } from "./dom.js";
import { clientOf, learn, who } from "./names.js";
import { card, empty, facts, heading, Order, problem, searchField, state, table } from "./parts.js";
import { question } from "./question.js";
import * as text from "./text.js";
import { address } from "./waiting.js";

const AGAIN_MS = 3000;
const LONG_WAIT_S = 300; // As in the alert QuorateTasksWaiting.
const order = new Order("Oldest ready", -1);

export function queueAddress({ namespace, name }) {
  return `#/queues/${encodeURIComponent(namespace)}/${encodeURIComponent(name)}`;
}

const keyOf = (one) => JSON.stringify([one.namespace, one.name, one.consumer]);
const age = (seconds) => (seconds === null ? "unknown" : seconds < 1 ? "under 1 s" : text.duration(1000 * seconds));
const oldest = (one) => (!one.ready ? text.NONE : one.oldest_s > LONG_WAIT_S ? state("warning", age(one.oldest_s)) : age(one.oldest_s));
const deadCount = (one) => (one.dead ? state("warning", text.count(one.dead)) : "0");
const counted = (title, field, low) => [title, (one) => text.count(one[field]), { number: true, low, sort: (one) => one[field] }];
const NAMED = [
  ["Name", (one) => h("bdi", {}, text.name(one.name)), { grow: true, sort: (one) => one.name }],
  ["Namespace", (one) => h("bdi", {}, text.name(one.namespace || "default")), { sort: (one) => one.namespace }],
];
const paused = () => state("warning", "paused");
const atOnce = (limits) => (limits.running ? `${text.count(limits.running)} at once` : paused());
const pace = (limits) => `${text.count(limits.rate)} in ${text.duration(1000 * limits.per)}`;
const WORK_QUEUES = [
  ...NAMED, counted("Ready", "ready"),
  ["Oldest ready", (one) => (one.paused ? paused() : oldest(one)), { number: true, sort: (one) => one.oldest_s }],
  counted("Running", "assigned"), counted("Delayed", "delayed", 2),
  ["Dead", deadCount, { number: true, sort: (one) => one.dead }], counted("Idle workers", "waiting", 2),
];
const LANES = [
  ["Lane", (lane) => h("bdi", {}, text.name(lane.name)), { grow: true }],
  counted("Ready", "ready"), counted("Running", "assigned"), counted("Blocked", "blocked"), counted("Delayed", "delayed", 2),
  ["Limit", ({ limits }) => (limits.running === null ? text.NONE : atOnce(limits)), { number: true, low: 2 }],
  ["Rate limit", ({ limits }) => (limits.rate === null ? text.NONE : pace(limits)), { number: true, low: 2 }],
];

export function queuesPage(redraw) {
  const { part } = searched("part");
  const { answer: found, error } = question("queues", { part: part.trim() }, AGAIN_MS, redraw);
  const note = (rows, kind) => (found.left_out[kind] ? `the ${rows.length} with the largest backlogs: type a part of a name for others` : null);
  const link = (one) => address(one.namespace, one.name);
  const head = [
    h("h1", {}, "Queues"),
    h("div", { class: "fields" }, searchField("Name or namespace contains", "part", part, redraw)),
    error ? problem(error) : null,
  ];
  if (found === null) return [head, error ? null : empty("Asking the groups …")];
  const none = found.unread_groups || error ? "It is unknown which work queues there are."
    : part ? "No work queue matches." : "There are no work queues.";
  return [
    head,
    found.unread_groups ? problem(`${text.plural(found.unread_groups, "group")} did not answer, so queues may be missing here.`) : null,
    card("Work queues", { key: "work", note: note(found.work_queues, "work_queue") },
      found.work_queues.length === 0 ? empty(none)
        : table(WORK_QUEUES, order.apply(found.work_queues, WORK_QUEUES, keyOf), {
          key: keyOf, link: queueAddress, caption: "Work queues", order: order.chosen,
          onOrder: (title, direction) => {
            order.by(title, direction);
            redraw();
          },
        })),
    found.queues.length ? card("Plain queues", { key: "plain", note: note(found.queues, "queue") },
      table([...NAMED, counted("Size", "size")], found.queues, { key: keyOf, link, caption: "Plain queues" })) : null,
    found.consumers.length ? card("Consumers of logs", { key: "logs", note: note(found.consumers, "consumer") },
      table([...NAMED, ["Consumer", (one) => h("bdi", {}, text.name(one.consumer))], counted("Entries behind", "lag")],
        found.consumers, { key: keyOf, link, caption: "Consumers of logs" })) : null,
  ];
}

export function queuePage([namespace, name = ""], redraw) {
  const { answer: details, error } = question("queue", { namespace, name }, AGAIN_MS / 2, redraw, (answer) => learn(answer.clients ?? {}));
  const top = heading("Queues", text.name(name));
  if (details === null) return [top, error ? problem(error) : empty("Asking the group …")];
  if (!details.found) return [top, empty("There is no work queue of this name.", "It may have been deleted, or be in another namespace.")];
  const { figures, limits, lanes, running, dead } = details;
  const id = ["Task", (task) => String(task.id)];
  return [
    top, error ? problem(error) : null,
    card("Tasks", {}, facts([
      figures.paused ? ["State", paused()] : null,
      ["Namespace", text.name(namespace || "default")], ["Ready", text.count(figures.ready)], ["Oldest ready", oldest(figures)],
      ["Running", text.count(figures.assigned)], ["Delayed", text.count(figures.delayed)],
      figures.blocked ? ["Blocked", text.count(figures.blocked)] : null, ["Dead", deadCount(figures)],
      ["Idle workers", text.count(figures.waiting)], ["Completed", `${text.count(figures.completed)} of ${text.count(figures.submitted)}`],
      limits.running === null ? null : ["Limit", atOnce(limits)],
      limits.rate === null ? null : ["Rate limit", pace(limits)],
    ])),
    lanes.length ? card("Busiest lanes", { key: "lanes", note: "the most tasks first" },
      table(LANES, lanes, { key: (lane) => lane.name, caption: "Busiest lanes" })) : null,
    card("Running tasks", { note: running.length < figures.assigned ? `the ${running.length} longest` : "the longest first" },
      running.length === 0 ? empty("No worker has a task.", figures.ready && !figures.waiting ? "No worker asks for one, either: check that the workers run." : null)
        : table([
          id, ["Running for", (task) => age(task.running_s), { number: true }],
          ["Worker", (task) => who(task.session), { grow: true }],
          ["Host", (task) => text.name(clientOf(task.session)?.host || text.NONE), { low: 1 }],
          ["Attempt", (task) => text.count(task.attempt), { number: true, low: 2 }],
        ], running, { key: (task) => task.id, caption: "Running tasks" })),
    card("Dead letters", { note: dead.length < figures.dead ? `the ${dead.length} newest tasks of ${text.count(figures.dead)}` : "the newest task first" },
      dead.length === 0 ? empty("There are none.")
        : table([
          id, ["Last error", (task) => h("bdi", { class: "error" }, text.name(task.error.replaceAll("\n", " ")) || text.NONE), { grow: true }],
          ["Dead because", (task) => task.reason, { low: 1 }], ["Attempts", (task) => text.count(task.attempts), { number: true, low: 2 }],
        ], dead, { key: (task) => task.id, caption: "Dead letters" })),
  ];
}
