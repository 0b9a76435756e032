// Changes are made after a confirmation that says what will happen.

import { h, patch } from "./dom.js";
import { change } from "./live.js";

const dialog = document.getElementById("dialog");

// `body(choice, redraw)` returns the contents; `action(choice)` returns [label, what, parameters], or null while
// something is missing.
export function confirm({ title, body, action, done, danger }) {
  const choice = {};
  let busy = false;
  let outcome = null; // [whether it went well, text]
  const close = () => dialog.close();

  async function run(what, parameters) {
    busy = true;
    draw();
    try {
      const answer = await change(what, parameters);
      outcome = [true, done(answer, choice)];
    } catch (error) {
      outcome = [false, error.message];
    }
    busy = false;
    draw();
  }

  function draw() {
    const found = action(choice);
    const over = outcome?.[0] === true;
    patch(dialog, [h("form", {
      method: "dialog",
      onsubmit: (event) => {
        event.preventDefault();
        if (over) close();
        else if (found !== null && !busy) run(found[1], found[2]);
      },
    }, h("h2", { id: "dialog-title" }, title),
    over ? null : h("div", { key: "body", class: "body" }, body(choice, draw)),
    outcome ? h("p", { key: "outcome", class: over ? "outcome good" : "outcome bad", role: "alert" }, outcome[1]) : null,
    h("div", { key: "buttons", class: "buttons" },
      over ? null : h("button", { key: "cancel", type: "button", class: "quiet", onclick: close }, "Cancel"),
      h("button", {
        key: "go", type: "submit", class: danger && !over ? "danger" : "primary", disabled: busy || (!over && found === null),
      }, over ? "Close" : busy ? "Working …" : found?.[0] ?? action.missing ?? "Choose first")))]);
  }

  dialog.replaceChildren();
  draw();
  dialog.showModal();
}
