// What happened: events and slow calls.

import { h } from "./dom.js";
import { live } from "./live.js";
import { nodeLabel } from "./nodes.js";
import { card, empty, table, time } from "./parts.js";
import * as text from "./text.js";

const PARTS = [
  ["queue", "queue_ms", "waited for the leader"], ["sync", "sync_ms", "the leader's disk"],
  ["replication", "replication_ms", "network and other disks"], ["apply", "apply_ms", "the operation itself"],
  ["queue", "wait_ms", "waited for the state"], ["apply", "read_ms", "the operation itself"],
];

export function eventRows(events) {
  if (events.length === 0) return empty("Nothing has happened yet.");
  return h("ol", { class: "events" }, events.map((event) => h("li", { key: `${event.at} ${event.text}`, class: event.weight },
    time(event.at), h("p", {}, event.node ? [h("strong", {}, text.name(event.node)), " "] : null, text.name(event.text)))));
}

export function eventsPage() {
  const events = [...live.events.values()].sort((a, b) => b.at - a.at);
  return [h("h1", {}, "Events"), card("Since the nodes started", { note: "the latest first" }, eventRows(events))];
}

function label([kind, , words]) {
  return live.sections.database && (kind === "sync" || kind === "replication") ? "the database" : words;
}

function slowest(call) {
  const parts = PARTS.filter(([, field]) => call[field] > 0);
  parts.sort((a, b) => call[b[1]] - call[a[1]]);
  return parts.length ? label(parts[0]) : text.NONE;
}

export function slowTable(calls) {
  return table([
    ["Time", (call) => time(call.at)],
    ["Call", (call) => [text.name(call.operation), call.calls > 1 ? h("span", { class: "note" }, ` ×${text.count(call.calls)}`) : null], { grow: true }],
    ["Took", (call) => text.duration(call.total_ms), { number: true }],
    ["Where the time went", (call) => h("span", { class: "split", title: PARTS.filter(([, field]) => call[field] !== undefined).map((part) => `${label(part)}: ${text.duration(call[part[1]])}`).join("\n") },
      h("span", { class: "parts", "aria-hidden": "true" }, PARTS.map(([kind, field]) => call[field] > 0
        ? h("span", { key: field, class: kind, "width%": (100 * call[field]) / call.total_ms }) : null)), h("span", {}, slowest(call))), { low: 2 }],
    ["Group", (call) => h("a", { href: `#/groups/${call.group}` }, String(call.group)), { number: true, low: 1 }],
    ["Node", (call) => nodeLabel(call.node), { low: 1 }],
  ], calls, { key: (call) => `${call.at} ${call.node} ${call.operation} ${call.total_ms}`, caption: "Slow calls" });
}

export function slowPage() {
  const calls = [...live.slow.values()].sort((a, b) => b.at - a.at);
  return [h("h1", {}, "Slow calls"), card("The latest first", { note: "longer than --slow-ms of the node" },
    calls.length ? slowTable(calls) : empty("No slow calls since the nodes started."))];
}
