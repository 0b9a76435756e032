// Sessions of clients, and what they hold.

import { searched } from "./address.js";
import { confirm } from "./dialogs.js";
import { h } from "./dom.js";
import { clientOf, learn, who } from "./names.js";
import { card, empty, facts, heading, problem, searchField, state, table } from "./parts.js";
import { question } from "./question.js";
import * as text from "./text.js";
import { byKey, claimsOf, primitiveLink } from "./waiting.js";

const AGAIN_MS = 3000;
const learnClients = (answer) => learn(answer.clients);

const age = (one) => `${text.duration(one.heard_ms_ago)} ago`;

export function sessionsPage(redraw) {
  const { part } = searched("part");
  const { answer: found, error } = question("sessions", { part: part.trim() }, AGAIN_MS, redraw, learnClients);
  return [
    h("h1", {}, "Sessions"),
    h("div", { class: "fields" }, searchField("Name, user, host or id", "part", part, redraw)),
    card("Clients with a session", { note: found?.more ? "not all: narrow the search" : found ? text.plural(found.sessions.length, "session") : null },
      error ? problem(error) : found === null ? empty("Asking the groups …")
        : found.sessions.length === 0 ? empty(part ? "No session matches." : "No client has a session.", "A client gets one with its first write.")
          : table([
            ["Client", (one) => who(one.id), { grow: true }],
            ["Holds or awaits", (one) => text.count(one.holdings), { number: true }],
            ["Heard", age, { number: true, low: 2 }],
            ["Timeout", (one) => text.duration(one.timeout_ms), { number: true, low: 1 }],
            ["Groups", (one) => text.count(one.groups.length), { number: true, low: 1 }],
            ["State", (one) => one.ending ? state("warning", "ending") : state("good", "alive"), { low: 2 }],
          ], found.sessions, { key: (one) => one.id, caption: "Sessions" })),
  ];
}

export function sessionPage([prefix], redraw) {
  const { answer: details, error } = question("session", { id: prefix }, AGAIN_MS / 2, redraw, learnClients);
  if (!details?.found) {
    const why = details ? empty("No session has this id.", "If it has ended, everything that it held is released.")
      : error ? problem(error) : empty("Asking the groups …");
    return [heading("Sessions", text.name(`Session ${prefix.slice(0, 8)}`)), why];
  }
  const [session] = details.sessions;
  const { id } = session;
  const client = clientOf(id);
  const label = text.name(client?.name || client?.user || `Session ${id.slice(0, 8)}`);
  const held = details.held.map((one) => ({ ...one, keys: byKey(one.claims).filter(({ holders, waiters }) => [...holders, ...waiters].some((claim) => claim.session === id)) }));
  return [
    heading("Sessions", label, h("button", { class: "danger", disabled: session.ending, onclick: () => end(id, label, session) }, session.ending ? "Ending" : "End the session …")),
    error ? problem(error) : null,
    card("Holds and waits for", {}, held.length === 0 ? empty("It holds nothing, and waits for nothing.")
      : h("ul", { class: "contended" }, held.map((one) => h("li", { key: `${one.slot} ${one.id} ${one.partition}` },
        h("p", { class: "line" }, primitiveLink(one), h("span", { class: "note" }, text.name(one.type.replaceAll("_", " ")))),
        one.keys.map((claims) => claimsOf(claims, 8)))))),
    card("Facts", {}, facts([
      ["State", session.ending ? state("warning", "ending") : state("good", "alive")], ["Heard", age(session)],
      ["Timeout", text.duration(session.timeout_ms)], client?.host ? ["Host", text.name(client.host)] : null,
      client?.user ? ["User", text.name(client.user)] : null,
      ["Groups", session.groups.map((group) => h("a", { key: group, class: "place", href: `#/groups/${group}` }, String(group))), true],
      ["Id", h("code", {}, id), true],
    ])),
  ];
}

function end(id, label, session) {
  confirm({
    title: "End the session", danger: true,
    body: () => [
      h("p", {}, "The client ", h("strong", {}, h("bdi", {}, label)), " can no longer renew this session. "
        + `After at most ${text.duration(session.timeout_ms)}, its ${text.plural(session.holdings, "hold")} on locks and other things ${session.holdings === 1 ? "is" : "are"} released, and those that wait go on.`),
      h("p", { class: "note" }, "The client learns of it first, in time to stop its work. A program that runs on starts afresh, under the same id."),
    ],
    action: () => ["End the session", "end-session", { id }],
    done: ({ groups }) => groups.length ? "The session is ending." : "The session had ended already.",
  });
}
