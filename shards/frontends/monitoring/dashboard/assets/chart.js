// Line charts of the last five minutes.

import { h } from "./dom.js";
import * as text from "./text.js";

const SECONDS = 300;
const HEIGHT = 100;
let pointed = null; // The second under the pointer, the same in all charts.
let changed = () => {};

export function chartsFollow(onChange) {
  changed = onChange;
}

// Lines: [class, label, value(row)]. `format` shows a value, with its unit.
export function chart(title, load, lines, format) {
  const seconds = [...load.keys()].map(Number).sort((a, b) => a - b);
  const last = seconds.at(-1) ?? 0;
  const shown = pointed !== null && load.has(String(last - pointed)) ? last - pointed : last;
  const row = load.get(String(shown));
  const highest = Math.max(0, ...lines.flatMap(([, , value]) => seconds.map((second) => value(load.get(String(second))) ?? 0)));
  const top = round(highest);
  const x = (second) => SECONDS - (last - second);
  const y = (value) => HEIGHT - (HEIGHT * value) / top;
  const paths = lines.map(([kind, , value]) => {
    let path = "";
    let open = false;
    for (const second of seconds) {
      const found = value(load.get(String(second)));
      if (found === null) {
        open = false;
        continue;
      }
      // A value without neighbours is still to be seen.
      path += open ? `L${x(second)} ${y(found).toFixed(1)}` : `M${x(second) - 0.5} ${y(found).toFixed(1)}h.5`;
      open = true;
    }
    return h("path", { key: kind, class: `line ${kind}`, d: path || undefined });
  });
  const at = shown === last ? "now" : `${last - shown} s ago`;
  return h("section", { class: "card chart" },
    h("header", {}, h("h2", {}, title), h("span", { class: "note" }, at)),
    h("p", { class: "values" }, lines.map(([kind, label, value]) => h("span", { key: kind, class: `value ${kind}` },
      h("strong", {}, row === undefined ? text.NONE : format(value(row))), h("span", { class: "note" }, label)))),
    h("div", {
      class: "plot", "aria-hidden": "true",
      onpointermove: (event) => {
        const box = event.currentTarget.getBoundingClientRect();
        point(Math.round(SECONDS * (1 - (event.clientX - box.left) / box.width)));
      },
      onpointerleave: () => point(null),
    }, h("svg", { viewBox: `0 0 ${SECONDS} ${HEIGHT}`, preserveAspectRatio: "none" },
      h("path", { key: "grid", class: "grid", d: `M0 ${HEIGHT / 2}H${SECONDS}M0 0H${SECONDS}M0 ${HEIGHT}H${SECONDS}` }),
      paths,
      pointed === null ? null : h("path", { key: "pointer", class: "pointer", d: `M${x(shown)} 0V${HEIGHT}` })),
    h("span", { class: "top" }, highest ? format(top) : ""),
    h("span", { class: "left" }, "5 min ago"), h("span", { class: "right" }, "now")));
}

function point(second) {
  const found = second === null ? null : Math.min(SECONDS, Math.max(0, second));
  if (found !== pointed) {
    pointed = found;
    changed();
  }
}

// The next of 1, 2, 5, 10, … so that the scale seldom changes.
function round(value) {
  if (value <= 0) return 1;
  const power = 10 ** Math.floor(Math.log10(value));
  return [1, 2, 5, 10].map((step) => step * power).find((step) => step >= value * 1.0001) ?? 10 * power;
}
