// A question that a page asks again and again while it is shown.

import { ask } from "./live.js";

const TYPING_MS = 200;

export class Question {
  answer = null;
  error = null;
  #dueAt = 0;
  #timer = 0;
  #latest = 0;

  // `take` sees each answer before the page does.
  constructor(name, parameters, againMs, take = () => {}) {
    Object.assign(this, { name, parameters, againMs, take });
  }

  // Asks if the last answer is old. While a question is under way, it waits for the answer, however slow that is.
  refresh(redraw) {
    if (performance.now() >= this.#dueAt) this.#ask(redraw, 0);
    return this;
  }

  // Asks with other parameters once the user has stopped typing. The last answer stays until the new one is there.
  change(parameters, redraw) {
    Object.assign(this.parameters, parameters);
    this.#ask(redraw, TYPING_MS);
  }

  #ask(redraw, pause) {
    clearTimeout(this.#timer);
    this.#dueAt = Infinity;
    const mine = ++this.#latest;
    this.#timer = setTimeout(async () => {
      const [answer, error] = await ask(this.name, this.parameters).then((found) => [found, null], (problem) => [this.answer, problem.message]);
      if (mine !== this.#latest) return;
      [this.answer, this.error, this.#dueAt] = [answer, error, performance.now() + this.againMs];
      if (error === null) this.take(answer);
      redraw();
    }, pause);
  }
}
