// The nodes of the cluster.

import { databaseCards } from "./database.js";
import { h } from "./dom.js";
import { live } from "./live.js";
import { card, facts, meter, nodeMark, state, table } from "./parts.js";
import * as text from "./text.js";

export function nodeIndex(name) {
  return live.sections.nodes.findIndex((node) => node.name === name);
}

export function isDown(name) {
  return live.sections.nodes[nodeIndex(name)]?.up === false;
}

export function nodeLabel(name) {
  if (name === null) return h("span", { class: "missing" }, "no leader");
  return [nodeName(name), isDown(name) ? [" ", state("bad", "down")] : null];
}

function nodeName(name) {
  return h("span", { class: "node" }, nodeMark(nodeIndex(name)), h("bdi", {}, text.name(name)));
}

export function nodeState(node) {
  if (!node.up && node.state !== "lost") return state("bad", "down");
  if (node.state !== "active") return state(node.state === "lost" ? "bad" : "info", node.state);
  if (node.problems.length === 0) return state("good", "up");
  return state("warning", node.problems.every(([check]) => check === "disk") ? "disk full" : "not ready");
}

function zone(node) {
  return text.name(node.labels.zone ?? Object.entries(node.labels).map(([name, value]) => `${name}=${value}`).join(", ")) || text.NONE;
}

export function nodeTable(nodes) {
  const most = Math.max(1, ...nodes.map((node) => node.leads));
  return table([
    ["Node", (node) => nodeName(node.name)],
    ["State", nodeState],
    ["Zone", zone, { low: 1 }],
    ["Leads", (node) => [h("span", { class: "figure" }, text.count(node.leads)), meter(node.leads / most, `${node.leads} of its ${node.groups ?? "?"} groups`)], { number: true }],
    ["Calls/s", (node) => text.rate(node.calls_s), { number: true }],
    ["CPU", (node) => text.percent(node.cpu_percent), { number: true, low: 2 }],
    ["Memory", (node) => text.bytes(node.resident_bytes), { number: true, low: 2 }],
    ["Clients", (node) => text.count(node.connections), { number: true, low: 1 }],
    ["Disk free", (node) => text.bytes(node.disk?.free_bytes), { number: true, low: 1 }],
  ], nodes, { key: (node) => node.node, caption: "Nodes" });
}

export function nodesPage() {
  const { nodes, database, cluster } = live.sections;
  const title = database ? text.plural(database.processes.length, "process", "processes") : text.plural(nodes.length, "node");
  const level = cluster.level ? h("p", { key: "level", class: "note" }, `The cluster uses feature level ${text.count(cluster.level)}.`) : null;
  return [h("h1", {}, title), level, database ? databaseCards(database) : null, h("div", { class: "tiles" }, nodes.map((node) =>
    card(nodeName(node.name), { key: node.node, class: node.up ? "" : "away" },
      h("p", { class: "line" }, nodeState(node), node.problems.map(([check, problem]) => h("span", { key: check, class: "note" }, text.name(`${check}: ${problem}`)))),
      facts([
        ["Leads", `${text.count(node.leads)} of ${text.plural(node.groups ?? 0, "group")}`],
        ["Calls", `${text.rate(node.calls_s)} /s`],
        ["Log entries", `${text.rate(node.entries_s)} /s`],
        ["CPU", text.percent(node.cpu_percent)],
        ["Memory", text.bytes(node.resident_bytes)],
        ["Clients", node.connections === null ? text.NONE : `${text.count(node.connections)} of ${text.count(node.connections_max)}`],
        ["Disk", node.disk ? `${text.bytes(node.disk.free_bytes)} free of ${text.bytes(node.disk.size_bytes)}` : text.NONE],
        ["Labels", Object.entries(node.labels).map(([name, value]) => text.name(`${name}=${value}`)).join(", ") || text.NONE],
        ["Release", text.name(node.release ?? (node.up ? "unknown" : text.NONE))],
        ["Max level", text.count(node.level)],
        ["Address", h("code", {}, text.name(node.client || text.NONE)), true],
      ]))))];
}
