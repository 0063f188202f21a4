/** What the user must decide in a preview, because either answer has a cost. No answer is selected at first. */
import { fill, h } from "./dom.js";

/** @typedef {import("./preview.js").Answers} Answers */

export class Questions {
  /** @param {(answers: Answers) => void} onAnswer gets all answers so far */
  constructor(onAnswer) {
    this.onAnswer = onAnswer;
    this.wrong = h("p", { class: "wrong", role: "alert" });
    this.element = h("div", { class: "questions" });
    /** A question stays once it is asked, so that its answer can be changed. @type {Map<string, Answers | null>} */
    this.asked = new Map();
  }

  get areAnswered() {
    return [...this.asked.values()].every(Boolean) && !this.wrong.textContent;
  }

  /** Ask the questions of a preview. @param {any} plan */
  add(plan) {
    fill(this.wrong);
    if (plan.openings) {
      this.ask("Choose the ACLs", plan.openings, [
        ["Keep it closed, with the ACLs that apply there now", { keep_acls: "true" }],
        ["Use the old ACLs, and so open it to everybody", { old_acls: "true" }],
      ]);
    }
    if (plan.far_counters) {
      this.ask("Choose the sequence numbers", plan.far_counters, [
        ["Advance the counters, which can take hours", { advance_max: String(plan.advance_needed) }],
        ["Leave them behind, and accept repeated numbers", { allow_repeated_numbers: "true" }],
      ]);
    }
  }

  /** Show why the server has refused an answer. @param {string} message */
  refuse(message) {
    fill(this.wrong, message);
    this.element.append(this.wrong);
  }

  /** @param {string} title @param {string} sentence @param {[string, Answers][]} options */
  ask(title, sentence, options) {
    if (this.asked.has(title)) return;
    this.asked.set(title, null);
    const labels = options.map(([text, answer]) => {
      const onchange = () => {
        this.asked.set(title, answer);
        this.onAnswer(Object.assign({}, ...this.asked.values()));
      };
      // The dialog would take an input event for a draft, and ask before it closes.
      const oninput = (/** @type {Event} */ event) => event.stopPropagation();
      return h("label", { class: "check" }, h("input", { type: "radio", name: title, onchange, oninput }), text);
    });
    this.element.append(h("section", { role: "radiogroup", "aria-label": title, class: "alarm" }, h("h3", {}, title), h("ul", {}, h("li", {}, sentence)), labels));
  }
}
