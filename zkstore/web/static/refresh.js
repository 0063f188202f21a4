/** Keeps a view up to date without getting in the user's way. */
import { WORK_MS } from "./api.js";
import { fill } from "./dom.js";
import { LATE_MS, markFailure, markOld } from "./freshness.js";

const PAUSE_MS = 2500;
/** A refusal lasts until somebody grants a right, so each one doubles the pause, up to this. */
export const REFUSED_MS_MAX = 60_000;
const SLOW = "The server is slow to answer";
const COSTLY = "This is much work for the server, so it is read less often";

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
   * @param {HTMLElement} element @param {() => Promise<any>} ask an answer that stands for an error has its `status`
   * @param {(answer: any) => void} draw
   * @param {object} [how]
   * @param {number} [how.backoff] the pause after a request is at least this many times the work that the server reports for it
   * @param {number} [how.pauseMs] the shortest time from one request to the next
   * @param {(answer: any) => any} [how.health] returns the part of an answer whose change is drawn whatever the user is doing
   */
  constructor(element, ask, draw, { backoff = 5, pauseMs = PAUSE_MS, health = () => null } = {}) {
    this.backoff = backoff;
    this.pauseMs = pauseMs;
    this.health = health;
    /** The answer that is shown and its health, as JSON, or "". */
    this.drawn = this.drawnHealth = "";
    this.element = element;
    this.ask = ask;
    this.draw = draw;
    this.turn = this.askedMs = 0;
    /** When the server has had its pause. It is Infinity while a request is under way. */
    this.nextMs = 0;
    /** Since when the view should have been read again, or Infinity. */
    this.dueMs = Infinity;
    /** The pause after a refusal, or 0. */
    this.refusedMs = 0;
    refreshers.push(this);
  }

  /** Empty the element, and ignore the answers that are under way. */
  clear() {
    this.turn++;
    this.drawn = this.drawnHealth = "";
    this.askedMs = this.nextMs = this.refusedMs = 0;
    this.dueMs = Infinity;
    markFailure(this.element, null);
    fill(this.element);
  }

  /** Only the latest call draws. @param {boolean} [mayWait] */
  async learn(mayWait = false) {
    const turn = ++this.turn;
    let [workMs, status] = [0, 0];
    this.askedMs = performance.now();
    this.nextMs = Infinity;
    try {
      const answer = await this.ask();
      if (turn !== this.turn) return;
      markFailure(this.element, null);
      [workMs, status] = [answer[WORK_MS] ?? 0, answer.status];
      const [said, health] = [JSON.stringify(answer), JSON.stringify([answer.silent, this.health(answer)])];
      if (mayWait && (said === this.drawn || (health === this.drawnHealth && this.isInUse()))) return;
      [this.drawn, this.drawnHealth] = [said, health];
      this.draw(answer);
    } catch (error) {
      if (turn !== this.turn) return;
      workMs = /** @type {any} */ (error).reply?.[WORK_MS] ?? 0;
      ({ status } = /** @type {any} */ (error));
      if (!mayWait) this.drawn = this.drawnHealth = ""; // the caller shows the error in the figures' place
      markFailure(this.element, this.drawn ? /** @type {Error} */ (error) : null);
      if (!mayWait) throw error;
    } finally {
      if (turn === this.turn) {
        this.nextMs = performance.now() + this.backoff * workMs;
        this.refusedMs = status === 403 ? Math.min(2 * (this.refusedMs || PAUSE_MS), REFUSED_MS_MAX) : 0;
        this.dueMs = Infinity;
      }
    }
  }

  /** Return whether drawing would swallow a click or a selection. A selection can last, so it gets a label. */
  isInUse() {
    const selection = getSelection();
    const isSelected = selection?.isCollapsed === false && this.element.contains(selection.anchorNode);
    if (isSelected) this.element.dataset.held = "The figures are paused while text is selected";
    return isSelected || this.element.matches(":active");
  }

  /** Refresh if it is due, and say so if it is overdue. @param {number} [delayMs] how much longer than usual the answer stays true */
  hear(delayMs = 0) {
    const { element } = this;
    const nowMs = performance.now();
    const isSound = this.drawn && !element.matches(".is-stale");
    const lastsMs = this.refusedMs || this.pauseMs + (isSound ? delayMs : 0);
    if (!element.isConnected || nowMs < this.askedMs + lastsMs) {
      this.dueMs = Infinity;
      return;
    }
    this.dueMs = Math.min(this.dueMs, nowMs);
    if (nowMs >= this.nextMs) this.renew();
    else if (this.drawn && nowMs - this.dueMs >= LATE_MS) markFailure(element, new Error(this.nextMs === Infinity ? SLOW : COSTLY));
  }

  renew() {
    return this.learn(true);
  }
}
