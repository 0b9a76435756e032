// Raft groups and their leaders.

import { searched } from "./address.js";
import { confirm } from "./dialogs.js";
import { h } from "./dom.js";
import { live } from "./live.js";
import { isDown, nodeLabel } from "./nodes.js";
import { Order, card, empty, facts, heading, problem, searchField, table } from "./parts.js";
import { question } from "./question.js";
import * as text from "./text.js";

const SHOWN = 200;
const key = (group) => group.group;
const waitingCalls = (group) => (group.leader === null ? text.NONE : text.count(group.waiting));
const COLUMNS = [
  ["Group", (group) => String(group.group), { sort: (group) => group.group }],
  ["Leader", (group) => nodeLabel(group.leader), { sort: (group) => group.leader }],
  ["Entries/s", (group) => text.rate(group.entries_s), { number: true, sort: (group) => group.entries_s }],
  ["Reads/s", (group) => text.rate(group.reads_s), { number: true, low: 2, sort: (group) => group.reads_s }],
  ["Waiting", waitingCalls, { number: true, low: 2, sort: (group) => group.waiting }],
  ["Behind", (group) => text.count(group.behind), { number: true, low: 2, sort: (group) => group.behind }],
  ["Sessions", (group) => text.count(group.sessions), { number: true, low: 1, sort: (group) => group.sessions }],
  ["Slots", (group) => text.count(group.slots), { number: true, low: 1, sort: (group) => group.slots }],
  ["Replicas", (group) => text.count(group.replicas), { number: true, low: 1, sort: (group) => group.replicas }],
  ["Term", (group) => text.count(group.term), { number: true, low: 1, sort: (group) => group.term }],
];
const order = new Order("Group", 1);
let shown = SHOWN;

export function groupsPage(redraw) {
  const groups = [...live.groups.values()];
  const { part } = searched("part");
  const word = part.trim().toLowerCase();
  const found = groups.filter((group) => !word || String(group.group) === word || (group.leader ?? "no leader").toLowerCase().includes(word));
  const rows = order.apply(found, COLUMNS, key);
  return [
    h("h1", {}, text.plural(groups.length, "group")),
    h("div", { class: "fields" }, searchField("Number or leader", "part", part, redraw)),
    card("Groups and their leaders", { note: found.length < groups.length ? text.plural(found.length, "match", "matches") : null },
      found.length === 0 ? empty("No group matches.") : table(COLUMNS, rows.slice(0, shown), {
        key, order: order.chosen, onOrder: (title, direction) => { order.by(title, direction); redraw(); },
        link: (group) => `#/groups/${group.group}`, caption: "Groups",
      }),
      rows.length > shown ? h("button", { class: "quiet wide", onclick: () => { shown += SHOWN; redraw(); } }, `Show more of ${text.count(rows.length)}`) : null),
  ];
}

const AGAIN_MS = 2000;

export function groupPage([number], redraw) {
  const group = live.groups.get(number);
  if (group === undefined) return empty(`There is no group ${text.name(number)}.`, "It may have been removed.");
  const { answer, error } = question("group", { group: number }, AGAIN_MS, redraw);
  const names = new Map(live.sections.nodes.map((node) => [node.node, node.name]));
  return [
    heading("Groups", `Group ${group.group}`,
      h("button", { class: "primary", disabled: answer === null, onclick: () => moveLeader(group, answer, names) }, "Move the leader …")),
    number === "0" ? h("p", { class: "note" }, "Group 0 keeps the cluster's own state, and has no data of users.") : null,
    card("State", {}, facts([
      ["Leader", nodeLabel(group.leader)], ["Log entries", `${text.rate(group.entries_s)} /s`],
      ["Reads", `${text.rate(group.reads_s)} /s`],
      ["Waiting calls", waitingCalls(group)], ["Sessions", text.count(group.sessions)],
      ["Slots", text.count(group.slots)], ["Term", text.count(group.term)], ["Committed", text.count(group.commit)],
      answer ? ["Primitives", `${text.count(answer.primitives)}${answer.more_primitives ? " or more" : ""}`] : null,
    ])),
    card("Replicas", {}, error ? problem(error) : answer === null ? empty("Asking the group's leader …") : table([
      ["Node", (replica) => nodeLabel(names.get(replica.node) ?? String(replica.node))],
      ["Role", (replica) => isDown(names.get(replica.node)) ? text.NONE : replica.node === answer.leader ? "leader" : "follower"],
      ["Behind", (replica) => isDown(names.get(replica.node)) || replica.match === null
        ? text.NONE : text.count(Math.max(0, answer.last - replica.match)), { number: true }],
    ], answer.replicas, { key: (replica) => replica.replica, caption: "Replicas" })),
  ];
}

function moveLeader(group, answer, names) {
  const others = answer.replicas.filter((replica) => replica.node !== answer.leader && !isDown(names.get(replica.node)));
  const label = (node) => text.name(names.get(node) ?? node);
  const action = ({ node }) => node === undefined
    ? null : [`Make ${label(node)} the leader`, "move-leader", { group: group.group, node }];
  action.missing = "Choose a node";
  confirm({
    title: `Move the leader of group ${group.group}`,
    body: (choice, redraw) => [
      h("p", {}, `${label(answer.leader)} leads the group now. Its calls pause for some milliseconds while another node takes over. Nothing is lost.`),
      others.length === 0 ? h("p", { class: "note" }, "The group has no other replica that is up.") : h("fieldset", {}, h("legend", {}, "New leader"),
        others.map((replica) => h("label", { key: replica.node }, h("input", {
          type: "radio", name: "node", onchange: () => { choice.node = replica.node; redraw(); },
        }), h("span", {}, label(replica.node)), h("span", { class: "note" }, `${text.count(Math.max(0, answer.last - (replica.match ?? 0)))} entries behind`)))),
      h("p", { class: "note" }, "The cluster prefers the first replica of each group, and may give the leadership back later."),
    ],
    action, done: ({ moved }, { node }) => moved ? `${label(node)} leads group ${group.group}.` : `${label(node)} led the group already.`,
  });
}
