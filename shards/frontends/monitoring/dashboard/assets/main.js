// Draws the page for the address behind the `#`, and again when something is new.

import { here } from "./address.js";
import { chartsFollow } from "./chart.js";
import { h, patch } from "./dom.js";
import { eventsPage, slowPage } from "./history.js";
import { connect, follow, isSignedIn, live, signIn } from "./live.js";
import { namesFollow } from "./names.js";
import { groupPage, groupsPage } from "./groups.js";
import { nodesPage } from "./nodes.js";
import { overviewPage } from "./overview.js";
import { empty, state } from "./parts.js";
import { primitivePage, primitivesPage } from "./primitives.js";
import { forgetAnswers } from "./question.js";
import { queuePage, queuesPage } from "./queues.js";
import { sessionPage, sessionsPage } from "./sessions.js";
import { slotsPage } from "./slots.js";
import * as text from "./text.js";
import { waitingPage } from "./waiting.js";

// By address: the title in the menu, the page, and the page of a single thing.
const PAGES = {
  "": ["Overview", overviewPage],
  nodes: ["Nodes", nodesPage],
  groups: ["Groups", groupsPage, groupPage],
  slots: ["Slots", slotsPage],
  waiting: ["Waiting", waitingPage],
  queues: ["Queues", queuesPage, queuePage],
  primitives: ["Primitives", primitivesPage, primitivePage],
  sessions: ["Sessions", sessionsPage, sessionPage],
  slow: ["Slow calls", slowPage],
  events: ["Events", eventsPage],
};
const WEIGHTS = {
  bad: ["bad", "Calls wait"], warning: ["warning", "At risk"], info: ["good", "Healthy"], good: ["good", "Healthy"],
};

let due = false;

function redraw() {
  if (due) return;
  due = true;
  // Not an animation frame: the title also changes while the page is in the background.
  setTimeout(() => {
    due = false;
    draw();
  }, 16);
}

function verdict() {
  if (live.link === "lost") return ["bad", "No connection"];
  if (live.sections === null) return ["unknown", live.link === "connecting" ? "Connecting" : "No access"];
  return WEIGHTS[live.sections.health[0]?.weight ?? "good"];
}

function draw() {
  const { path, parts } = here();
  const [chosen = "", ...rest] = parts ?? [null];
  const [title, many, one] = Object.hasOwn(PAGES, chosen) ? PAGES[chosen] : ["Not found", noPage];
  if (live.sections === null) leave();
  const [weight, word] = verdict();
  document.title = `${weight === "good" ? "" : `${word} · `}${title} · Quorate`;
  const body = live.sections === null
    ? waiting() : rest.length > 0 && one ? one(rest, redraw) : many(redraw);
  patch(document.getElementById("app"), [
    h("header", { key: "top", class: "masthead" },
      h("a", { class: "brand", href: "#/" }, "Quorate"),
      state(weight, word),
      live.sections?.cluster.id
        ? h("span", { class: "cluster", title: `Cluster ${live.sections.cluster.id}` }, "cluster ", h("code", {}, live.sections.cluster.id.slice(0, 8))) : null,
      h("span", { class: "space" }),
      live.sections ? viewpoint() : null,
      live.sections && isSignedIn() ? h("button", { class: "plain", onclick: () => signIn(null) }, "Sign out") : null),
    live.link === "refused" ? null : h("nav", { key: "menu", "aria-label": "Pages" }, Object.entries(PAGES).map(([address, [label]]) =>
      h("a", { key: address, href: `#/${address}`, "aria-current": address === chosen ? "page" : undefined }, label, badge(address)))),
    live.link === "lost" && live.sections ? lost() : null,
    h("main", {
      key: "main", id: "content", tabindex: "-1", class: live.link === "lost" ? "old" : undefined,
    }, h("div", { key: path || "#/", class: "page" }, body)),
  ]);
}

// Nothing of a page stays when another page, or the form for a token, takes its place.
function leave() {
  document.getElementById("dialog").close();
  forgetAnswers();
}

function noPage() {
  return empty(`There is no page ${text.name(location.hash)}.`, "Choose one from the menu.");
}

