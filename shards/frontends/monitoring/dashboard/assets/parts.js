// Pieces that several pages use.

import { lastSearch, search } from "./address.js";
import { h } from "./dom.js";
import * as text from "./text.js";

export function card(title, props, ...children) {
  const { more, note, ...others } = props ?? {};
  return h("section", { ...others, class: `card ${others.class ?? ""}` },
    h("header", {}, h("h2", {}, title), note ? h("span", { class: "note" }, note) : null,
      more ? h("a", { class: "more", href: more[1] }, more[0]) : null),
    children);
}

export function empty(title, more) {
  return h("div", { class: "empty" }, h("p", {}, title), more ? h("p", { class: "note" }, more) : null);
}

export function problem(error) {
  return h("div", { class: "empty problem", role: "alert" }, h("p", {}, error));
}

export function state(weight, label) {
  return h("span", { class: `state ${weight}` }, label);
}

// The heading of a page of a single thing, with the way back to its list.
export function heading(list, title, ...more) {
  const back = h("a", { class: "back", href: lastSearch(`#/${list.toLowerCase()}`) }, list);
  return h("div", { class: "heading" }, h("h1", {}, back, h("bdi", {}, title)), more);
}

// A search field and a choice. Both keep their value in the address, under `name`.
export function searchField(label, name, value, redraw, placeholder) {
  return h("label", { key: name, class: "field" }, label, h("input", {
    type: "search", value, placeholder, autocomplete: "off", spellcheck: "false", oninput: searchOnInput(name, redraw),
  }));
}

export function searchChoice(label, name, value, redraw, choices, labelOf) {
  return h("label", { key: name, class: "field" }, label, h("select", { onchange: searchOnInput(name, redraw) },
    [...new Set(["", ...choices, value])].map((one) => h("option", { key: one, value: one, selected: one === value }, labelOf(one)))));
}

function searchOnInput(name, redraw) {
  return (event) => {
    search(name, event.target.value);
    redraw();
  };
}

// Columns: [title, cell(row), options]. Options: `number`, `sort(row)`, `low` (hidden on narrow screens; 1 goes
// last), `grow` (takes the space that is left). If a table with over four columns lacks space, its rows fold instead.
export function table(columns, rows, { key, order, onOrder, link, caption }) {
  const kinds = columns.map(([, , options = {}]) =>
    [options.number && "number", options.low && `low${options.low}`, options.grow && "grow"].filter(Boolean).join(" "));
  const head = columns.map(([title, , options = {}], at) => {
    const sorted = order && order[0] === title ? (order[1] > 0 ? "ascending" : "descending") : undefined;
    return h("th", { key: title, class: kinds[at], scope: "col", "aria-sort": sorted },
      onOrder && options.sort
        ? h("button", { class: "sort", onclick: () => onOrder(title, options.number ? -1 : 1) }, title)
        : title);
  });
  return h("div", { class: "scroll" }, h("table", { class: columns.length > 4 ? "folds" : undefined },
    h("caption", { class: "unseen" }, caption),
    h("thead", {}, h("tr", {}, head)),
    h("tbody", {}, rows.map((row) => h("tr", { key: key(row), class: link ? "linked" : undefined },
      columns.map(([title, cell], at) => h(at ? "td" : "th", { key: title, class: kinds[at], scope: at ? undefined : "row", "data-title": title },
        at || !link ? cell(row) : h("a", { href: link(row) }, cell(row)))))))));
}

// Rows keep their places while the pointer or the focus is on them, so that a click finds the row that it aims at.
export class Order {
  constructor(title, direction) {
    this.chosen = [title, direction];
    this.places = new Map();
  }

  by(title, direction) {
    const same = this.chosen[0] === title;
    this.chosen = [title, same ? -this.chosen[1] : direction];
    this.places.clear();
  }

  apply(rows, columns, key) {
    const sort = columns.find(([title]) => title === this.chosen[0])?.[2]?.sort ?? key;
    const isInUse = document.querySelector("table:has(.sort) tbody:is(:hover, :focus-within)") !== null;
    if (!isInUse || rows.some((row) => !this.places.has(key(row)))) {
      const compared = rows.map((row) => [sort(row), row]).sort(([a], [b]) => this.chosen[1] * compare(a, b));
      this.places = new Map(compared.map(([, row], at) => [key(row), at]));
    }
    return [...rows].sort((a, b) => this.places.get(key(a)) - this.places.get(key(b)));
  }
}

function compare(a, b) {
  if (a === b) return 0;
  if (a === null || a === undefined) return -1;
  if (b === null || b === undefined) return 1;
  return typeof a === "string" ? a.localeCompare(b, "en", { numeric: true }) : a - b;
}

export function facts(pairs) {
  return h("dl", { class: "facts" }, pairs.filter(Boolean).map(([name, value, wide]) =>
    h("div", { key: name, class: wide ? "across" : undefined }, h("dt", {}, name), h("dd", {}, value))));
}

export function meter(share, label) {
  return h("span", { class: "meter", title: label }, h("span", { class: "bar", "width%": Math.round(100 * share) }));
}

export function nodeMark(index) {
  return h("span", { class: `mark node${index % 10}`, "aria-hidden": "true" });
}

export function time(seconds) {
  return h("time", { datetime: new Date(seconds * 1000).toISOString(), title: text.moment(seconds) }, text.clock(seconds));
}
