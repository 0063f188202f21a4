/**
 * Decides whether the page is current. The rule is the same for every view:
 *
 * The page is current if its server has said within the last five seconds that it has a quorum. Otherwise the body has
 * the class `is-stale`, which greys all figures, and replaces each `claim` by "unknown". The class goes only after the
 * view has been read again.
 */
import { h } from "./dom.js";

const SILENCE_MS = 5000;
const CHECK_MS = 250;
/** A longer gap between two checks means that the browser has paused the page. */
const PAUSE_MS = 2000;
/** An answer can be slow for good reasons, such as a silent member or a large tree, but hardly this slow. */
const LATE_MS = 10_000;

/**
 * Why the page is not current, or "". It is "behind" through no fault of the server: the tab was hidden, the machine
 * slept, or the view is being read again. The server reports "election" and "no quorum".
 * @typedef {"" | "behind" | "silent" | "election" | "no quorum"} Doubt
 */

/** Return the time since a `Date.now()`. Unlike `performance.now()`, it counts sleep, but it can be set back. @param {number} ms */
export const since = (ms) => Math.abs(Date.now() - ms);

/** Wrap a statement that misleads once it is old, such as "Serving" or "holds". @param {...any} content */
export const claim = (...content) => h("span", { class: "claim" }, h("span", {}, ...content));

/** Label a part of a current page that was not updated, or remove the label. @param {HTMLElement} element @param {Error | null} error */
export function markFailure(element, error) {
  element.classList.toggle("is-stale", Boolean(error));
  if (error) element.dataset.held = `Not updated: ${error.message}`;
  else delete element.dataset.held;
}

/** Label a part that shows what it has read earlier, until `markFailure` is called. @param {HTMLElement} element */
export function markOld(element) {
  element.classList.add("is-stale");
  element.dataset.held = "Updating …";
}

/** Label a part whose update hangs although the server still sends its status. @param {HTMLElement} element @param {number} askedMs */
export function markIfLate(element, askedMs) {
  if (performance.now() - askedMs > LATE_MS) markFailure(element, new Error("The server is slow to answer"));
}

export class Freshness {
  /**
   * @param {(wasAway: boolean) => Promise<any>} readAgain `wasAway` is false if the page was only behind
   * @param {() => void} onChange
   */
  constructor(readAgain, onChange) {
    this.readAgain = readAgain;
    this.onChange = onChange;
    /** @type {Doubt} */
    this.doubt = "";
    /** What the last attempt to hear the server has found. @type {Doubt} */
    this.reported = "";
    this.heardMs = this.checkedMs = this.awakeMs = Date.now();
    this.wasAway = false;
    /** The `readAgain` that may end the doubt. @type {Promise<any> | null} */
    this.reading = null;
  }

  start() {
    setInterval(() => this.check(), CHECK_MS);
    document.addEventListener("visibilitychange", () => this.check());
  }

  /** @param {{doubt: Doubt} | null} facts the server's status, or null if a request for it has failed */
  hear(facts) {
    this.check(); // a pause that has just ended must not go unnoticed
    this.reported = facts ? facts.doubt : "silent";
    if (facts) this.heardMs = Date.now();
    this.check();
  }

  check() {
    if (document.hidden || since(this.checkedMs) > PAUSE_MS) this.awakeMs = Date.now();
    this.checkedMs = Date.now();
    const isSilent = this.reported === "silent" || since(this.awakeMs) >= SILENCE_MS;
    const doubt = since(this.heardMs) < SILENCE_MS ? this.reported : isSilent ? "silent" : "behind";
    if (doubt) {
      this.reading = null;
      this.wasAway ||= doubt !== "behind";
      this.show(doubt);
    } else if (this.doubt && !this.reading) this.recover();
  }

  async recover() {
    this.show("behind");
    const reading = (this.reading = this.readAgain(this.wasAway));
    const isRead = await reading.then(() => true, () => false);
    if (reading !== this.reading) return;
    this.reading = null;
    if (!isRead) return; // the next check tries again
    this.wasAway = false;
    this.show("");
  }

  /** @param {Doubt} doubt */
  show(doubt) {
    if (doubt === this.doubt) return;
    this.doubt = doubt;
    document.body.classList.toggle("is-stale", Boolean(doubt));
    this.onChange();
  }
}
