// The map of the 16,384 slots: which group has each, and which node leads that group.

import { confirm } from "./dialogs.js";
import { h } from "./dom.js";
import { ask, live } from "./live.js";
import { nodeIndex, nodeLabel } from "./nodes.js";
import { card, empty, problem, table } from "./parts.js";
import * as text from "./text.js";

const SLOTS = 16384;
const WIDTH = 128;
let owners = null;
let version = null;
let error = null;
let pointed = null;

function load(redraw) {
  const now = live.sections.cluster.map_version;
  if (version === now) return;
  version = now;
  ask("slots").then((runs) => {
    owners = new Uint32Array(SLOTS);
    let at = 0;
    for (const [length, group] of runs) owners.fill(group, at, at += length);
    error = null;
  }, (problem) => {
    error = problem.message;
    version = null;
  }).then(redraw);
}

// Each group has the colour of its leader's node, in one of several shades.
function paint(canvas) {
  const context = canvas.getContext("2d");
  const style = getComputedStyle(document.documentElement);
  const colours = Array.from({ length: 10 }, (_, at) => parse(style.getPropertyValue(`--node${at}`)));
  const none = parse(style.getPropertyValue("--bad"));
  const image = context.createImageData(WIDTH, SLOTS / WIDTH);
  const shades = new Map();
  for (let slot = 0; slot < SLOTS; slot += 1) {
    const group = owners[slot];
    let shade = shades.get(group);
    if (shade === undefined) {
      const leader = live.groups.get(String(group))?.leader ?? null;
      const colour = leader === null ? none : colours[Math.max(0, nodeIndex(leader)) % 10];
      shade = [...colour, 255 - 36 * (group % 4)];
      shades.set(group, shade);
    }
    image.data.set(shade, 4 * slot);
  }
  context.putImageData(image, 0, 0);
}

function parse(colour) {
  const digits = colour.trim().slice(1);
  return [0, 2, 4].map((at) => parseInt(digits.slice(at, at + 2), 16));
}

function describe(slot) {
  const group = owners[slot];
  return [`Slot ${text.count(slot)} is in group ${group}, led by `, nodeLabel(live.groups.get(String(group))?.leader ?? null)];
}

export function slotsPage(redraw) {
  load(redraw);
  const heading = h("div", { class: "heading" }, h("h1", {}, "16,384 slots"),
    h("button", { class: "primary", disabled: owners === null, onclick: moveSlots }, "Move slots …"));
  if (owners === null) return [heading, error ? problem(error) : empty("Asking for the map …")];
  const groups = [...live.groups.values()].filter((group) => group.group !== 0);
  const { moves } = live.sections.cluster;
  return [heading,
    moves.length ? card("On their way", {}, table([
      ["Slots", (move) => text.count(move.slots), { number: true }],
      ["From", (move) => `group ${move.source}`], ["To", (move) => `group ${move.target}`],
      ["Copied", (move) => move.waits ? "waits for disk space"
        : move.bytes ? `${text.bytes(move.copied)} of ${text.bytes(move.bytes)}` : "", { number: true }],
    ], moves, { key: (move) => move.move, caption: "Moves" })) : null,
    h("div", { class: "slots" },
      card("Map", { note: "128 slots a row; a shade for each group" },
        h("canvas", {
          key: "map", width: WIDTH, height: SLOTS / WIDTH, role: "img", own: true,
          "aria-label": "Map of the slots, coloured by the leader of their group. The table has the same numbers.", after: paint,
          onpointermove: (event) => {
            const box = event.currentTarget.getBoundingClientRect();
            const column = Math.min(WIDTH - 1, Math.max(0, Math.floor((WIDTH * (event.clientX - box.left)) / box.width)));
            const row = Math.min(SLOTS / WIDTH - 1, Math.max(0, Math.floor(((SLOTS / WIDTH) * (event.clientY - box.top)) / box.height)));
            pointed = row * WIDTH + column;
            redraw();
          },
          onpointerleave: () => { pointed = null; redraw(); },
        }),
        h("p", { class: "legend" }, pointed === null ? live.sections.nodes.map((node) => h("span", { key: node.node }, nodeLabel(node.name))) : describe(pointed))),
      card("Groups", { note: text.plural(groups.length, "group") }, h("div", { class: "tall" }, table([
        ["Group", (group) => String(group.group)], ["Leader", (group) => nodeLabel(group.leader)],
        ["Slots", (group) => text.count(group.slots), { number: true }],
      ], groups, { key: (group) => group.group, link: (group) => `#/groups/${group.group}`, caption: "Slots of each group" })))),
  ];
}

function whole(input) {
  return /^\d+$/.test(input ?? "") ? Number(input) : null;
}

function moveSlots() {
  const range = ({ first, last }) => {
    const from = whole(first);
    const to = last ? whole(last) : from;
    return from === null || to === null || from > to || to >= SLOTS ? null : [from, to];
  };
  const target = ({ group }) => {
    const number = whole(group);
    return number !== null && number > 0 && live.groups.has(String(number)) ? number : null;
  };
  const leaving = (choice) => {
    const sources = new Map();
    const [from, to] = range(choice);
    for (let slot = from; slot <= to; slot += 1) {
      if (owners[slot] !== target(choice)) sources.set(owners[slot], (sources.get(owners[slot]) ?? 0) + 1);
    }
    return [...sources];
  };
  const action = (choice) => {
    if (range(choice) === null || target(choice) === null) return null;
    const count = leaving(choice).reduce((sum, [, slots]) => sum + slots, 0);
    const [first, last] = range(choice);
    return count === 0 ? null : [`Move ${text.plural(count, "slot")}`, "move-slots", { first, last, group: target(choice) }];
  };
  action.missing = "Choose slots and a group";
  confirm({
    title: "Move slots to another group",
    body: (choice, redraw) => {
      const field = (name, label, placeholder) => h("label", { class: "field" }, label, h("input", {
        inputmode: "numeric", size: 6, autocomplete: "off", placeholder, oninput: (event) => { choice[name] = event.target.value.trim(); redraw(); },
      }));
      const known = range(choice) !== null && target(choice) !== null;
      const sources = known ? leaving(choice) : [];
      return [
        h("div", { class: "fields" }, field("first", "First slot", "0"), field("last", "Last slot", "the same"), field("group", "To group", "1")),
        h("p", { role: "status" }, !known ? `Slots go from 0 to ${SLOTS - 1}. Groups have the numbers that the table shows.`
          : sources.length === 0 ? "These slots are in that group already."
            : `Takes ${text.list(sources.slice(0, 6).map(([group, slots]) => `${text.plural(slots, "slot")} from group ${group}`))}${sources.length > 6 ? " and others" : ""}. Their keys are served meanwhile; calls to them pause for a moment near the end.`),
      ];
    },
    action, done: ({ slots }) => `${text.plural(slots, "slot")} ${slots === 1 ? "is" : "are"} on the way. This page shows when they have arrived.`,
  });
}
