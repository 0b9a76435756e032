// The questions that a page asks again and again while it is shown.

import { ask } from "./live.js";

const TYPING_MS = 200;
const questions = new Map();

// Returns the last `answer` and `error`, and asks if they are old. `take` sees each answer before the page does.
export function question(name, parameters, againMs, redraw, take = () => {}) {
  if (!questions.has(name)) questions.set(name, new Question(name, againMs, redraw, take));
  return questions.get(name).refresh(parameters);
}

// A page never begins with the answers of an earlier visit, or of another user.
export function forgetAnswers() {
  questions.clear();
}

class Question {
  answer = null;
  error = null;
  #asked = null;
  #dueAt = 0;
  #timer = 0;
  #latest = 0;

  constructor(name, againMs, redraw, take) {
    Object.assign(this, { name, againMs, redraw, take });
  }

  // While a question is under way, this waits for the answer, however slow that is. With other parameters, it asks
  // once the user has stopped typing, and the last answer stays until the new one is there.
  refresh(parameters) {
    const asked = JSON.stringify(parameters);
    const changed = this.#asked !== null && asked !== this.#asked;
    this.#asked = asked;
    if (changed || performance.now() >= this.#dueAt) this.#ask(parameters, changed ? TYPING_MS : 0);
    return this;
  }

  #ask(parameters, pause) {
    clearTimeout(this.#timer);
    this.#dueAt = Infinity;
    const mine = ++this.#latest;
    this.#timer = setTimeout(async () => {
      const [answer, error] = await ask(this.name, parameters).then((found) => [found, null], (problem) => [this.answer, problem.message]);
      if (mine !== this.#latest) return;
      [this.answer, this.error, this.#dueAt] = [answer, error, performance.now() + this.againMs];
      if (error === null) this.take(answer);
      this.redraw();
    }, pause);
  }
}