function badge(address) {
  const sections = live.sections;
  const number = sections === null ? 0 : {
    // Candidates stand by for as long as an election has a leader.
    waiting: sections.contended.filter((one) => one.type !== "election").length, slow: recent(live.slow),
    nodes: sections.nodes.filter((node) => !node.up).length + (sections.database?.processes.filter((one) => one.state === "silent").length ?? 0),
  }[address];
  return number ? h("span", { class: "badge" }, text.count(number)) : null;
}

function recent(rows) {
  const since = Date.now() / 1000 - 60;
  return [...rows.values()].filter((row) => row.at > since).length;
}

// Which node shows this, and the way to the dashboards of the others.
function viewpoint() {
  const others = live.sections.nodes.filter((node) => node.name !== live.sections.own && reachable(node));
  const label = [h("span", { class: "by" }, "seen by "), h("strong", {}, text.name(live.sections.own))];
  if (others.length === 0) return h("span", { class: "viewpoint" }, label);
  return h("details", { class: "viewpoint" }, h("summary", {}, label),
    h("div", { class: "choices" }, others.map((node) => h("a", { key: node.node, href: node.dashboard + location.hash }, text.name(node.name)))));
}

function reachable(node) {
  if (!node.dashboard) return false;
  const local = /^(localhost|127\.|\[::1\])/;
  return local.test(new URL(node.dashboard).hostname) === local.test(location.hostname);
}

function lost() {
  const others = live.sections.nodes.filter((node) => node.name !== live.sections.own && reachable(node));
  return h("div", { key: "lost", class: "lost", role: "alert" },
    h("p", {}, h("strong", {}, `${text.name(live.sections.own)} does not answer.`),
      ` This page shows how things were at ${text.clock(live.lostAt)}. It tries again every two seconds.`),
    live.sections.database ? h("p", {}, "Another process may have taken over. Open the dashboard of any process that runs: a standby names the active one.") : null,
    others.length ? h("p", {}, "Look from another node: ", others.map((node, at) => [at ? ", " : "", h("a", { href: node.dashboard + location.hash }, text.name(node.name))])) : null);
}

function waiting() {
  if (live.link === "lost") {
    return h("div", { class: "empty problem", role: "alert" }, h("p", {}, "This node does not answer."),
      h("p", { class: "note" }, "The page tries again every two seconds."));
  }
  if (live.link === "refused") return signInForm();
  if (live.link === "full") {
    return h("div", { class: "empty problem", role: "alert" }, h("p", {}, live.why),
      h("p", { class: "note" }, "Another node may show the dashboard."),
      h("button", { class: "primary", onclick: connect }, "Try again"));
  }
  return h("div", { class: "empty" }, h("p", {}, "Asking the nodes …"));
}

const focused = new WeakSet();

function focusOnce(field) {
  if (focused.has(field)) return;
  focused.add(field);
  field.focus();
}

function signInForm() {
  return h("form", {
    key: "sign-in", class: "card sign-in",
    onsubmit: (event) => {
      event.preventDefault();
      signIn(new FormData(event.target).get("token").trim());
      event.target.reset(); // A refusal may come before the next frame. This form then stays.
    },
  }, h("h1", {}, "Sign in"), h("p", { role: "status", class: isSignedIn() ? "refused" : undefined }, live.why),
  h("label", { class: "field" }, "Token", h("input", {
    name: "token", type: "password", autocomplete: "off", required: true, after: focusOnce,
  })),
  h("p", { class: "note" }, h("code", {}, "quorate token create"), " makes one. This tab forgets it when it is closed."),
  h("button", { class: "primary" }, "Sign in"));
}

chartsFollow(redraw);
namesFollow(redraw);
// The link's own address would replace that of the page.
document.querySelector(".skip").onclick = (event) => {
  event.preventDefault();
  document.getElementById("content").focus();
};
addEventListener("hashchange", () => {
  leave();
  draw();
  scrollTo(0, 0);
  document.querySelector("nav [aria-current]")?.scrollIntoView({ block: "nearest", inline: "center" });
});
// Times like "12 s ago" go on without news.
setInterval(redraw, 1000);
follow(redraw);
draw();
