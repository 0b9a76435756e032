// Primitives by name; for each, who holds it and who waits.

import { h } from "./dom.js";
import { live } from "./live.js";
import { card, empty, facts, problem, state, table } from "./parts.js";
import { Question } from "./question.js";
import { queueAddress } from "./queues.js";
import * as text from "./text.js";
import { nodeLabel } from "./nodes.js";
import { address, byKey, claimsOf } from "./waiting.js";

const AGAIN_MS = 3000;
const listing = new Question("primitives", { prefix: "", type: "", namespace: "" }, AGAIN_MS);

export function primitivesPage(redraw) {
  const { answer: found, error, parameters: search } = listing.refresh(redraw);
  const field = (name, label, props) => h("label", { class: "field" }, label, h("input", {
    type: "search", value: search[name], autocomplete: "off", spellcheck: "false", ...props,
    oninput: (event) => listing.change({ [name]: event.target.value }, redraw),
  }));
  return [
    h("h1", {}, "Primitives"),
    h("div", { class: "fields" },
      field("prefix", "Name begins with", {}),
      h("label", { class: "field" }, "Type", h("select", { onchange: (event) => listing.change({ type: event.target.value }, redraw) },
        ["", ...(found?.types ?? [])].map((type) => h("option", { key: type, value: type }, type ? type.replaceAll("_", " ") : "all")))),
      field("namespace", "Namespace", { placeholder: "default" })),
    card("Names", { note: found?.more ? `the first ${found.names.length}: type more of the name` : found ? text.plural(found.names.length, "name") : null },
      error ? problem(error) : found === null ? empty("Asking the groups …")
        : found.names.length === 0 ? empty(search.prefix || search.type || search.namespace ? "No name matches." : "There are no primitives yet.", "The first write creates a primitive.")
          : table([
            ["Name", (one) => h("bdi", {}, text.name(one.name)), { grow: true }],
            ["Type", (one) => text.name(one.type.replaceAll("_", " "))],
            ["Partitions", (one) => one.partitions || "1", { number: true, low: 1 }],
          ], found.names, { key: (one) => one.name, link: (one) => address(search.namespace, one.name), caption: "Primitives" })),
  ];
}

let open = null;

export function primitivePage([namespace, name = ""], redraw) {
  if (open?.parameters.namespace !== namespace || open.parameters.name !== name) open = new Question("primitive", { namespace, name }, AGAIN_MS / 2);
  const heading = h("div", { class: "heading" }, h("h1", {}, h("a", { class: "back", href: "#/primitives" }, "Primitives"), h("bdi", {}, text.name(name))));
  const details = open.refresh(redraw).answer;
  if (details === null) return [heading, open.error ? problem(open.error) : empty("Asking the group …")];
  if (!details.found) return [heading, empty("There is no primitive of this name.", "It may have been deleted, or be in another namespace.")];
  const claims = byKey(details.claims);
  const groups = [...new Set(details.partitions.map((one) => one.group))];
  const leader = (group) => live.groups.get(String(group))?.leader ?? null;
  return [
    heading, open.error ? problem(open.error) : null,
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
