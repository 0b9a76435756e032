// What clients call themselves. The cluster knows sessions by id; the nodes know the clients behind them.

import { h } from "./dom.js";
import { ask } from "./live.js";
import * as text from "./text.js";

const AGAIN_MS = 10_000; // A client may connect to another node, and is unknown meanwhile.
const AT_ONCE = 100;
const known = new Map();
const wanted = new Set();
let asking = false;
let changed = () => {};

export function namesFollow(onChange) {
  changed = onChange;
}

export function learn(clients) {
  for (const [session, client] of Object.entries(clients)) known.set(session, { client, at: performance.now() });
}

export function clientOf(session) {
  const found = known.get(session);
  if (found === undefined || (found.client === null && performance.now() - found.at > AGAIN_MS)) {
    wanted.add(session);
    if (!asking) look();
  }
  return found?.client ?? null;
}

async function look() {
  asking = true;
  await null; // Until the page has named all that it shows.
  while (wanted.size > 0) {
    const some = [...wanted].slice(0, AT_ONCE);
    for (const session of some) wanted.delete(session);
    let clients = {};
    try {
      clients = await ask("clients", { ids: some.join(",") });
    } catch {
      // The ids are shown alone, and the next drawing asks again.
    }
    for (const session of some) known.set(session, { client: clients[session] ?? null, at: performance.now() });
    changed();
  }
  asking = false;
}

export function who(session, note = "") {
  const client = clientOf(session);
  const label = client?.name || (client?.user ?? "");
  const details = [client?.name, client?.user && `user ${client.user}`, client?.host, `session ${session}`];
  return h("a", {
    class: "who", href: `#/sessions/${session}`, title: details.filter(Boolean).map(text.name).join("\n"),
  }, label ? h("bdi", { class: "label" }, text.name(label)) : null,
  h("code", { class: "id" }, session.slice(0, 8)), note ? h("span", { class: "note" }, note) : null);
}
