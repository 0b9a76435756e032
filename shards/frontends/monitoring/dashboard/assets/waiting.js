// Who holds what, and who waits for it.

import { h } from "./dom.js";
import { live } from "./live.js";
import { who } from "./names.js";
import { card, empty } from "./parts.js";
import * as text from "./text.js";

export function primitiveLink(one) {
  if (!one.name) return h("span", {}, `${one.type || "primitive"} in slot ${one.slot}`);
  const [namespace, name] = one.name;
  return h("a", { class: "name", href: address(namespace, name) }, h("bdi", {}, text.name(namespace ? `${namespace}/${name}` : name)));
}

export function address(namespace, name) {
  return `#/primitives/${encodeURIComponent(namespace)}/${encodeURIComponent(name)}`;
}

// Claims to the locks of a map's keys are shown key by key.
export function byKey(claims) {
  const found = new Map();
  for (const claim of claims) {
    const one = found.get(claim.key) ?? { key: claim.key, holders: [], waiters: [] };
    one[claim.waits ? "waiters" : "holders"].push(claim);
    found.set(claim.key, one);
  }
  return [...found.values()].sort((a, b) => b.waiters.length - a.waiters.length);
}

export function claimsOf({ key, holders, waiters }, shown = 20) {
  const line = (title, claims, none) => h("div", { class: "claims" }, h("span", { class: "role" }, title),
    claims.length === 0 ? h("span", { class: "note" }, none) : h("ol", {}, claims.slice(0, shown).map((claim, at) =>
      h("li", { key: `${claim.session}${at}` }, who(claim.session, claim.what))),
    claims.length > shown ? h("li", { key: "more", class: "note" }, `and ${claims.length - shown}${claims.length >= 99 ? " or more" : ""}`) : null));
  return h("div", { key: `key ${key}`, class: "claim" }, key ? h("p", { class: "note" }, "key ", h("code", {}, text.name(key))) : null,
    line("Held by", holders, "nobody at this moment"), waiters.length ? line("Waiting", waiters) : null);
}

export function contendedList(contended, shown) {
  return h("ul", { class: "contended" }, contended.map((one) =>
    h("li", { key: `${one.slot} ${one.id} ${one.partition}` },
      h("p", { class: "line" }, primitiveLink(one), h("span", { class: "note" }, text.name(one.type.replaceAll("_", " ")))),
      byKey(one.claims).filter((claims) => claims.waiters.length).map((claims) => claimsOf(claims, shown)))));
}

function circle(sessions) {
  return h("li", { key: sessions.join() }, sessions.map((session) => [who(session), h("span", { class: "note" }, " waits for ")]), who(sessions[0]));
}

// Only the leader of a group knows who waits in it.
export function nobodyWaits(more) {
  const groups = [...live.groups.values()];
  const silent = groups.filter((group) => group.leader === null).length;
  if (silent === 0) return empty("No session waits.", more);
  return empty("It is unknown who waits.", `${silent === groups.length ? "No group has a leader" : `${text.plural(silent, "group")} ${silent === 1 ? "has" : "have"} no leader`}, and only a leader knows its waiting sessions.`);
}

export function waitingPage() {
  const { contended, circles } = live.sections;
  return [
    h("h1", {}, "Who waits for whom"),
    circles.length ? card("Possible deadlocks", { class: "warning" },
      h("p", {}, "These sessions wait for each other, and nothing has changed for 10 seconds. If one task of each program holds a lock and waits for the next, none of them goes on until a session ends: open it to end it. If other tasks hold the locks, they may still release them."),
      h("ul", { class: "circles" }, circles.map(circle))) : null,
    card("Held and waited for", { note: contended.length ? "the longest lines first" : null },
      contended.length ? contendedList(contended, 20)
        : nobodyWaits("Locks, semaphores and elections with waiting clients appear here. To see who holds a free-standing lock, open it under Primitives.")),
  ];
}
