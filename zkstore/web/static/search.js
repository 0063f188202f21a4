import { about } from "./about.js";
import { apiGet, stream } from "./api.js";
import { serverNow } from "./clock.js";
import { counted, time } from "./display.js";
import { fill, h, icon } from "./dom.js";
import { thatYouMaySee } from "./fallbacks.js";
import { focusPane } from "./focus.js";
import { go, here, link } from "./router.js";

/** The search box, which searches all names and values as the user types. */
export class Search {
  /** @param {() => string} top returns the subtree to search */
  constructor(top = () => "/") {
    this.top = top;
    this.input = h("input", {
      type: "search",
      placeholder: "Search",
      "aria-label": "Search names and values",
      "aria-controls": "found",
      oninput: () => this.wait(),
      onfocus: (/** @type {FocusEvent} */ { relatedTarget }) => (this.found.contains(/** @type {Node} */ (relatedTarget)) ? this.open() : this.reopen()),
      onkeydown: (/** @type {KeyboardEvent} */ event) => this.press(event),
    });
    this.found = h("div", { id: "found", class: "found", hidden: true, onkeydown: (/** @type {KeyboardEvent} */ event) => this.move(event) });
    this.element = h("div", { class: "search", role: "search" }, icon("search"), this.input, h("kbd", {}, "/"), this.found);
    this.waiting = 0;
    this.sought = this.at = "";
    /** The server's last zxid that the page has heard of. */
    this.zxid = "";
    /** The `key` of the hits, or "" if their search has failed or was aborted. */
    this.foundKey = "";
    /** Whether the list was opened again without a new search. */
    this.isReused = false;
    this.stopping = new AbortController();
    document.addEventListener("click", (event) => {
      if (!this.element.contains(/** @type {Node} */ (event.target))) this.found.hidden = true;
    });
  }

  open() {
    this.found.hidden = false;
  }

  /** All that the hits depend on. The past and files do not change. */
  get key() {
    return JSON.stringify([this.input.value, this.top(), this.at || this.zxid]);
  }

  /** Show the earlier hits, or search again if they may be out of date. */
  reopen() {
    this.isReused = this.key === this.foundKey;
    if (this.isReused) this.open();
    else this.look();
  }

  /** The status lags, so the page may learn only now that the hits were out of date when it reused them. @param {{zxid?: string}} facts */
  hear({ zxid = "" }) {
    this.zxid = zxid;
    if (this.isReused && !this.found.hidden && document.activeElement === this.input) this.reopen();
  }

  /** Drop the hits of another point in time. @param {string} at */
  follow(at) {
    if (at === this.at) return;
    this.at = at;
    this.sought = this.foundKey = "";
    this.stopping.abort();
    this.found.hidden = true;
    fill(this.found);
  }

  /** Open a typed path. If there is no such znode, but a value or path contains the text, open that. @param {string} text */
  async openPath(text) {
    const path = text.replace(/(.)\/+$/, "$1");
    const isMissing = await apiGet("znode", { path, at: here().at }).then(() => false, ({ status }) => status === 404 || status === 400);
    clearTimeout(this.waiting);
    this.stopping.abort();
    if (isMissing) await this.look();
    if (text !== this.input.value) return;
    const hit = isMissing && this.found.querySelector(".hit");
    if (hit) hit.click();
    else go({ view: "tree", path });
    this.leave();
  }

  /** Close the results, and hand the keyboard back to the page, whose shortcuts do not work in a text field. */
  leave() {
    this.found.hidden = true;
    /** @type {HTMLElement | null} */ (document.activeElement)?.blur();
    focusPane();
  }

  wait() {
    clearTimeout(this.waiting);
    this.stopping.abort();
    this.waiting = window.setTimeout(() => this.look(), 150);
  }

  async look() {
    const text = this.input.value;
    this.sought = text;
    this.foundKey = text && this.key;
    this.isReused = false;
    this.stopping.abort();
    if (!text) {
      this.found.hidden = true;
      return fill(this.found);
    }
    this.stopping = new AbortController();
    const { signal } = this.stopping;
    const status = h("p", { class: "quiet", role: "status" }, "Searching …");
    const list = h("div", {});
    fill(this.found, status, list);
    this.open();
    const when = about.is_live && !here().at ? `, at ${time(serverNow())}` : ""; // the hits may stay open for long
    let count = 0;
    try {
      await stream("search", { text, path: this.top(), values: "true", at: here().at }, signal, (piece) => {
        if (signal.aborted) return;
        count += piece.found.length;
        list.append(...piece.found.map((/** @type {any} */ each) => this.hit(each, text)));
        fill(status, `${counted(count, "match", "matches")}${piece.is_cut ? " and more" : ""} in ${counted(piece.looked_at, "znode")}${when}`);
      });
      if (!count) fill(status, `Nothing${thatYouMaySee()} matches${this.top() === "/" ? "" : ` in ${this.top()}`}${when}.`);
    } catch (error) {
      const failed = /** @type {import("./api.js").ApiError} */ (error);
      if (signal === this.stopping.signal) this.foundKey = "";
      if (!signal.aborted) fill(status, failed.message, failed.status === 403 && ". To open a subtree that you may read, type its path and press Enter.");
    }
  }

  /** @param {{path: string, part: string}} each @param {string} text */
  hit(each, text) {
    return h("a", { class: "hit", href: link({ view: "tree", path: each.path }), onclick: () => this.leave() }, h("span", {}, marked(each.path, text)), each.part ? h("small", {}, marked(each.part, text)) : null);
  }

  /** Handle keys while the focus is in the list of results. @param {KeyboardEvent} event */
  move(event) {
    const places = /** @type {HTMLElement[]} */ ([this.input, ...this.found.querySelectorAll(".hit")]);
    const to = { ArrowDown: 1, ArrowUp: -1 }[event.key];
    if (event.key === "Escape") {
      this.input.focus(); // this opens the list
      this.found.hidden = true;
    } else if (to) places[places.indexOf(/** @type {HTMLElement} */ (document.activeElement)) + to]?.focus();
    else return;
    event.preventDefault();
    event.stopPropagation(); // the global shortcuts must not see it
  }

  /** @param {KeyboardEvent} event */
  press(event) {
    const hits = /** @type {HTMLElement[]} */ ([...this.found.querySelectorAll(".hit")]);
    if (event.key === "Escape") {
      this.leave();
    } else if (event.key === "ArrowDown" && hits.length) {
      event.preventDefault();
      hits[0].focus();
    } else if (event.key === "Enter") {
      const text = this.input.value;
      if (text.startsWith("/")) this.openPath(text);
      else if (text === this.sought) hits[0]?.click(); // otherwise the results are for an earlier text
    }
  }
}

/** Return the text with its first match highlighted. @param {string} text @param {string} wanted */
function marked(text, wanted) {
  const at = text.toLowerCase().indexOf(wanted.toLowerCase());
  if (at < 0) return [text];
  return [text.slice(0, at), h("mark", {}, text.slice(at, at + wanted.length)), text.slice(at + wanted.length)];
}
