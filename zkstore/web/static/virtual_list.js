import { fill, h } from "./dom.js";
import { rememberFocus } from "./focus.js";

/**
 * A virtualised list of any length: only the visible rows exist in the DOM. All rows have the same height.
 *
 * The list caches its size and scroll position when the browser has computed them anyway. Reading them at other times
 * would force a layout of the whole page, several times per view.
 */
export class VirtualList {
  /**
   * @param {object} how
   * @param {number} how.height the height of a row, in px
   * @param {(index: number) => HTMLElement} how.row
   * @param {(first: number, last: number) => void} [how.seen] is called with the range of visible rows
   * @param {Record<string, string>} [how.props] the attributes of the list element
   */
  constructor({ height, row, seen, props = {} }) {
    this.height = height;
    this.count = 0;
    this.scrolled = 0;
    this.room = 0;
    this.inset = 0;
    this.revealed = 0;
    this.makeRow = row;
    this.seen = seen;
    this.rows = h("div", { class: "rows", onpointerdown: () => this.hold() });
    this.presses = 0;
    this.isLate = false;
    /** @type {HTMLElement} */
    this.element = h("div", { class: "long-list", tabindex: "0", ...props, onscroll: () => this.scroll() }, this.rows);
    new ResizeObserver(() => this.learn()).observe(this.element);
  }

  /** Measure the list after it was resized or attached. */
  learn() {
    const { clientHeight, scrollTop } = this.element;
    const isNew = !this.room && clientHeight > 0;
    const isTaller = clientHeight > (this.room || screen.height);
    [this.room, this.scrolled, this.inset] = [clientHeight, scrollTop, this.rows.offsetTop];
    if (isNew) this.reveal(this.revealed);
    if (isTaller) this.draw();
  }

  scroll() {
    this.scrolled = this.element.scrollTop;
    this.draw();
  }

  /** Defer redrawing while the pointer is down, because a row that is replaced meanwhile would miss the click. */
  hold() {
    this.presses++; // A double click's second press may begin before the timer has ended the first.
    const ended = new AbortController();
    const letGo = () => {
      ended.abort();
      setTimeout(() => {
        this.presses--;
        if (this.isLate) this.draw();
      });
    };
    for (const end of ["pointerup", "pointercancel", "contextmenu"]) addEventListener(end, letGo, { signal: ended.signal });
  }

  /** @param {number} count */
  setCount(count) {
    this.count = count;
    this.rows.style.height = `${count * this.height}px`;
    this.draw();
  }

  draw() {
    this.isLate = this.presses > 0;
    if (this.isLate) return;
    const first = Math.max(0, Math.floor(this.scrolled / this.height) - 4);
    const last = Math.min(this.count, first + Math.ceil((this.room || screen.height) / this.height) + 8);
    this.rows.style.paddingTop = `${first * this.height}px`;
    const restoreFocus = rememberFocus(this.rows);
    fill(this.rows, Array.from({ length: Math.max(0, last - first) }, (_, at) => this.makeRow(first + at)));
    restoreFocus();
    this.seen?.(first, last);
  }

  /** Scroll a row into view: minimally if it is adjacent, otherwise to the centre. @param {number} index */
  reveal(index) {
    this.revealed = index;
    if (!this.room) return; // `learn` will reveal it
    const { scrolled, room } = this;
    const top = index * this.height + this.inset;
    const bottom = top + this.height;
    const away = Math.max(scrolled - top, bottom - scrolled - room);
    if (away > this.height) this.element.scrollTop = (top + bottom - room) / 2;
    else if (away > 0) this.element.scrollTop = top < scrolled ? top : bottom - room;
    else return;
    this.scroll();
  }
}
