// The state of the cluster, as the node streams it. The stream rests while the page is hidden.

const QUIET_MS = 6000; // The node sends news every second.
const HIDDEN_MS = 20_000;
const AGAIN_MS = 2000;
const ANSWER_MS = 20_000; // The node answers or refuses a question within 8 s.

export const live = {
  link: "connecting", // connecting, open, lost, full or refused
  why: "", // why it is refused
  lostAt: null,
  sections: null,
  groups: new Map(),
  load: new Map(),
  events: new Map(),
  slow: new Map(),
};

let stream = null; // Ends the stream when it is aborted.
let changed = () => {};
let heardAt = 0;
let resting = 0;
let again = 0;

export function follow(onChange) {
  changed = onChange;
  connect();
  document.addEventListener("visibilitychange", () => {
    clearTimeout(resting);
    if (document.hidden) resting = setTimeout(disconnect, HIDDEN_MS);
    else if (stream === null && live.link !== "refused") connect();
  });
  setInterval(() => {
    if (stream !== null && performance.now() - heardAt > QUIET_MS) lose();
  }, 1000);
}

// Reads server-sent events. An EventSource could neither show a token nor tell why it was refused.
export async function connect() {
  disconnect();
  const mine = new AbortController();
  stream = mine;
  heardAt = performance.now();
  try {
    const response = await fetch("/api/live", { headers: credentials(), signal: mine.signal });
    if (!response.ok) {
      refuse(response.status, (await response.json()).error);
      return;
    }
    const reader = response.body.pipeThrough(new TextDecoderStream()).getReader();
    let text = "";
    for (;;) {
      const { done, value } = await reader.read();
      if (done) break;
      const events = (text + value).split("\n\n");
      text = events.pop();
      for (const event of events) if (event.startsWith("data: ")) take(JSON.parse(event.slice(6)));
      heardAt = performance.now();
      if (live.sections === null) continue;
      [live.link, live.lostAt] = ["open", null];
      changed();
    }
  } catch {
    // The connection is gone, or the page has ended it.
  }
  if (stream === mine) lose();
}

function refuse(status, why) {
  disconnect();
  live.link = status === 401 ? "refused" : "full";
  live.why = why;
  live.sections = null;
  changed();
}

export function signIn(token) {
  if (token) sessionStorage.setItem("token", token);
  else sessionStorage.removeItem("token");
  live.link = "connecting";
  live.sections = null;
  connect();
  changed();
}

export function isSignedIn() {
  return sessionStorage.getItem("token") !== null;
}

function credentials() {
  const token = sessionStorage.getItem("token");
  return token === null ? {} : { authorization: `Bearer ${token}` };
}

function disconnect() {
  clearTimeout(again);
  stream?.abort();
  stream = null;
}

function lose() {
  disconnect();
  if (live.link !== "lost") {
    live.link = "lost";
    live.lostAt = Date.now() / 1000;
    changed();
  }
  if (!document.hidden) again = setTimeout(connect, AGAIN_MS);
}

function take(news) {
  const { groups, load, events, slow, ...others } = news;
  // A new stream begins with everything.
  if (news.own !== undefined) for (const rows of [live.groups, live.load, live.events, live.slow]) rows.clear();
  live.sections = { ...live.sections, ...others };
  for (const [rows, section] of [[live.groups, groups], [live.load, load], [live.events, events], [live.slow, slow]]) {
    if (section === undefined) continue;
    for (const key of section.gone) rows.delete(String(key));
    for (const [key, row] of Object.entries(section.rows)) rows.set(key, row);
  }
}

export async function ask(question, parameters = {}) {
  const query = new URLSearchParams(parameters);
  return await answer(fetch(`/api/${question}?${query}`, { headers: credentials(), signal: AbortSignal.timeout(ANSWER_MS) }));
}

export async function change(what, parameters) {
  const request = fetch(`/api/${what}`, {
    method: "POST", headers: { "content-type": "application/json", ...credentials() }, body: JSON.stringify(parameters),
  });
  return await answer(request);
}

async function answer(request) {
  let response;
  try {
    response = await request;
  } catch {
    throw new Error("This node does not answer.");
  }
  const found = await response.json();
  // A change may need a token although viewing does not, so show the form that takes one.
  if (response.status === 401) refuse(401, found.error);
  if (!response.ok) throw new Error(found.error);
  return found;
}
