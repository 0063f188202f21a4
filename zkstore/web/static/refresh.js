/** Keeps a view up to date without getting in the user's way. */
import { fill } from "./dom.js";
import { markFailure, markIfLate, markOld } from "./freshness.js";

const PAUSE_MS = 2500;

/** @type {Refresher[]} */
const refreshers = [];

/** Mark all that is not on the page as old. Call it before a view returns, whose figures were not kept up meanwhile. */
export function markAbsentOld() {
  for (const each of refreshers) if (!each.element.isConnected && each.drawn) markOld(each.element);
}

/** Read again all that is on the page. */
export const renewShown = () => Promise.all(refreshers.filter((each) => each.element.isConnected && each.askedMs).map((each) => each.renew()));

/** Fetches and draws a view's data, and does so again every few seconds while the view is shown. */
export class Refresher {
  /**
   * @param {HTMLElement} element @param {() => Promise<any>} ask @param {(answer: any) => void} draw
   * @param {object} [how]
   * @param {number} [how.backoff] the pause after a request is at least this many times as long as the request
   * @param {number} [how.pauseMs] the shortest pause after a request
   * @param {number} [how.waitMs] how long the server waits for a silent member, which is no work to back off from
   * @param {(answer: any) => any} [how.health] returns the part of an answer whose change is drawn whatever the user is doing
   */
  constructor(element, ask, draw, { backoff = 5, pauseMs = PAUSE_MS, waitMs = 2000, health = () => null } = {}) {
    this.backoff = backoff;
    this.pauseMs = pauseMs;
    this.waitMs = waitMs;
    this.health = health;
    /** The answer that is shown and its health, as JSON, or "". */
    this.drawn = this.drawnHealth = "";
    this.element = element;
    this.ask = ask;
    this.draw = draw;
    this.turn = this.askedMs = this.nextMs = 0;
    refreshers.push(this);
  }

  /** Empty the element, and ignore the answers that are under way. */
  clear() {
    this.turn++;
    this.drawn = this.drawnHealth = "";
    this.askedMs = this.nextMs = 0;
    markFailure(this.element, null);
    fill(this.element);
  }

  /** Only the latest call draws. @param {boolean} [mayWait] */
  async learn(mayWait = false) {
    const [turn, beginMs] = [++this.turn, performance.now()];
    let waitedMs = 0;
    this.askedMs = beginMs;
    this.nextMs = Infinity;
    try {
      const answer = await this.ask();
      if (turn !== this.turn) return;
      markFailure(this.element, null);
      if (answer.silent?.length) waitedMs = this.waitMs;
      const [said, health] = [JSON.stringify(answer), JSON.stringify([answer.silent, this.health(answer)])];
      if (mayWait && (said === this.drawn || (health === this.drawnHealth && this.isInUse()))) return;
      [this.drawn, this.drawnHealth] = [said, health];
      this.draw(answer);
    } catch (error) {
      if (turn !== this.turn) return;
      if (!mayWait) this.drawn = this.drawnHealth = ""; // the caller shows the error in the figures' place
      markFailure(this.element, this.drawn ? /** @type {Error} */ (error) : null);
      if (!mayWait) throw error;
    } finally {
      const nowMs = performance.now();
      const tookMs = nowMs - beginMs;
      if (turn === this.turn) this.nextMs = nowMs + Math.max(this.pauseMs, tookMs, this.backoff * (tookMs - waitedMs));
    }
  }

  /** Return whether drawing would swallow a click or a selection. A selection can last, so it gets a label. */
  isInUse() {
    const selection = getSelection();
    const isSelected = selection?.isCollapsed === false && this.element.contains(selection.anchorNode);
    if (isSelected) this.element.dataset.held = "The figures are paused while text is selected";
    return isSelected || this.element.matches(":active");
  }

  /** Refresh if it is due. @param {number} [delayMs] how much longer than usual to pause */
  hear(delayMs = 0) {
    if (this.nextMs === Infinity && this.drawn) markIfLate(this.element, this.askedMs);
    if (this.element.isConnected && performance.now() > this.nextMs + delayMs) this.renew();
  }

  renew() {
    return this.learn(true);
  }
}
