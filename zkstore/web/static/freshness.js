/**
 * Decides whether the page is current. The rule is the same for every view:
 *
 * 1. The page is current while its server has said within the last five seconds that it has a quorum.
 * 2. A part of it is current unless a read of it has failed, or has been due for five seconds, for whatever reason.
 * 3. What is not read again by itself names its time, and below "As of" there is no view without a past (`router.js`).
 *
 * Whatever is not current has the class `is-stale`, which greys all figures, and replaces each `claim` by "unknown". The
 * class goes only after the view has been read again.
 */
import { h } from "./dom.js";

const SILENCE_MS = 5000;
const CHECK_MS = 250;
/** A longer gap between two checks means that the browser has paused the page. */
const PAUSE_MS = 2000;
/** How long a part may lag behind before it says so. A read that waits for a silent member takes less. */
export const LATE_MS = 5000;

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

/** Await a read of a part, which looks old if that takes too long. @template T @param {HTMLElement} element @param {Promise<T>} reading */
export async function markIfLate(element, reading, graceMs = LATE_MS) {
  let isLate = false;
  const timer = setTimeout(() => {
    isLate = true;
    markOld(element);
  }, graceMs);
  try {
    return await reading;
  } finally {
    clearTimeout(timer);
    if (isLate) markFailure(element, null);
  }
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
