/** Keeps a view up to date without getting in the user's way. */
import { fill } from "./dom.js";

const PAUSE_MS = 2500;

/** Fetches and draws a view's data, and does so again every few seconds while the view is shown. */
export class Refresher {
  /**
   * @param {HTMLElement} element @param {() => Promise<any>} ask @param {(answer: any) => void} draw
   * @param {number} [backoff] the pause after a request is at least this many times as long as the request
   */
  constructor(element, ask, draw, backoff = 5) {
    this.backoff = backoff;
    this.element = element;
    this.ask = ask;
    this.draw = draw;
    this.turn = this.nextMs = 0;
  }

  /** Only the latest call draws. @param {() => boolean} [isWanted] */
  async learn(isWanted = () => true) {
    const [turn, beginMs] = [++this.turn, performance.now()];
    this.nextMs = Infinity;
    try {
      const answer = await this.ask();
      if (turn === this.turn && isWanted()) this.draw(answer);
    } catch (error) {
      if (turn === this.turn) throw error;
    } finally {
      const nowMs = performance.now();
      if (turn === this.turn) this.nextMs = nowMs + Math.max(PAUSE_MS, this.backoff * (nowMs - beginMs));
    }
  }

  /** Refresh if it is due. Drawing would swallow a click that has begun, or the text that the user is selecting. */
  hear() {
    const { element } = this;
    const isFree = () => !element.matches(":active") && !(getSelection()?.isCollapsed === false && element.contains(getSelection()?.anchorNode ?? null));
    if (element.isConnected && performance.now() > this.nextMs) this.learn(isFree).catch(() => {});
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
