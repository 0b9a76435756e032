// The first page: is it healthy, who leads, what is slow, who waits for whom.

import { chart } from "./chart.js";
import { databaseCards, processSummary } from "./database.js";
import { h } from "./dom.js";
import { eventRows, slowTable } from "./history.js";
import { live } from "./live.js";
import { nodeTable } from "./nodes.js";
import { card, empty } from "./parts.js";
import * as text from "./text.js";
import { contendedList, nobodyWaits } from "./waiting.js";

export function overviewPage() {
  const { nodes, contended, database } = live.sections;
  const newest = (rows, many) => [...rows.values()].sort((a, b) => b.at - a.at).slice(0, many);
  const slow = newest(live.slow, 6);
  return [
    health(),
    h("div", { class: "charts" },
      chart("Throughput", live.load, [["one", "calls a second", (row) => row[0]]], text.rate),
      chart("Latency", live.load, [
        ["one", "median", (row) => row[1]], ["two", "99th percentile", (row) => row[2]],
      ], text.duration)),
    database ? databaseCards(database) : null,
    card(database ? "Active process" : "Nodes", { more: ["All details", "#/nodes"] }, nodeTable(nodes)),
    h("div", { class: "halves" },
      card("Who waits for whom", { more: contended.length ? ["All", "#/waiting"] : undefined },
        contended.length ? contendedList(contended.slice(0, 4), 3)
          : nobodyWaits("Locks, semaphores and elections with waiting clients appear here.")),
      card("Latest events", { more: ["All", "#/events"] }, eventRows(newest(live.events, 8)))),
    card("Slow calls", { more: slow.length ? ["All", "#/slow"] : undefined },
      slow.length ? slowTable(slow) : empty("No slow calls.", "A call is slow if it takes longer than --slow-ms of its node.")),
  ];
}

function health() {
  const { health: reasons, nodes, cluster, database } = live.sections;
  const up = nodes.filter((node) => node.up).length;
  const groups = [...live.groups.values()];
  const led = groups.filter((group) => group.leader !== null).length;
  const members = database ? processSummary(database) : `${up} of ${text.plural(nodes.length, "node")} ${up === 1 ? "answers" : "answer"}`;
  const worst = reasons[0]?.weight ?? "good";
  const title = {
    bad: "Some calls are blocked or failing", warning: "The cluster is up, but needs attention",
    info: "The cluster is healthy", good: "The cluster is healthy",
  }[worst];
  return h("section", { class: `card health ${worst}` },
    h("div", { class: "verdict" }, h("h1", {}, title),
      h("p", { class: "note" }, `${members} · ${led} of ${text.plural(groups.length, "group")} ${led === 1 ? "has" : "have"} a leader`,
        cluster.answers ? "" : " · the leader of group 0 does not answer")),
    reasons.length === 0 ? null : h("ul", { class: "reasons" }, reasons.slice(0, 8).map((reason) =>
      h("li", { key: reason.text, class: reason.weight },
        reason.page ? h("a", { href: `#/${reason.page}` }, text.name(reason.text)) : h("strong", {}, text.name(reason.text)),
        reason.more ? h("span", { class: "note" }, " ", withCommands(reason.more)) : null)),
    reasons.length > 8 ? h("li", { key: "more" }, `${reasons.length - 8} more`) : null));
}

// Commands stand between backticks, as in a terminal.
function withCommands(string) {
  return string.split("`").map((part, at) => (at % 2 ? h("code", { key: at }, text.name(part)) : text.name(part)));
}
