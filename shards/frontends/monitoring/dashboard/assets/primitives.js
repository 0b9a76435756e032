// Primitives by name; for each, who holds it and who waits.

import { searched } from "./address.js";
import { h } from "./dom.js";
import { live } from "./live.js";
import { card, empty, facts, heading, problem, searchChoice, searchField, state, table } from "./parts.js";
import { question } from "./question.js";
import { queueAddress } from "./queues.js";
import * as text from "./text.js";
import { nodeLabel } from "./nodes.js";
import { address, byKey, claimsOf } from "./waiting.js";

const AGAIN_MS = 3000;
const NAMESPACES_AGAIN_MS = 15_000; // The nodes count all primitives for this.
const SUGGESTED = 10;

export function primitivesPage(redraw) {
  const search = searched("part", "type", "namespace");
  const { answer: found, error } = question("primitives", { ...search, part: search.part.trim() }, AGAIN_MS, redraw);
  const namespaces = question("namespaces", {}, NAMESPACES_AGAIN_MS, redraw).answer;
  return [
    h("h1", {}, "Primitives"),
    h("div", { class: "fields" },
      searchField("Name contains", "part", search.part, redraw),
      searchChoice("Type", "type", search.type, redraw, found?.types ?? [], (type) => text.name(type.replaceAll("_", " ") || "all")),
      namespaces?.more ? searchField("Namespace", "namespace", search.namespace, redraw, "default")
        : searchChoice("Namespace", "namespace", search.namespace, redraw, namespaces?.names ?? [], (name) => text.name(name || "default"))),
    card("Names", { note: found && extent(found) },
      error ? problem(error) : found === null ? empty("Asking the groups …")
        : found.names.length === 0 ? noNames(search, namespaces?.names)
          : table([
            ["Name", (one) => h("bdi", {}, text.name(one.name)), { grow: true }],
            ["Type", (one) => text.name(one.type.replaceAll("_", " "))],
            ["Partitions", (one) => one.partitions || "1", { number: true, low: 1 }],
          ], found.names, { key: (one) => one.name, link: (one) => address(search.namespace, one.name), caption: "Primitives" })),
  ];
}

function extent({ names, more, searched }) {
  if (more) return `the first ${names.length}: type more of the name`;
  return searched ? `of the first ${text.count(searched)} names, and all that begin so` : text.plural(names.length, "name");
}

function noNames(search, namespaces) {
  const others = (namespaces ?? []).filter((name) => name !== search.namespace);
  const links = others.slice(0, SUGGESTED).map((namespace, at) =>
    [at ? ", " : "Other namespaces: ", h("a", { href: `#/primitives?${new URLSearchParams({ ...search, namespace })}` }, text.name(namespace || "default"))]);
  if (search.part || search.type) return empty("No name matches.", others.length ? links : null);
  if (namespaces?.length === 0) return empty("There are no primitives yet.", "The first write creates a primitive.");
  return empty("This namespace has no primitives.", links);
}

export function primitivePage([namespace, name = ""], redraw) {
  const { answer: details, error } = question("primitive", { namespace, name }, AGAIN_MS / 2, redraw);
  const top = heading("Primitives", text.name(name));
  if (details === null) return [top, error ? problem(error) : empty("Asking the group …")];
  if (!details.found) return [top, empty("There is no primitive of this name.", "It may have been deleted, or be in another namespace.")];
  const claims = byKey(details.claims);
  const groups = [...new Set(details.partitions.map((one) => one.group))];
  const leader = (group) => live.groups.get(String(group))?.leader ?? null;
  return [
    top, error ? problem(error) : null,
    card("Held and waited for", { note: claims.length > 1 ? text.plural(claims.length, "key") : null },
      claims.length ? claims.map((one) => claimsOf(one)) : empty("No session holds it or waits for it.")),
    card("Facts", {}, facts([
      ["Type", text.name(details.type.replaceAll("_", " "))], ["Namespace", text.name(details.namespace || "default")],
      details.type === "work_queue" ? ["Tasks", h("a", { href: queueAddress({ namespace, name }) }, "by state, with dead letters")]
        : details.size === null ? null : ["Size", text.count(details.size)],
      details.deleting ? ["State", state("warning", "being deleted")] : null,
      ["Partitions", text.count(details.partitions.length)],
      ["Groups", groups.slice(0, 16).map((group) => h("a", { key: group, class: "place", href: `#/groups/${group}` }, String(group), " ", nodeLabel(leader(group)))), true],
    ])),
  ];
}
