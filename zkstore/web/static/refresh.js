/** Keeps a view up to date without getting in the user's way. */
import { fill } from "./dom.js";
import { markFailure, markIfLate } from "./freshness.js";

const PAUSE_MS = 2500;

/** Fetches and draws a view's data, and does so again every few seconds while the view is shown. */
export class Refresher {
  /**
   * @param {HTMLElement} element @param {() => Promise<any>} ask @param {(answer: any) => void} draw
   * @param {object} [how]
   * @param {number} [how.backoff] the pause after a request is at least this many times as long as the request
   * @param {number} [how.pauseMs] the shortest pause after a request
   * @param {(answer: any) => any} [how.health] returns the part of an answer whose change is drawn whatever the user is doing
   */
  constructor(element, ask, draw, { backoff = 5, pauseMs = PAUSE_MS, health = () => null } = {}) {
    this.backoff = backoff;
    this.pauseMs = pauseMs;
    this.health = health;
    this.drawnHealth = "";
    this.element = element;
    this.ask = ask;
    this.draw = draw;
    this.turn = this.askedMs = this.nextMs = 0;
  }

  /** Only the latest call draws. @param {boolean} [mayWait] */
  async learn(mayWait = false) {
    const [turn, beginMs] = [++this.turn, performance.now()];
    this.askedMs = beginMs;
    this.nextMs = Infinity;
    try {
      const answer = await this.ask();
      if (turn !== this.turn) return;
      markFailure(this.element, null);
      const health = JSON.stringify(this.health(answer));
      if (mayWait && health === this.drawnHealth && this.isInUse()) return;
      this.drawnHealth = health;
      this.draw(answer);
    } catch (error) {
      if (turn === this.turn) throw error;
    } finally {
      const nowMs = performance.now();
      if (turn === this.turn) this.nextMs = nowMs + Math.max(this.pauseMs, this.backoff * (nowMs - beginMs));
    }
  }

  /** Return whether drawing would swallow a click or a selection. A selection can last, so it gets a label. */
  isInUse() {
    const selection = getSelection();
    const isSelected = selection?.isCollapsed === false && this.element.contains(selection.anchorNode);
    if (isSelected) this.element.dataset.held = "The figures are paused while text is selected";
    return isSelected || this.element.matches(":active");
  }

  /** Refresh if it is due. */
  hear() {
    if (this.nextMs === Infinity && this.drawnHealth) markIfLate(this.element, this.askedMs);
    if (this.element.isConnected && performance.now() > this.nextMs) this.renew();
  }

  renew() {
    return this.learn(true).catch((error) => markFailure(this.element, this.drawnHealth ? error : null));
  }
}

/** Like `fill`, but keep the focus and the scroll positions. @param {Element} element @param {...any} children */
export function refill(element, ...children) {
  const keyOf = (/** @type {Element} */ each) => each.getAttribute("href") ?? each.getAttribute("title") ?? each.textContent;
  const controls = () => /** @type {HTMLElement[]} */ ([...element.querySelectorAll("a, button")]);
  const focused = controls().find((each) => each === document.activeElement);
  const scrolled = [...element.querySelectorAll(".scrolled")].map((each) => [each.scrollLeft, each.scrollTop]);
  fill(element, ...children);
  element.querySelectorAll(".scrolled").forEach((each, index) => scrolled[index] && each.scrollTo(scrolled[index][0], scrolled[index][1]));
  if (focused) controls().find((each) => keyOf(each) === keyOf(focused))?.focus({ preventScroll: true });
}
